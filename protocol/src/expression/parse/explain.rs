//! Turns parser errors into helpful messages by inspecting the characters around the error position.

use crate::diagnostics::errors::quoted;
use crate::limits;

/// The message for CEL's `has`.
pub(super) const NO_HAS: &str = "`has` is not supported; write !is_null(NAME)";
/// Advice for a path used in an expression.
pub(super) const NO_PATHS: &str = "define the path under `fields` of the source, and use its name here";

/// Characters of operator symbols.
const OPERATOR_CHARS: &str = "=!<>&|~+-*/%^?:;@#$\\`";

/// Returns the position and message to report. `at` and `parser_message` are those of the parser.
pub(super) fn explain(text: &[char], at: usize, parser_message: &str) -> (usize, String) {
    // Matches both "Recursion" and "recursion".
    if parser_message.contains("ecursion limit") {
        return (at, format!("parentheses can be nested at most {} deep", limits::EXPRESSION_DEPTH_MAX));
    }

    if let Some(name) = parser_message.strip_prefix("reserved identifier: ") {
        return (at, format!("{} is reserved; choose another name for the field", quoted(name)));
    }
    if parser_message.contains("invalid int literal") || parser_message.contains("invalid double literal") {
        return (at, format!("the number {} is out of range", quoted(&number(text, at))));
    }
    let Some(found) = text.get(at) else {
        return (text.len(), end(text));
    };

    // For `not a` the parser stops after the word, for `a and b` at it.
    let before = text[..at].iter().rposition(|c| !c.is_whitespace());
    for position in before.into_iter().chain([at]) {
        let (start, word) = run(text, position, is_name_char);
        let advice = match word.as_str() {
            "and" => "write &&",
            "or" => "write ||",
            "not" => "write !",
            _ => continue,
        };
        return (start, format!("{} is not supported; {advice}", quoted(&word)));
    }

    match found {
        '"' | '\'' => (at, format!("this string is not closed; end it with {found}")),
        ')' | ']' | '}' => (at, format!("unexpected `{found}`; remove it")),
        c if OPERATOR_CHARS.contains(*c) => sign(text, at),
        c if is_token_char(*c) => unexpected_token(text, at, before),
        _ => (at, format!("unexpected {}", quoted(&found.to_string()))),
    }
}

/// Explains the name, number or path at `at`. `before` is the position of the preceding non-blank character.
fn unexpected_token(text: &[char], at: usize, before: Option<usize>) -> (usize, String) {
    let (start, whole) = run(text, at, is_token_char);
    // `start < at` means that the parser stopped inside the token, as in `12abc`.
    if whole.starts_with(|c: char| c.is_ascii_digit()) && start < at {
        let advice = "write digits and at most one `.`, for example -12.50";
        return (start, format!("{} is not a number; {advice}", quoted(&whole)));
    }
    if start < at && whole.contains('.') {
        return (start, format!("unexpected {}; {NO_PATHS}", quoted(&whole)));
    }
    match before {
        // After an invalid operator, report the operator and not the value.
        Some(last) if OPERATOR_CHARS.contains(text[last]) => sign(text, last),
        _ => (at, format!("unexpected {}; combine values with an operator, for example && or +", quoted(&whole))),
    }
}

/// The message for an expression that ends too early.
fn end(text: &[char]) -> String {
    let count = |sign: char| text.iter().filter(|c| **c == sign).count();
    match text.iter().rev().find(|c| !c.is_whitespace()) {
        None => "the expression is empty; write, for example, amount > 3".to_owned(),
        Some(last) if OPERATOR_CHARS.contains(*last) => {
            "the expression is incomplete; a name or a value is missing".to_owned()
        }
        _ if count('(') > count(')') => "expected `)` at the end".to_owned(),
        _ if count('[') > count(']') => "expected `]` at the end".to_owned(),
        _ => "the expression is incomplete".to_owned(),
    }
}

/// Explains the invalid operator at a position.
fn sign(text: &[char], at: usize) -> (usize, String) {
    let (start, operator) = run(text, at, |c| OPERATOR_CHARS.contains(c));
    let advice = match operator.as_str() {
        "=" | "===" => "write ==",
        "<>" => "write !=",
        "=>" => "write >=",
        "=<" => "write <=",
        "&" => "write &&",
        "|" => "write ||",
        _ => "use one of == != < <= > >= && || ! + - * / % ? :",
    };
    (start, format!("unexpected {}; {advice}", quoted(&operator)))
}

/// The number at a position, with its sign.
fn number(text: &[char], at: usize) -> String {
    let minus_signs: String = text[at.min(text.len())..].iter().take_while(|c| **c == '-').collect();
    let digits_at = (at + minus_signs.len()).min(text.len());
    let (_, digits) = run(text, digits_at, is_token_char);
    minus_signs + &digits
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Whether `c` can be part of a name, a number or a path.
fn is_token_char(c: char) -> bool {
    is_name_char(c) || c == '.'
}

/// The start and text of the run of matching characters around a position.
fn run(text: &[char], at: usize, belongs: fn(char) -> bool) -> (usize, String) {
    let start = text[..at].iter().rposition(|c| !belongs(*c)).map_or(0, |last| last + 1);
    (start, text[start..].iter().copied().take_while(|c| belongs(*c)).collect())
}
