//! Supplies the delete that Maxwell and AWS DMS leave out when an update changes a row's key. Without it, the row would
//! also stay under its old key. Debezium publishes that delete itself.
//!
//! ```text
//! update   key {"pk.id": 8}   {"type": "update", "data": {"id": 8, "total": 5}, "old": {"id": 7}}
//! implies  key {"pk.id": 7}   {"type": "delete", "data": {"id": 7, "total": 5}}
//! ```

use std::collections::BTreeMap;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::limits::ROW_RECORD_BYTES_MAX;
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::table_log::TableRecord;
use serde::de::IgnoredAny;
use serde_json::value::{RawValue, to_raw_value};

use super::record::RawRecord;

/// The prefix of the primary key's columns in Maxwell's default record key.
const KEY_COLUMN_PREFIX: &str = "pk.";
/// A delete omits larger columns, so that it is accepted even if its update is too large.
const COLUMN_BYTES_MAX: usize = ROW_RECORD_BYTES_MAX / 8;

/// The members of a JSON object. They stay unparsed, so that numbers keep all their digits.
type Members<'j> = BTreeMap<String, &'j RawValue>;

/// The versions of a row before and after an update, each written as a delete. If they decode to different row keys,
/// the update implies `old`.
pub(crate) struct UpdateAsDeletes {
    pub(crate) old: TableRecord,
    pub(crate) new: TableRecord,
}

impl RawRecord<'_> {
    /// Returns `None` unless the record is an update with old values. Never apply this to a table log, which already
    /// has the implied deletes.
    pub(crate) fn update_as_deletes(&self, source: &SourcePlan) -> Option<UpdateAsDeletes> {
        if !source.has_row_topic() || source.level < FormatLevel::IMPLIED_DELETES {
            return None;
        }

        let update = Update::parse(self.payload?)?;
        let new = TableRecord { payload: Some(update.as_delete(&Members::new())?), ..self.without_loader_headers() };
        let old = TableRecord {
            key: self.key.map(|key| key_with(key, &update.old_values)),
            payload: Some(update.as_delete(&update.old_values)?),
            headers: new.headers.clone(),
        };
        Some(UpdateAsDeletes { old, new })
    }
}

struct Update<'j> {
    /// The envelope without `old`.
    envelope: Members<'j>,
    /// DMS has the operation here, and Maxwell in the envelope's `type`.
    metadata: Option<Members<'j>>,
    row: Members<'j>,
    old_values: Members<'j>,
}

