//! Parses YAML to a tree with locations, for definitions and settings.
//!
//! The tree is built from parser events, so that nothing is expanded and nesting is bounded. What is not plain data is
//! listed as a [`YamlProblem`]; each reader of the tree has its own messages for these.

mod writing;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle};

pub use self::writing::write;
pub use crate::diagnostics::location::YamlStyle;
use crate::diagnostics::location::{LocatedText, LocatedValue, TextLocation};
use crate::limits;

#[derive(Debug, Default)]
pub struct YamlFile {
    /// The root of each document. If a problem ended parsing, the last one holds what came before it.
    pub documents: Vec<YamlNode>,
    /// In the order in which they were found.
    pub problems: Vec<LocatedValue<YamlProblem>>,
    /// The first tab between a key and its value, if such tabs had to be replaced for the parser.
    pub separating_tab: Option<TextLocation>,
    /// The lists and maps that are not complete yet, each map with the key that waits for its value.
    open: Vec<(YamlNode, Option<LocatedText>)>,
}

#[derive(Clone, Debug)]
pub struct YamlNode {
    pub at: TextLocation,
    pub value: YamlValue,
}

#[derive(Clone, Debug)]
pub enum YamlValue {
    Scalar(YamlScalar),
    /// `[a, b]` or lines with dashes.
    List(Vec<YamlNode>),
    /// `key: value`, in order of the file. A key may occur several times.
    Map(Vec<(LocatedText, YamlNode)>),
}

/// The unescaped text of a scalar and its style.
#[derive(Clone, Debug)]
pub struct YamlScalar {
    pub text: String,
    pub style: YamlStyle,
    /// The location just after the scalar.
    pub end: TextLocation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum YamlProblem {
    /// The parser's message. Parsing ends.
    Syntax(String),
    /// An alias such as `*name`. Parsing ends.
    Alias,
    /// More than [`limits::DEFINITIONS_DEPTH_MAX`] levels. Parsing ends.
    TooDeep,
    /// A list or a map in the place of a key. Parsing ends.
    CollectionAsKey {
        is_list: bool,
    },
    Anchor {
        is_on_scalar: bool,
    },
    Tag {
        is_on_scalar: bool,
    },
    /// A document begins that is not the first.
    FurtherDocument,
}

impl YamlFile {
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let file = Self::parse_unchanged(text);
        // The parser rejects a tab after a colon with this message, although YAML allows it. Retry with spaces.
        let is_about_tab = |why: &str| why.starts_with("':' must be followed");
        let tab_problem = file
            .problems
            .iter()
            .find(|problem| matches!(&problem.value, YamlProblem::Syntax(why) if is_about_tab(why)));
        match tab_problem {
            Some(tab) => Self { separating_tab: Some(tab.at), ..Self::parse_unchanged(&spaces_after_colons(text)) },
            None => file,
        }
    }

    /// Like [`Self::parse`], with all locations shifted down by `lines`.
    pub(crate) fn parse_after(text: &str, lines: usize) -> Self {
        let mut file = Self::parse(text);
        for root in &mut file.documents {
            root.move_down(lines);
        }
        for problem in &mut file.problems {
            problem.at.line += lines;
        }
        if let Some(tab) = &mut file.separating_tab {
            tab.line += lines;
        }
        file
    }

    fn parse_unchanged(text: &str) -> Self {
        let mut file = Self::default();
        if let Err(problem) = file.read_events(text) {
            file.problems.push(problem);
        }

        // Close the collections that a problem has left open.
        while let Some((node, _)) = file.open.pop() {
            if let Err(problem) = file.add(node) {
                file.problems.push(problem);
            }
        }
        file
    }

    fn read_events(&mut self, text: &str) -> Result<(), LocatedValue<YamlProblem>> {
        let mut parser = Parser::new_from_str(text);
        while let Some(event) = parser.next_event() {
            let (event, span) =
                event.map_err(|error| YamlProblem::Syntax(error.info().to_owned()).at(mark(*error.marker())))?;
            let at = mark(span.start);
            if let Some(problem) = anchor_or_tag(&event) {
                self.problems.push(problem.at(at));
            }

            match event {
                Event::DocumentStart(_) if !self.documents.is_empty() => {
                    self.problems.push(YamlProblem::FurtherDocument.at(at))
                }
                Event::Alias(_) => return Err(YamlProblem::Alias.at(at)),
                Event::Scalar(text, style, ..) => {
                    let scalar = YamlScalar { text: text.into_owned(), style: style_of(style), end: mark(span.end) };
                    self.add(YamlNode { at, value: YamlValue::Scalar(scalar) })?;
                }
                Event::SequenceStart(..) => self.open.push((YamlNode { at, value: YamlValue::List(Vec::new()) }, None)),
                Event::MappingStart(..) => self.open.push((YamlNode { at, value: YamlValue::Map(Vec::new()) }, None)),
                Event::SequenceEnd | Event::MappingEnd => {
                    if let Some((node, _)) = self.open.pop() {
                        self.add(node)?;
                    }
                }
                _ => {}
            }
            if self.open.len() > limits::DEFINITIONS_DEPTH_MAX {
                return Err(YamlProblem::TooDeep.at(at));
            }
        }
        Ok(())
    }

