//! JSON values whose numbers keep their source text.
//!
//! Paths are resolved level by level through `serde_json`'s raw values. Rescanning each level is slow, but no number
//! passes through a float.

use std::borrow::Cow;
use std::fmt;

use featuregrid_protocol::plan::PathStep;
use serde_json::value::RawValue;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReferenceJson<'a> {
    Null,
    Bool(bool),
    /// Verbatim.
    Number(Cow<'a, str>),
    Text(Cow<'a, str>),
    /// Unparsed.
    Array(&'a str),
    /// Members in order, including duplicate names, with unparsed values.
    Object(Vec<(Cow<'a, str>, &'a str)>),
}

impl<'a> ReferenceJson<'a> {
    /// The value of a payload, or `None` where it is not exactly one JSON object in UTF-8 with paired surrogates.
    pub(crate) fn object(payload: &'a [u8]) -> Option<Self> {
        Self::parse(payload, &["{"])
    }

    /// Like [`Self::object`], for a value that begins with one of `starts`.
    pub(crate) fn parse(payload: &'a [u8], starts: &[&str]) -> Option<Self> {
        let text = std::str::from_utf8(payload).ok()?;
        let raw: &RawValue = serde_json::from_str(text).ok()?;
        let is_valid = starts.iter().any(|start| raw.get().starts_with(*start)) && surrogates_are_paired(raw.get());
        is_valid.then(|| ReferenceJson::value(raw.get()))
    }

    /// The value at a path, or null if it is missing. The last of duplicate names wins.
    pub(crate) fn at(&self, path: &[PathStep]) -> ReferenceJson<'a> {
        let Some((step, rest)) = path.split_first() else { return self.clone() };
        if let (ReferenceJson::Array(text), PathStep::Index(index)) = (self, step) {
            let elements: Vec<&'a RawValue> = serde_json::from_str(text).unwrap_or_default();
            let index = if *index < 0 { elements.len() as i32 + index } else { *index };
            let element = usize::try_from(index).ok().and_then(|index| elements.into_iter().nth(index));
            return element.map_or(ReferenceJson::Null, |element| ReferenceJson::value(element.get()).at(rest));
        }
        let ReferenceJson::Object(members) = self else { return ReferenceJson::Null };
        match members.iter().rev().find(|(member, _)| step.name() == Some(member)) {
            Some((_, text)) => ReferenceJson::value(text).at(rest),
            None => ReferenceJson::Null,
        }
    }

    /// `text` must be valid JSON.
    pub(crate) fn value(text: &'a str) -> Self {
        match text.as_bytes().first() {
            Some(b'n') | None => ReferenceJson::Null,
            Some(b't') => ReferenceJson::Bool(true),
            Some(b'f') => ReferenceJson::Bool(false),
            Some(b'"') => {
                serde_json::from_str::<Text<'_>>(text).map_or(ReferenceJson::Null, |text| ReferenceJson::Text(text.0))
            }
            Some(b'[') => ReferenceJson::Array(text),
            Some(b'{') => serde_json::from_str::<Members<'_>>(text)
                .map_or(ReferenceJson::Null, |members| ReferenceJson::Object(members.0)),
            Some(_) => ReferenceJson::Number(text.into()),
        }
    }
}

/// Whether high (`\ud800` to `\udbff`) and low (`\udc00` to `\udfff`) surrogates occur only in pairs. In valid JSON,
/// backslashes occur only in strings.
fn surrogates_are_paired(text: &str) -> bool {
    let mut rest = text;
    let mut is_high_before = false;
    while let Some(at) = rest.find('\\') {
        let unit = rest.get(at + 2..at + 6).filter(|_| rest[at + 1..].starts_with('u'));
        let unit = unit.and_then(|digits| u32::from_str_radix(digits, 16).ok());
        let is_low = unit.is_some_and(|unit| (0xdc00..0xe000).contains(&unit));
        let follows_high = is_high_before && at == 0;
        if is_low != follows_high || (is_high_before && at > 0) {
            return false;
        }
        is_high_before = unit.is_some_and(|unit| (0xd800..0xdc00).contains(&unit));
        rest = &rest[at + if unit.is_some() { 6 } else { 2 }..];
    }
    !is_high_before
}

/// A string, borrowed where it holds no escape.
struct Text<'a>(Cow<'a, str>);

