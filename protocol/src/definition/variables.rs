//! Replaces `${NAME}` and `${NAME:-default}` in the values of a definitions file. Substitution runs after parsing, so a
//! variable can never add a key.

use std::collections::BTreeMap;

use super::document;
use super::shape::reject;
use crate::diagnostics::errors::{DefinitionErrors, ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, SourceText};
use crate::diagnostics::suggest;
use crate::limits::DEFINITIONS_BYTES_MAX;
use crate::yaml::{YamlNode, YamlStyle, YamlValue};

/// The values of variables, by name.
pub type VariableValues = BTreeMap<String, String>;

/// The variables that one file declares, each with its value if it has one.
pub(super) struct FileVariables(pub(super) BTreeMap<String, Option<String>>);

/// Parses a file of variables. The location of each value is that of its name.
///
/// # Errors
/// The file is not a map of single values.
pub fn read_variables(text: &str, file: &str) -> Result<BTreeMap<String, LocatedText>, DefinitionErrors> {
    let text = text.trim_start_matches('\u{feff}');
    let mut errors = ErrorCollector::default();
    let root = document::parse_after(text, 0, &mut errors).filter(|root| !root.is_empty());
    if let Some(root) = root.as_ref().filter(|root| !matches!(root.value, YamlValue::Map(_))) {
        errors.add(root.at, "a variables file must have one `NAME: value` line per variable");
    }

    let values = root.iter().flat_map(YamlNode::entries).filter_map(|(name, node)| {
        let word = node.word(&format!("variable {}", quoted(&name.value)), &mut errors)?;
        Some((name.value.clone(), LocatedText { at: name.at, ..word }))
    });
    let values = values.collect();
    if errors.is_empty() { Ok(values) } else { Err(errors.finish(file, &SourceText::new(text))) }
}

impl FileVariables {
    /// `section` is a list of names, or a map from names to defaults.
    pub(super) fn declare(section: &YamlNode, values: &VariableValues, errors: &mut ErrorCollector) -> Option<Self> {
        if section.text().is_some() {
            return reject(
                errors,
                section.at,
                "`variables`: write a list such as [ENV], or defaults such as { ENV: staging }",
            );
        }

        let mut declared = Vec::new();
        for item in section.items() {
            declared.push((item.word("the name of a variable", errors)?, None));
        }
        for (name, default) in section.entries() {
            let default =
                if default.is_empty() { None } else { Some(default.word("the default of a variable", errors)?) };
            if let Some(default) = default.as_ref().filter(|default| default.value.contains("${")) {
                errors.add(default.at, "a default cannot use a variable; write its value out");
            }
            declared.push((name.clone(), default.map(|word| word.value)));
        }

        for (LocatedText { at, value }, _) in &declared {
            if value.is_empty() || !value.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
                errors.add(
                    *at,
                    format!("{} is not a valid name for a variable; use letters, digits and `_`", quoted(value)),
                );
            }
        }

        let with_values = declared.into_iter().map(|(name, default)| {
            let value = values.get(&name.value).cloned().or(default);
            (name.value, value)
        });
        Some(Self(with_values.collect()))
    }

    /// Replaces the variables in all values below `node`. `inserted` counts the bytes of all replacements, which are
    /// limited like the files themselves.
    pub(super) fn substitute(&self, node: &mut YamlNode, inserted: &mut usize, errors: &mut ErrorCollector) {
        match &mut node.value {
            YamlValue::Scalar(scalar) if scalar.text.contains("${") => match self.replaced(&scalar.text, inserted) {
                Ok(text) => {
                    // Quote a result that YAML would otherwise read as null.
                    if ["", "~", "null"].contains(&&*text) {
                        scalar.style = YamlStyle::SingleQuoted;
                    }
                    scalar.text = text;
                }
                Err(message) => errors.add(node.at, message),
            },
            YamlValue::Scalar(_) => {}
            YamlValue::List(items) => {
                for item in items {
                    self.substitute(item, inserted, errors);
                }
            }
            YamlValue::Map(entries) => {
                for (key, value) in entries {
                    if key.value.contains("${") {
                        errors.add(key.at, "a variable can only be used in a value, not in a key; write the name out");
                    }
                    self.substitute(value, inserted, errors);
                }
            }
        }
    }

    fn replaced(&self, mut rest: &str, inserted: &mut usize) -> Result<String, String> {
        let mut text = String::new();
        while let Some((before, after)) = rest.split_once("${") {
            text.push_str(before);
            // `$${` is the escape for a literal `${`. The first `$` was already appended as the end of `before`.
            if before.ends_with('$') {
                text.push('{');
                rest = after;
                continue;
            }

            let closed = after.split_once('}').filter(|(inside, _)| !inside.contains("${"));
            let (inside, after_variable) =
                closed.ok_or("write a variable as `${NAME}` or `${NAME:-default}`, and `$${` for the text `${`")?;
            let value = self.value(inside)?;
            *inserted += value.len();
            if *inserted > DEFINITIONS_BYTES_MAX {
                return Err(format!("the variables insert more than the limit of {DEFINITIONS_BYTES_MAX} bytes"));
            }
            text.push_str(value);
            rest = after_variable;
        }
        Ok(text + rest)
    }

    /// Resolves `NAME` or `NAME:-default`. As in a shell, the default also replaces an empty value.
    fn value<'a>(&'a self, written: &'a str) -> Result<&'a str, String> {
        let (name, default) = match written.split_once(":-") {
            Some((name, default)) => (name, Some(default)),
            None => (written, None),
        };
        let Some(value) = self.0.get(name) else {
            let advice = suggest::advice(name, self.0.keys().map(String::as_str));
            return Err(format!(
                "the variable {} is not declared under `variables` of this file; {advice}",
                quoted(name)
            ));
        };
        match (value.as_deref(), default) {
            (None | Some(""), Some(default)) => Ok(default),
            (Some(value), _) => Ok(value),
            (None, None) => Err(format!(
                "the variable `{name}` has no value; add --var {name}=VALUE or --vars FILE, or write a default"
            )),
        }
    }
}