impl<'j> Update<'j> {
    fn parse(payload: &'j [u8]) -> Option<Self> {
        // Most records lack the member, and need no parsing.
        let text = str::from_utf8(payload).ok().filter(|text| text.contains(r#""old""#))?;
        let mut envelope = members(text)?;
        let old_values = members(envelope.remove("old")?.get())?;
        let row = members(envelope.get("data")?.get())?;

        let metadata = envelope.get("metadata").and_then(|metadata| members(metadata.get()));
        let operation = match &metadata {
            Some(metadata) => metadata.get("operation")?,
            None => envelope.get("type")?,
        };
        (operation.get() == r#""update""#).then_some(Self { envelope, metadata, row, old_values })
    }

    /// The payload that deletes the row, after `replaced` has changed some of its values.
    fn as_delete(&self, replaced: &Members<'j>) -> Option<Vec<u8>> {
        let mut row = self.row.clone();
        row.extend(replaced.clone());
        row.retain(|_, value| value.get().len() <= COLUMN_BYTES_MAX);
        let row = to_raw_value(&row).ok()?;

        let delete = to_raw_value("delete").ok()?;
        let (name, value) = match &self.metadata {
            Some(metadata) => ("metadata", to_raw_value(&with_member(metadata, "operation", &delete)).ok()?),
            None => ("type", delete),
        };
        serde_json::to_vec(&with_member(&with_member(&self.envelope, "data", &row), name, &value)).ok()
    }
}

fn members(object: &str) -> Option<Members<'_>> {
    serde_json::from_str(object).ok()
}

fn with_member<'j>(object: &Members<'j>, name: &str, value: &'j RawValue) -> Members<'j> {
    let mut changed = object.clone();
    changed.insert(name.to_owned(), value);
    changed
}

/// A record key with the old values of its columns. All other bytes stay, because a row key may be the whole text.
fn key_with(key: &[u8], old_values: &Members<'_>) -> Vec<u8> {
    let mut replacements = Vec::new();
    for (column, value) in key_columns(key) {
        // MySQL ignores the letter case of column names, and Maxwell writes those of the key in lower case.
        let Some((_, old)) = old_values.iter().find(|(name, _)| name.eq_ignore_ascii_case(&column)) else { continue };
        let start = value.get().as_ptr().addr() - key.as_ptr().addr();
        replacements.push((start..start + value.get().len(), old.get()));
    }

    // Replacing from the end keeps the other positions valid.
    replacements.sort_by_key(|(place, _)| place.start);
    let mut old_key = key.to_vec();
    for (place, old) in replacements.into_iter().rev() {
        old_key.splice(place, old.bytes());
    }
    old_key
}

/// The columns of a record key in either of Maxwell's forms: `{"table": "t", "pk.id": 8}` or `["db", "t", [{"id": 8}]]`.
/// The values are slices of `key`.
fn key_columns(key: &[u8]) -> Members<'_> {
    if let Ok((_, _, columns)) = serde_json::from_slice::<(IgnoredAny, IgnoredAny, Vec<Members<'_>>)>(key) {
        return columns.into_iter().flatten().collect();
    }
    let object: Members<'_> = serde_json::from_slice(key).unwrap_or_default();
    let column = |(name, value): (String, _)| Some((name.strip_prefix(KEY_COLUMN_PREFIX)?.to_owned(), value));
    object.into_iter().filter_map(column).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delete_of(payload: &str) -> Option<String> {
        let update = Update::parse(payload.as_bytes())?;
        String::from_utf8(update.as_delete(&update.old_values)?).ok()
    }

    #[test]
    fn update_becomes_the_delete_of_its_old_row() {
        assert_eq!(
            delete_of(r#"{"type": "update", "data": {"id": 8, "total": 0.10000000000000000001}, "old": {"id": 7}}"#),
            Some(r#"{"data":{"id":7,"total":0.10000000000000000001},"type":"delete"}"#.to_owned())
        );
        assert_eq!(
            delete_of(r#"{"data": {"id": 8}, "old": {"id": 7}, "metadata": {"operation": "update"}}"#),
            Some(r#"{"data":{"id":7},"metadata":{"operation":"delete"}}"#.to_owned())
        );
    }

    #[test]
    fn other_records_imply_no_delete() {
        for payload in [
            r#"{"type": "insert", "data": {"id": 8}, "old": {"id": 7}}"#,
            r#"{"type": "update", "data": {"id": 8}, "old": null}"#,
            r#"{"type": "update", "data": {"id": 8}}"#,
            r#"{"type": "update", "data": 8, "old": {"id": 7}}"#,
            r#"{"type": "update", "data": {"id": 8}, "old": {"id": 7}"#,
        ] {
            assert_eq!(delete_of(payload), None, "{payload}");
        }
    }

    #[test]
    fn only_the_columns_of_the_primary_key_take_their_old_values() {
        let old_values = members(r#"{"orderId": 700, "line": "a", "table": 2}"#).unwrap();
        for (key, expected) in [
            (
                r#"{"table": "t", "pk.orderid": 8, "pk.line":"bb"}"#,
                r#"{"table": "t", "pk.orderid": 700, "pk.line":"a"}"#,
            ),
            (r#"["db","t",[{"orderid":8},{"shop":1}]]"#, r#"["db","t",[{"orderid":700},{"shop":1}]]"#),
            (r#"{"orderId": 8}"#, r#"{"orderId": 8}"#),
            ("8", "8"),
        ] {
            assert_eq!(key_with(key.as_bytes(), &old_values), expected.as_bytes());
        }
    }
}
