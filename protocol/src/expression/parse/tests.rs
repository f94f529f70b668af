//! Tests of the grammar, error locations and robustness against arbitrary input.

use proptest::prelude::*;

use super::*;
use crate::diagnostics::location::{SourceText, YamlStyle};

fn read(text: &str) -> Result<String, String> {
    let source = SourceText::new(text);
    let end = TextLocation { line: 9, column: 1 };
    let marks = source.marks(text, YamlStyle::Block, TextLocation::START, end);
    let mut errors = ErrorCollector::default();
    let tree = parse(
        ExpressionText { text, marks: &marks, owner: "x", has_joins: false, patterns: PatternUnit::Bytes },
        &mut errors,
    );
    tree.map(|tree| shown(&tree)).ok_or_else(|| {
        let first = &errors.finish("f", &source).list[0];
        format!("{}:{} {}", first.line, first.column, first.message)
    })
}

/// Formats a tree with each operation in parentheses and with its column.
fn shown(tree: &SyntaxTree) -> String {
    let all = |trees: &[SyntaxTree]| trees.iter().map(shown).collect::<Vec<_>>().join(" ");
    match &tree.shape {
        SyntaxKind::Name(name) | SyntaxKind::Number(name) => name.clone(),
        SyntaxKind::Variable(name) => format!("${name}"),
        SyntaxKind::Field(record, name) => format!("{}.{name}", shown(record)),
        SyntaxKind::Null => "null".to_owned(),
        SyntaxKind::Bool(value) => value.to_string(),
        SyntaxKind::Text(text) => format!("{text:?}"),
        SyntaxKind::List(trees) => format!("[{}]", all(trees)),
        SyntaxKind::Call(name, trees) => format!("({name}@{} {})", tree.at.column, all(trees)),
    }
}

#[test]
fn operator_precedence_matches_cel() {
    for (text, want) in [
        ("a + b * c - d", "(-@11 (+@3 a (*@7 b c)) d)"),
        ("a == 1 || b != 'x' && c < -2.50", "(||@8 (==@3 a 1) (&&@20 (!=@13 b \"x\") (<@25 c -2.50)))"),
        ("!(a in [1, 'é\"']) ? null : true", "(?@19 (!@1 (in@5 a [1 \"é\\\"\"])) null true)"),
        ("lower( 'é' + email).contains( 'x' , 0.10)", "(contains@21 (lower@1 (+@12 \"é\" email)) \"x\" 0.10)"),
        ("-a - -1 / (b % 2)", "(-@4 (0-@1 a) (/@9 -1 (%@14 b 2)))"),
        ("a // no\n  > 1e3", "(>@3 a 1e3)"),
        ("a / request.amount + request", "(+@20 (/@3 a request.amount) request)"),
    ] {
        assert_eq!(read(text).as_deref(), Ok(want), "{text}");
    }
}

#[test]
fn syntax_errors_are_reported_at_their_column() {
    for (text, want) in [
        ("amount >> 3", "1:8 x: unexpected `>>`; use one of"),
        ("amount = 3", "1:8 x: unexpected `=`; write =="),
        ("amount === 3", "1:8 x: unexpected `===`; write =="),
        ("amount <> 3", "1:8 x: unexpected `<>`; write !="),
        ("a == 1 & b == 2", "1:8 x: unexpected `&`; write &&"),
        ("a == 1 and b == 2", "1:8 x: `and` is not supported; write &&"),
        ("a == 1 or b == 2", "1:8 x: `or` is not supported; write ||"),
        ("not a", "1:1 x: `not` is not supported; write !"),
        ("a == 1 b == 2", "1:8 x: unexpected `b`; combine values with an operator, for example && or +"),
        ("a == 1 &&", "1:10 x: the expression is incomplete; a name or a value is missing"),
        ("(a == 1", "1:8 x: expected `)` at the end"),
        ("a == 1)", "1:7 x: unexpected `)`; remove it"),
        ("a == 'buy", "1:6 x: this string is not closed; end it with '"),
        ("a == 1.2.3", "1:6 x: `1.2.3` is not a number"),
        ("a == 5m", "1:6 x: `5m` is not a number"),
        ("a == 99999999999999999999", "1:6 x: the number `99999999999999999999` is out of range"),
        ("payload.a == 1", "1:8 x: `a` cannot be selected here; define the path"),
        ("has(a)", "1:4 x: `has` is not supported; write !is_null(NAME)"),
        ("has(a.b)", "1:4 x: `has` is not supported; write !is_null(NAME)"),
        ("a.all(x, x.b) && x.c", "1:19 x: `c` cannot be selected here"),
        ("{'a': 1}", "1:1 x: maps and messages are not supported"),
        ("a == 1u", "1:6 x: write whole numbers without `u`"),
        ("b'x' == a", "1:1 x: write strings without `b`"),
        ("for == 1", "1:1 x: `for` is reserved; choose another name for the field"),
        ("a == 1 &&\n  b = 2", "2:5 x: unexpected `=`"),
        ("", "1:1 x: the expression is empty; write, for example, amount > 3"),
        ("a == ü", "1:6 x: unexpected `ü`"),
    ] {
        let got = read(text).unwrap_err();
        assert!(got.starts_with(want), "{text}: {got}");
    }
}

#[test]
fn length_and_nesting_are_bounded() {
    assert!(read(&"a".repeat(2049)).unwrap_err().contains("the expression has 2049 bytes; the limit is 2048"));
    assert!(read(&vec!["a"; 70].join("+")).unwrap_err().contains("at most 256 parts, nested at most 64 deep"));
    assert!(read(&vec!["f(a, 1, 2, 3, 4)"; 50].join(" && ")).unwrap_err().contains("at most 256 parts"));
    let units = ["(", "[", "!(", "a+", "a&&", "a.", "[0]", "a?b:", "f(", ".f()", "a<", "a in ", "a[", "f(a,", "{1:"];
    // An even number of minus signs cancels out.
    assert_eq!(read(&format!("{}a", "-".repeat(2046))).as_deref(), Ok("a"));
    for unit in units {
        for text in [unit.repeat(2048 / unit.len()), format!("a{}a", unit.repeat(2000 / unit.len()))] {
            assert!(read(&text).is_err(), "{unit}");
        }
    }
}

proptest! {
    #[test]
    fn random_text_does_not_panic(text in "[a-z0-9 .,:?!<>=&|+*/%'\"()\\[\\]{}_é\\\\-]{0,60}") {
        let _ = read(&text);
    }

    #[test]
    fn random_tokens_do_not_panic(parts in proptest::collection::vec(0usize..24, 0..40)) {
        const TOKENS: [&str; 24] = [
            "a", "b ", "(", ")", "[", "]", " in ", "&&", "||", "!", "-", "?", ":", "1", "2.5", "'x'", ",", ".f(", "==",
            "has(", ".exists(x,", "{", "}", ".map(",
        ];
        let _ = read(&parts.iter().map(|part| TOKENS[*part]).collect::<String>());
    }
}
