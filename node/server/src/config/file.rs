//! Parses a configuration file: the subset of YAML with sections, keys and scalar values.

use std::collections::BTreeSet;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConfigEntry {
    /// `section.key`.
    pub(super) name: String,
    /// `None` is `~`.
    pub(super) value: Option<String>,
    /// From 1: of the key.
    pub(super) line: usize,
    /// From 1, in characters: of the key.
    pub(super) column: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConfigSyntaxError {
    pub(super) line: usize,
    pub(super) column: usize,
    pub(super) why: String,
}

/// A key whose value has not come yet.
struct PendingKey {
    name: String,
    line: usize,
    column: usize,
}

/// Reads `section: { key: value }`, in order of the file.
pub(super) fn parse(text: &str) -> Result<Vec<ConfigEntry>, ConfigSyntaxError> {
    let mut parser = Parser::new_from_str(text);
    let mut entries = Vec::new();
    let mut seen = BTreeSet::new();
    // The keys whose maps are open, and the key that waits for its value.
    let mut path: Vec<PendingKey> = Vec::new();
    let mut depth: usize = 0;
    let mut key: Option<PendingKey> = None;
    while let Some(event) = parser.next_event() {
        let (event, span) = event.map_err(|error| {
            let why = format!("this is not valid YAML: {}; check indentation and quotes up to here", error.info());
            at(error.marker(), why)
        })?;
        let refused = |why: &str| Err(at(&span.start, why.to_owned()));
        match event {
            Event::Scalar(_, _, anchor, tag) if anchor != 0 || tag.is_some() => {
                return refused("anchors and tags are not supported; write the value out");
            }
            Event::Scalar(text, style, ..) => match key.take() {
                None if depth == 0 => {
                    // A file of nothing but comments is one empty scalar.
                    if !text.is_empty() {
                        return refused(
                            "a configuration consists of sections with keys; write, for example, `node:`, and below it `  ranges: 256`",
                        );
                    }
                }
                None => {
                    key = Some(PendingKey {
                        name: text.into_owned(),
                        line: line(&span.start),
                        column: span.start.col() + 1,
                    })
                }
                Some(own) => {
                    let name = joined(&path, &own.name);
                    if !seen.insert(name.clone()) {
                        let why = format!("`{name}` is set twice; remove one");
                        return Err(ConfigSyntaxError { line: own.line, column: own.column, why });
                    }
                    let is_null = style == ScalarStyle::Plain && matches!(&*text, "" | "~" | "null");
                    let value = (!is_null).then(|| text.into_owned());
                    entries.push(ConfigEntry { name, value, line: own.line, column: own.column });
                }
            },
            Event::MappingStart(..) => {
                depth += 1;
                match key.take() {
                    Some(own) if depth <= 3 => path.push(own),
                    None if depth == 1 => {}
                    _ => return refused("this is nested too deep; a configuration consists of sections with keys"),
                }
            }
            Event::MappingEnd => {
                depth -= 1;
                path.pop();
            }
            Event::SequenceStart(..) => return refused("lists are not supported; separate several values by commas"),
            Event::Alias(_) => return refused("aliases are not supported; write the value out"),
            Event::DocumentStart(_) if !entries.is_empty() => {
                return refused("a second YAML document begins here, but a configuration has only one; remove `---`");
            }
            _ => {}
        }
    }
    Ok(entries)
}

fn joined(path: &[PendingKey], key: &str) -> String {
    path.iter().map(|key| key.name.as_str()).chain([key]).collect::<Vec<_>>().join(".")
}

fn line(marker: &Marker) -> usize {
    marker.line().max(1)
}

fn at(marker: &Marker, why: String) -> ConfigSyntaxError {
    ConfigSyntaxError { line: line(marker), column: marker.col() + 1, why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_line_and_column() {
        let entries = parse("# a comment\nnode:\n  ranges: 64\n  data: ~\nkafka: { brokers: 'a:1,b:2' }\n").unwrap();
        let shown: Vec<_> =
            entries.iter().map(|it| (it.name.as_str(), it.value.as_deref(), it.line, it.column)).collect();
        let wanted =
            [("node.ranges", Some("64"), 3, 3), ("node.data", None, 4, 3), ("kafka.brokers", Some("a:1,b:2"), 5, 10)];
        assert_eq!(shown, wanted);
        assert_eq!(parse("# nothing\n"), Ok(Vec::new()));
        assert_eq!(parse(""), Ok(Vec::new()));
    }

    #[test]
    fn dots_in_a_table_stay() {
        let entries = parse("kafka:\n  settings:\n    sasl.password: ''\n").unwrap();
        assert_eq!((entries[0].name.as_str(), entries[0].value.as_deref()), ("kafka.settings.sasl.password", Some("")));
    }

    #[test]
    fn other_yaml_is_refused_with_its_line() {
        for (text, line) in [
            ("node:\n  ranges: [1, 2]\n", 2),
            ("node:\n  ranges: &a 1\n", 2),
            ("node:\n  ranges: 1\n  ranges: 2\n", 3),
            ("just words\n", 1),
            ("node:\n ranges: 1\n   data: 2\n", 3),
            ("a: { b: { c: { d: 1 } } }\n", 1),
        ] {
            assert_eq!(parse(text).map_err(|wrong| wrong.line), Err(line), "{text}");
        }
    }
}
