//! Completes the JSON payloads of a file before they are decoded.

use featuregrid_protocol::plan::{PathStep, RecordPart};

use super::EventFile;
use super::columns::{FieldUse, named_slots};
use super::feed::EventFeed;
use super::json::JsonMembers;
use crate::input::cell::{TableCell, json_object};
use crate::input::{members, names};

/// Members that the definitions declare, and that the payloads of a file have under another name or in a folder name.
#[derive(Default)]
pub(super) struct AddedMembers<'a> {
    /// The declared name and that of the file.
    aliases: Vec<(&'a str, String)>,
    constants: Vec<(&'a str, TableCell<'a>)>,
}

impl<'a> AddedMembers<'a> {
    pub(super) fn new(
        file: &EventFile<'a>,
        first: &JsonMembers<'_>,
        is_table: bool,
        feed: &mut EventFeed<'_, '_>,
    ) -> anyhow::Result<Self> {
        let mut added = Self::default();
        let is_declared = |name: &str| {
            file.source.slots().any(|field| matches!(field.path.first(), Some(PathStep::Name(own)) if own == name))
        };
        let unused = first.keys().filter(|name| !is_declared(name));
        let find = |name: &str| unused.clone().nth(names::find(unused.clone(), name)?);
        for (slot, (name, field)) in named_slots(file.source).enumerate() {
            let (RecordPart::Payload, [PathStep::Name(step), rest @ ..]) = (field.from, &*field.path) else { continue };
            if first.contains_key(step) {
                continue;
            }
            if let Some(alias) = find(step).or(find(name).filter(|_| is_table && rest.is_empty())) {
                if !is_table {
                    feed.warn(
                        file.path(),
                        format!("`{alias}` is read as `{step}`; in a topic, names must match exactly"),
                    )?;
                }
                added.aliases.push((step, alias.clone()));
            } else if let Some((_, Some(value))) =
                file.input.constants.iter().find(|(own, _)| names::are_alike(own, step))
            {
                let usage = FieldUse::of(file.plan, file.id, file.source, slot);
                added.constants.push((step, usage.typed(TableCell::Text(value.clone().into()), field)));
            }
        }
        Ok(added)
    }

    /// The payload with the members, or `None` if it stays as it is.
    pub(super) fn extend(&self, payload: &str) -> Option<String> {
        if self.aliases.is_empty() && self.constants.is_empty() {
            return None;
        }
        let row = members(payload).ok()?;
        let own = row.iter().map(|(name, value)| (name.as_str(), *value));
        let aliases = self.aliases.iter().filter_map(|(name, alias)| Some((*name, *row.get(alias)?)));
        // Of repeated members, the decoder takes the last.
        let verbatim = aliases.chain(own).map(|(name, value)| (name, TableCell::Nested(value.get().into())));
        Some(json_object(self.constants.iter().cloned().chain(verbatim)))
    }
}