    /// Adds a node to the innermost open collection. In a map, it is a key or the value of the waiting key.
    fn add(&mut self, node: YamlNode) -> Result<(), LocatedValue<YamlProblem>> {
        let Some((parent, waiting_key)) = self.open.last_mut() else {
            self.documents.push(node);
            return Ok(());
        };

        match &mut parent.value {
            YamlValue::List(nodes) => nodes.push(node),
            YamlValue::Map(entries) => match waiting_key.take() {
                Some(key) => entries.push((key, node)),
                None => *waiting_key = Some(as_key(node)?),
            },
            // Only lists and maps are ever open.
            YamlValue::Scalar(_) => {}
        }
        Ok(())
    }
}

impl YamlNode {
    /// A text that is not read as null or as a number.
    pub(crate) fn of_text(at: TextLocation, text: String) -> Self {
        let style = if text.starts_with(char::is_alphabetic) && text != "null" {
            YamlStyle::Plain
        } else {
            YamlStyle::SingleQuoted
        };
        Self { at, value: YamlValue::Scalar(YamlScalar { text, style, end: at }) }
    }

    /// The text of a scalar; `None` for a list or a map.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        if let YamlValue::Scalar(scalar) = &self.value { Some(&scalar.text) } else { None }
    }

    /// The entries of a map; empty for other nodes.
    #[must_use]
    pub fn entries(&self) -> &[(LocatedText, Self)] {
        if let YamlValue::Map(entries) = &self.value { entries } else { &[] }
    }

    /// The items of a list; empty for other nodes.
    #[must_use]
    pub fn items(&self) -> &[Self] {
        if let YamlValue::List(items) = &self.value { items } else { &[] }
    }

    pub fn members(&self) -> impl Iterator<Item = (&str, &Self)> {
        self.entries().iter().map(|(key, value)| (key.value.as_str(), value))
    }

    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Self> {
        self.members().find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    pub(crate) fn entries_mut(&mut self) -> Option<&mut Vec<(LocatedText, Self)>> {
        if let YamlValue::Map(entries) = &mut self.value { Some(entries) } else { None }
    }

    pub(crate) fn take_member(&mut self, name: &str) -> Option<Self> {
        self.entries_mut()?.extract_if(.., |(key, _)| key.value == name).next().map(|(_, value)| value)
    }

    fn move_down(&mut self, lines: usize) {
        self.at.line += lines;
        match &mut self.value {
            YamlValue::Scalar(scalar) => scalar.end.line += lines,
            YamlValue::List(items) => {
                for item in items {
                    item.move_down(lines);
                }
            }
            YamlValue::Map(entries) => {
                for (key, value) in entries {
                    key.at.line += lines;
                    value.move_down(lines);
                }
            }
        }
    }
}

impl YamlProblem {
    fn at(self, at: TextLocation) -> LocatedValue<Self> {
        LocatedValue { at, value: self }
    }
}

/// YAML allows a tab after a colon, but the parser does not. Replaces those that are not inside a value.
fn spaces_after_colons(text: &str) -> String {
    // Replace all such tabs so that the parser can locate the scalars, then restore the tabs within scalars.
    let all_replaced = text.replace(":\t", ": ");
    let events = Parser::new_from_str(&all_replaced).map_while(Result::ok);
    let mut scalars = events.filter(|(event, _)| matches!(event, Event::Scalar(..))).map(|(_, span)| span).peekable();

    let mut result = String::with_capacity(text.len());
    for (at, (original, replaced)) in text.chars().zip(all_replaced.chars()).enumerate() {
        // Skip the scalars that end before this character.
        while scalars.next_if(|span| span.end.index() <= at).is_some() {}
        let is_in_scalar = scalars.peek().is_some_and(|span| span.start.index() <= at);
        result.push(if is_in_scalar { original } else { replaced });
    }
    result
}

fn as_key(YamlNode { at, value }: YamlNode) -> Result<LocatedText, LocatedValue<YamlProblem>> {
    match value {
        YamlValue::Scalar(scalar) => Ok(LocatedText { at, value: scalar.text }),
        other => Err(YamlProblem::CollectionAsKey { is_list: matches!(other, YamlValue::List(_)) }.at(at)),
    }
}

fn anchor_or_tag(event: &Event<'_>) -> Option<YamlProblem> {
    let (Event::Scalar(_, _, anchor, tag) | Event::SequenceStart(anchor, tag) | Event::MappingStart(anchor, tag)) =
        event
    else {
        return None;
    };
    let is_on_scalar = matches!(event, Event::Scalar(..));
    // The parser numbers anchors from 1, and uses 0 for none.
    if *anchor != 0 {
        return Some(YamlProblem::Anchor { is_on_scalar });
    }
    tag.is_some().then_some(YamlProblem::Tag { is_on_scalar })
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
