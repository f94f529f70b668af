//! Parses YAML to a tree with locations.
//!
//! The tree is built from parser events, so that nothing is expanded: anchors, aliases and tags are rejected, nesting
//! is bounded, and duplicate keys are errors.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, ScanError};

use crate::diagnostics::mistake::{Notes, quoted};
use crate::diagnostics::place::{Mark, Style, Word};
use crate::limits;

#[derive(Clone, Debug)]
pub(super) struct YamlNode {
    pub(super) at: Mark,
    pub(super) value: YamlValue,
}

#[derive(Clone, Debug)]
pub(super) enum YamlValue {
    Scalar(YamlScalar),
    /// `[a, b]` or lines with dashes.
    List(Vec<YamlNode>),
    /// `key: value`, in order of the file.
    Map(Vec<(Word, YamlNode)>),
}

/// The unescaped text of a scalar and its style.
#[derive(Clone, Debug)]
pub(super) struct YamlScalar {
    pub(super) text: String,
    pub(super) style: Style,
    /// The location just after it.
    pub(super) end: Mark,
}

/// An error that stops parsing; it has been reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct FatalYamlError;

/// A list or map that is still open.
enum OpenCollection {
    List(Mark, Vec<YamlNode>),
    Map { at: Mark, entries: Vec<(Word, YamlNode)>, seen: BTreeMap<String, Mark>, key: Option<Word> },
}

/// Reads the one document of a file.
pub(super) fn parse(text: &str, errors: &mut Notes) -> Result<YamlNode, FatalYamlError> {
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
        errors.add(Mark::START, "the file is empty; begin with `project: NAME`");
        FatalYamlError
    })
}

/// Adds a node to a map: as a key, or as the value of the pending key.
fn add_to_map(
    node: YamlNode,
    entries: &mut Vec<(Word, YamlNode)>,
    seen: &mut BTreeMap<String, Mark>,
    key: &mut Option<Word>,
    errors: &mut Notes,
) -> Result<(), FatalYamlError> {
    if let Some(key) = key.take() {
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
    *key = Some(Word { at: node.at, value: scalar.text });
    Ok(())
}

impl OpenCollection {
    fn close(self) -> YamlNode {
        match self {
            Self::List(at, nodes) => YamlNode { at, value: YamlValue::List(nodes) },
            Self::Map { at, entries, .. } => YamlNode { at, value: YamlValue::Map(entries) },
        }
    }
}

fn mark(marker: Marker) -> Mark {
    Mark { line: marker.line().max(1), column: marker.col() + 1 }
}

fn style_of(style: ScalarStyle) -> Style {
    match style {
        ScalarStyle::Plain => Style::Plain,
        ScalarStyle::SingleQuoted => Style::SingleQuoted,
        ScalarStyle::DoubleQuoted => Style::DoubleQuoted,
        ScalarStyle::Literal | ScalarStyle::Folded => Style::Block,
    }
}

fn check_no_anchor_or_tag(at: Mark, anchor: usize, tagged: bool, errors: &mut Notes) -> Result<(), FatalYamlError> {
    match (anchor, tagged) {
        (0, false) => Ok(()),
        (0, true) => Err(refused(at, "a tag", errors)),
        _ => Err(refused(at, "an anchor", errors)),
    }
}

fn refused(at: Mark, what: &str, errors: &mut Notes) -> FatalYamlError {
    errors.add(at, format!("{what} is not allowed in definitions; write the value out"));
    FatalYamlError
}

fn syntax(error: &ScanError, errors: &mut Notes) -> FatalYamlError {
    let message =
        format!("this is not valid YAML: {}; check indentation, quotes and brackets up to here", error.info());
    errors.add(mark(*error.marker()), message);
    FatalYamlError
}
