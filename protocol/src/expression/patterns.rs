//! Compiles regular expressions with settings that match the same texts in every release.

use std::ops::Range;

use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{self, Ast, Flag, Visitor};

use crate::limits;

/// What `.` and classes match in the patterns of `matches` and `capture`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternUnit {
    #[default]
    Bytes,
    Characters,
}

impl PatternUnit {
    pub const ALL: [Self; 2] = [Self::Bytes, Self::Characters];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Characters => "characters",
        }
    }

    /// # Errors
    /// As [`pattern`].
    pub fn compile(self, text: &str) -> Result<Regex, String> {
        match self {
            Self::Bytes => pattern(text),
            Self::Characters => character_pattern(text),
        }
    }

    /// `Bytes` if both units give the same pattern, so that a change of the unit keeps the state of its features.
    pub(super) fn for_pattern(self, text: &str) -> Self {
        if self == Self::Characters && over_characters(text) != text { Self::Characters } else { Self::Bytes }
    }
}

/// Compiles a regular expression over bytes. Classes and `(?i)` are ASCII-only, because Unicode tables change.
///
/// # Errors
/// A one-line description of the problem.
pub fn pattern(text: &str) -> Result<Regex, String> {
    if turns_unicode_on(text) {
        return Err("the flag `u` is not supported, because Unicode tables change between versions".to_owned());
    }
    compile(text)
}

/// Like [`pattern`], but `.` and classes such as `[^a]` match a whole character, and not one of its bytes.
///
/// # Errors
/// As [`pattern`].
pub fn character_pattern(text: &str) -> Result<Regex, String> {
    pattern(text).and_then(|_| compile(&over_characters(text)))
}

fn compile(text: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(text);
    builder.unicode(false).size_limit(limits::PATTERN_BYTES_MAX).nest_limit(limits::EXPRESSION_DEPTH_MAX as u32);
    builder.build().map_err(|error| error.to_string().lines().last().unwrap_or_default().trim().to_owned())
}

/// Rewrites a valid pattern so that `.` and classes match whole characters. Enables the flag `u` only where no Unicode
/// table is needed.
fn over_characters(text: &str) -> String {
    let classes =
        ParserBuilder::new().build().parse(text).ok().and_then(|tree| ast::visit(&tree, FindClasses(Vec::new())).ok());

    let mut rewritten = text.to_owned();
    // Replace from the end, so that the earlier ranges stay valid.
    for span in classes.unwrap_or_default().into_iter().rev() {
        let whole = match &text[span.clone()] {
            "." => "(?u:.)".to_owned(),
            // A class matches either all non-ASCII bytes or none, so testing one such byte is enough.
            class if pattern(class).is_ok_and(|class| class.is_match(&[0xC3])) => {
                // Either an ASCII member of the class, or any whole non-ASCII character.
                format!(r"(?:[{class}&&[:ascii:]]|(?u-i:[[:^ascii:]]))")
            }
            _ => continue,
        };
        rewritten.replace_range(span, &whole);
    }
    rewritten
}

/// Collects the byte ranges of every `.` and character class in a pattern, in order.
struct FindClasses(Vec<Range<usize>>);

impl Visitor for FindClasses {
    type Output = Vec<Range<usize>>;
    type Err = ();

    fn finish(self) -> Result<Self::Output, ()> {
        Ok(self.0)
    }

    fn visit_pre(&mut self, part: &Ast) -> Result<(), ()> {
        if matches!(part, Ast::Dot(_) | Ast::ClassPerl(_) | Ast::ClassBracketed(_)) {
            self.0.push(part.span().start.offset..part.span().end.offset);
        }
        Ok(())
    }
}

/// Finds a group that `replacement` refers to but `pattern` lacks. Such a reference would silently insert nothing.
pub(super) fn unknown_group<'r>(pattern: &Regex, replacement: &'r str) -> Option<&'r str> {
    // `$$` is a literal dollar sign. Any other `$` begins a reference, written `$name` or `${name}`.
    let references = replacement.split("$$").flat_map(|part| part.split('$').skip(1));
    let names = references.filter_map(|rest| match rest.strip_prefix('{') {
        Some(braced) => Some(braced.split_once('}')?.0),
        None => rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().filter(|name| !name.is_empty()),
    });

    let is_known = |name: &str| {
        name.parse().is_ok_and(|number: usize| number < pattern.captures_len())
            || pattern.capture_names().any(|known| known == Some(name))
    };
    names.into_iter().find(|name| !is_known(name))
}

/// Whether the pattern sets the flag `u`, which no builder setting can forbid. Syntax errors are left to the builder.
fn turns_unicode_on(text: &str) -> bool {
    let mut parser = ParserBuilder::new();
    let tree = parser.nest_limit(limits::EXPRESSION_DEPTH_MAX as u32).build().parse(text);
    tree.is_ok_and(|tree| ast::visit(&tree, FindUnicode).is_err())
}

/// Returns an error if the flag `u` is set.
struct FindUnicode;

impl Visitor for FindUnicode {
    type Output = ();
    type Err = ();

    fn finish(self) -> Result<(), ()> {
        Ok(())
    }

    fn visit_pre(&mut self, part: &Ast) -> Result<(), ()> {
        let flags = match part {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        let is_raised = flags.and_then(|flags| flags.flag_state(Flag::Unicode)) == Some(true);
        if is_raised { Err(()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unicode_flag_is_rejected_in_every_form() {
        for wrong in
            ["(?u)\\w", "(?u:.)", "(?Uu:.)", "(?iu)a", "(?i-s:(?su).)", "(?x)( ?u:.)", "(?x)( # a\n?u).", "a|(?u)"]
        {
            let message = pattern(wrong).unwrap_err();
            assert!(
                message.starts_with("the flag `u` is not supported, because Unicode tables change between versions"),
                "{wrong}: {message}"
            );
        }
        for fine in ["(?i)u", "(?-u)u", "(?i-u:u)", r"\(?us\)?", "[(?u)]", "(?P<u>u)", "(?<u>u)", "(?:u)"] {
            assert!(pattern(fine).is_ok_and(|found| found.is_match(b"us")), "{fine}");
        }
        assert_eq!(pattern("(").unwrap_err(), "error: unclosed group");
    }
}