/// The members of an object.
struct Members<'a>(Vec<(Cow<'a, str>, &'a str)>);

impl<'de> serde::Deserialize<'de> for Text<'de> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> serde::de::Visitor<'de> for Visitor {
            type Value = Text<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }
            fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
                Ok(Text(Cow::Borrowed(text)))
            }
            fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
                Ok(Text(Cow::Owned(text.to_owned())))
            }
        }
        deserializer.deserialize_str(Visitor)
    }
}

impl<'de> serde::Deserialize<'de> for Members<'de> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> serde::de::Visitor<'de> for Visitor {
            type Value = Members<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some((name, value)) = map.next_entry::<Text<'de>, &RawValue>()? {
                    members.push((name.0, value.get()));
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_map(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> Vec<PathStep> {
        text.split('.').map(|name| PathStep::Name(name.into())).collect()
    }

    #[test]
    fn numbers_keep_their_text() {
        let json = ReferenceJson::object(br#" {"a":{"b":12.50,"c":1e400}} "#).unwrap();
        assert_eq!(json.at(&path("a.b")), ReferenceJson::Number("12.50".into()));
        assert_eq!(json.at(&path("a.c")), ReferenceJson::Number("1e400".into()));
    }

    #[test]
    fn a_missing_step_is_null() {
        let json = ReferenceJson::object(br#"{"a":"text","n":null}"#).unwrap();
        for missing in ["b", "a.b", "n", "n.x", "a.b.c"] {
            assert_eq!(json.at(&path(missing)), ReferenceJson::Null, "{missing}");
        }
    }

    #[test]
    fn escapes_are_read_and_the_last_of_doubled_names_counts() {
        let json = ReferenceJson::object(br#"{"a":"x\u0041\n","b":1,"\u0062":2}"#).unwrap();
        assert_eq!(json.at(&path("a")), ReferenceJson::Text("xA\n".into()));
        assert_eq!(json.at(&path("b")), ReferenceJson::Number("2".into()));
    }

    #[test]
    fn payload_other_than_one_object_is_undecodable() {
        let bad: [&[u8]; 11] = [
            b"",
            b"{",
            b"[1]",
            b"1",
            b"{} {}",
            b"{\"a\":01}",
            b"{\"a\":NaN}",
            b"{\"a\":1,}",
            b"{\"a\":\"\xff\"}",
            b"{\"unused\":\"\\ud800\"}",
            b"{\"a\":[1,}",
        ];
        for payload in bad {
            assert_eq!(ReferenceJson::object(payload), None, "{}", String::from_utf8_lossy(payload));
        }
    }

    #[test]
    fn deep_nesting_is_accepted() {
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(100_000), "]".repeat(100_000));
        assert_eq!(
            ReferenceJson::object(deep.as_bytes()).unwrap().at(&path("a")),
            ReferenceJson::Array(&deep[5..deep.len() - 1])
        );
    }

    #[test]
    fn surrogates() {
        for paired in ["", r"\ud83d\ude00", r"\\ud800", r"\u0041\n", r"x\ud83d\ude00\ud83d\ude00\\"] {
            assert!(surrogates_are_paired(paired), "{paired}");
        }
        for alone in [r"\ud800", r"\ude00", r"\ud83dx\ude00", r"\ud83d\n", r"\ud83d\ud83d\ude00", r"\\\ud800"] {
            assert!(!surrogates_are_paired(alone), "{alone}");
        }
    }
}
