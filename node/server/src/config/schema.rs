//! The JSON schema of a configuration file, for editors and for the Helm chart. Made of the catalogue and the reference: it says nothing
//! by itself.

use serde_json::{Map, Value, json};

use super::REFERENCE;
use super::catalogue::SETTINGS;
use super::file;
use super::values::Kind;

/// Sections of settings, each with its kind and what the reference says of it; nothing else may stand there.
#[must_use]
pub fn schema() -> Value {
    let entries = file::parse(REFERENCE).unwrap_or_default();
    let mut sections = Map::new();
    for setting in SETTINGS {
        let Some((section, key)) = setting.name.split_once('.') else { continue };
        let mut property = of(setting.kind);
        if !setting.is_needed {
            property = json!({ "anyOf": [property, { "type": "null" }] });
        }
        if let Some(entry) = entries.iter().find(|entry| entry.name == setting.name) {
            property["description"] = json!(comment(entry.line).split(" Range: ").next());
        }
        let section = sections.entry(section).or_insert_with(|| object(Map::new()));
        section["properties"][key] = property;
    }
    object(sections)
}

fn object(properties: Map<String, Value>) -> Value {
    json!({ "type": "object", "additionalProperties": false, "properties": properties })
}

/// What a YAML value of this kind is.
fn of(kind: Kind) -> Value {
    let size = r"[1-9][0-9]*(KiB|MiB|GiB)?";
    let sizes = |words: &str| json!({ "type": ["string", "integer"], "pattern": format!("^({words}|{size})$") });
    match kind {
        Kind::Text | Kind::Secret => json!({ "type": "string", "minLength": 1 }),
        Kind::Address => json!({ "type": "string", "pattern": "^.+:[0-9]+$" }),
        Kind::AddressOrOff => json!({ "type": "string", "pattern": "^(off|.+:[0-9]+)$" }),
        Kind::Addresses => json!({ "type": "string", "pattern": "^.+:[0-9]+(,.+:[0-9]+)*$" }),
        Kind::KafkaSettings => {
            json!({ "type": "object", "additionalProperties": { "type": ["string", "number", "boolean", "null"] } })
        }
        Kind::PowerOfTwo(most) => json!({ "type": "integer", "minimum": 1, "maximum": most }),
        Kind::Count(least, most) => json!({ "type": "integer", "minimum": least, "maximum": most }),
        Kind::Budget => sizes("half"),
        Kind::BudgetOrOff => sizes("half|off"),
        Kind::Duration(..) => json!({ "type": "string", "pattern": "^[0-9]" }),
        Kind::DurationOr(word, ..) => json!({ "type": "string", "pattern": format!("^({word}|[0-9].*)$") }),
        Kind::Switch => json!({ "type": "boolean" }),
        // YAML takes some words for more than texts.
        Kind::OneOf(words) => json!({ "enum": words.iter().flat_map(|word| {
            let meant = serde_json::from_str(word).ok();
            [Some(json!(word)), meant].into_iter().flatten()
        }).collect::<Vec<Value>>() }),
        Kind::Store => json!({ "type": "string", "pattern": "^(s3|file)://" }),
        Kind::Endpoint => json!({ "type": "string", "pattern": "^https?://" }),
    }
}

/// The comment above a line of the reference, as one line.
pub(super) fn comment(line: usize) -> String {
    let lines: Vec<&str> = REFERENCE.lines().take(line.saturating_sub(1)).collect();
    let comment = lines.iter().rev().take_while(|line| line.trim_start().starts_with('#'));
    let mut comment: Vec<&str> = comment.map(|line| line.trim_start().trim_start_matches('#').trim()).collect();
    comment.reverse();
    comment.join(" ")
}
