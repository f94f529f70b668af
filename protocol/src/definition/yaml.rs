//! Parses YAML to a tree with locations.
//!
//! The tree is built from parser events, so that nothing is expanded: anchors, aliases and tags are rejected, nesting
//! is bounded, and duplicate keys are errors.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, ScanError};

use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation, YamlStyle};
use crate::limits;

#[derive(Clone, Debug)]
pub(super) struct YamlNode {
    pub(super) at: TextLocation,
    pub(super) value: YamlValue,
}

#[derive(Clone, Debug)]
pub(super) enum YamlValue {
    Scalar(YamlScalar),
    /// `[a, b]` or lines with dashes.
    List(Vec<YamlNode>),
    /// `key: value`, in order of the file.
    Map(Vec<(LocatedText, YamlNode)>),
}

/// The unescaped text of a scalar and its style.
#[derive(Clone, Debug)]
pub(super) struct YamlScalar {
    pub(super) text: String,
    pub(super) style: YamlStyle,
    /// The location just after it.
    pub(super) end: TextLocation,
}

/// An error that stops parsing; it has been reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct FatalYamlError;

/// A list or map that is still open.
enum OpenCollection {
    List(TextLocation, Vec<YamlNode>),
    Map {
        at: TextLocation,
        entries: Vec<(LocatedText, YamlNode)>,
        seen: BTreeMap<String, TextLocation>,
        key: Option<LocatedText>,
    },
}

/// Reads the one document of a file.
pub(super) fn parse(text: &str, errors: &mut ErrorCollector) -> Result<YamlNode, FatalYamlError> {
    let mut parser = Parser::new_from_str(text);
    let mut open: Vec<OpenCollection> = Vec::new();
    let mut root: Option<YamlNode> = None;
    let mut documents = 0;
    while let Some(event) = parser.next_event() {
        let (event, span) = match event {
            Ok(event) => event,
            Err(error) => return Err(syntax(&error, errors)),
        };
        let at = mark(span.start);
        let done = match event {
            Event::DocumentStart(_) => {
                documents += 1;
                if documents > 1 {
                    errors.add(
                        at,
                        "a second YAML document begins here, but a definitions file has only one; remove `---`",
                    );
                    return Err(FatalYamlError);
                }
                None
            }
            Event::Alias(_) => return Err(refused(at, "an alias", errors)),
            Event::Scalar(text, style, anchor, tag) => {
                check_no_anchor_or_tag(at, anchor, tag.is_some(), errors)?;
                let scalar = YamlScalar { text: text.into_owned(), style: style_of(style), end: mark(span.end) };
                Some(YamlNode { at, value: YamlValue::Scalar(scalar) })
            }
            Event::SequenceStart(anchor, tag) => {
                check_no_anchor_or_tag(at, anchor, tag.is_some(), errors)?;
                open.push(OpenCollection::List(at, Vec::new()));
                None
            }
            Event::MappingStart(anchor, tag) => {
                check_no_anchor_or_tag(at, anchor, tag.is_some(), errors)?;
                open.push(OpenCollection::Map { at, entries: Vec::new(), seen: BTreeMap::new(), key: None });
                None
            }
            Event::SequenceEnd | Event::MappingEnd => open.pop().map(OpenCollection::close),
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => None,
        };
        if open.len() > limits::DEFINITIONS_DEPTH_MAX {
            errors
                .add(at, format!("this is nested more than {} levels deep, the limit", limits::DEFINITIONS_DEPTH_MAX));
            return Err(FatalYamlError);
        }
        if let Some(node) = done {
            match open.last_mut() {
                None => root = Some(node),
                Some(OpenCollection::List(_, nodes)) => nodes.push(node),
                Some(OpenCollection::Map { entries, seen, key, .. }) => add_to_map(node, entries, seen, key, errors)?,
            }
        }
    }
    root.ok_or_else(|| {
        errors.add(TextLocation::START, "the file is empty; begin with `project: NAME`");
        FatalYamlError
    })
}

/// Adds a node to a map: as a key, or as the value of the pending key.
fn add_to_map(
    node: YamlNode,
    entries: &mut Vec<(LocatedText, YamlNode)>,
    seen: &mut BTreeMap<String, TextLocation>,
    key: &mut Option<LocatedText>,
    errors: &mut ErrorCollector,
) -> Result<(), FatalYamlError> {
    if let Some(key) = key.take() {
        if entries.last_mut().is_some_and(|(_, before)| complete_decimal_type(before, &key)) {
            return Ok(());
        }
        match seen.get(&key.value) {
            Some(first) => {
                let message =
                    format!("{} is defined twice, first in line {}; remove one", quoted(&key.value), first.line);
                errors.add(key.at, message);
            }
            None => {
                seen.insert(key.value.clone(), key.at);
                entries.push((key, node));
            }
        }
        return Ok(());
    }
    let YamlValue::Scalar(scalar) = node.value else {
        errors.add(node.at, "a key must be a name; lists and maps belong after the `:`");
        return Err(FatalYamlError);
    };
    *key = Some(LocatedText { at: node.at, value: scalar.text });
    Ok(())
}

/// Inside braces YAML splits `decimal(38, 2)` at the comma, and takes `2)` for the next key. Joins the two again, so that
/// no type needs quotes.
fn complete_decimal_type(before: &mut YamlNode, key: &LocatedText) -> bool {
    let YamlValue::Scalar(scalar) = &mut before.value else { return false };
    let halves = [scalar.text.strip_prefix("decimal("), key.value.strip_suffix(')')];
    let is_split = halves.iter().all(|half| half.is_some_and(|digits| digits.trim().parse::<u8>().is_ok()));
    if is_split {
        scalar.text = format!("{}, {}", scalar.text, key.value);
    }
    is_split
}

impl OpenCollection {
    fn close(self) -> YamlNode {
        match self {
            Self::List(at, nodes) => YamlNode { at, value: YamlValue::List(nodes) },
            Self::Map { at, entries, .. } => YamlNode { at, value: YamlValue::Map(entries) },
        }
    }
}

fn mark(marker: Marker) -> TextLocation {
    TextLocation { line: marker.line().max(1), column: marker.col() + 1 }
}

fn style_of(style: ScalarStyle) -> YamlStyle {
    match style {
        ScalarStyle::Plain => YamlStyle::Plain,
        ScalarStyle::SingleQuoted => YamlStyle::SingleQuoted,
        ScalarStyle::DoubleQuoted => YamlStyle::DoubleQuoted,
        ScalarStyle::Literal | ScalarStyle::Folded => YamlStyle::Block,
    }
}

fn check_no_anchor_or_tag(
    at: TextLocation,
    anchor: usize,
    tagged: bool,
    errors: &mut ErrorCollector,
) -> Result<(), FatalYamlError> {
    match (anchor, tagged) {
        (0, false) => Ok(()),
        (0, true) => Err(refused(at, "a tag", errors)),
        _ => Err(refused(at, "an anchor", errors)),
    }
}

fn refused(at: TextLocation, what: &str, errors: &mut ErrorCollector) -> FatalYamlError {
    errors.add(at, format!("{what} is not allowed in definitions; write the value out"));
    FatalYamlError
}

fn syntax(error: &ScanError, errors: &mut ErrorCollector) -> FatalYamlError {
    let message =
        format!("this is not valid YAML: {}; check indentation, quotes and brackets up to here", error.info());
    errors.add(mark(*error.marker()), message);
    FatalYamlError
}
