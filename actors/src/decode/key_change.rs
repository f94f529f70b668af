//! Supplies the delete that Maxwell and AWS DMS leave out when an update changes a row's key. Without it, the row would
//! also stay under its old key. Debezium publishes that delete itself.
//!
//! ```text
//! update   key {"pk.id": 8}   {"type": "update", "data": {"id": 8, "total": 5}, "old": {"id": 7}}
//! implies  key {"pk.id": 7}   {"type": "delete", "data": {"id": 7, "total": 5}}
//! ```

use std::collections::BTreeMap;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{FieldPlan, PathStep, SourcePlan};
use featuregrid_protocol::table_log::TableRecord;
use serde_json::value::{RawValue, to_raw_value};

use super::record::RawRecord;

/// The prefix of the primary key's columns in Maxwell's record key.
const KEY_COLUMN_PREFIX: &str = "pk.";

/// The members of a JSON object. They stay unparsed, so that numbers keep all their digits.
type Members = BTreeMap<String, Box<RawValue>>;

impl RawRecord<'_> {
    /// The delete of the version that this update replaces. The caller must decode both records, and use the delete
    /// only if their row keys differ. Never apply this to a table log, which already has the delete.
    pub(crate) fn implied_delete(&self, source: &SourcePlan) -> Option<TableRecord> {
        let is_in_data = |field: &FieldPlan| field.path.first().and_then(PathStep::name) == Some("data");
        let has_envelope = source.has_row_topic() && source.extracted_fields().any(is_in_data);
        if !has_envelope || source.level < FormatLevel::IMPLIED_DELETES {
            return None;
        }

        let (payload, old_values) = as_delete(self.payload?)?;
        let old_key = self.key.and_then(|key| key_with(key, &old_values));
        let content = self.without_loader_headers();
        Some(TableRecord { key: old_key.or(content.key), payload: Some(payload), headers: content.headers })
    }
}

/// Turns an update into the delete of the old row. Also returns the old values that the update lists.
fn as_delete(payload: &[u8]) -> Option<(Vec<u8>, Members)> {
    let mut envelope: Members = serde_json::from_slice(payload).ok()?;
    let old_values = members(&envelope.remove("old")?)?;

    if let Some(mut metadata) = envelope.get("metadata").and_then(|metadata| members(metadata)) {
        replace_update(metadata.get_mut("operation")?)?;
        envelope.insert("metadata".to_owned(), to_raw_value(&metadata).ok()?);
    } else {
        replace_update(envelope.get_mut("type")?)?;
    }

    let data = envelope.get_mut("data")?;
    let mut row = members(data)?;
    row.extend(old_values.clone());
    *data = to_raw_value(&row).ok()?;
    Some((serde_json::to_vec(&envelope).ok()?, old_values))
}

/// Changes the operation `update` to `delete`. Returns `None` for any other operation.
fn replace_update(operation: &mut Box<RawValue>) -> Option<()> {
    if operation.get() != r#""update""# {
        return None;
    }
    *operation = to_raw_value("delete").ok()?;
    Some(())
}

/// Maxwell's record key with the old values of its columns, or `None` if none of them has changed.
fn key_with(key: &[u8], old_values: &Members) -> Option<Vec<u8>> {
    let mut key: Members = serde_json::from_slice(key).ok()?;
    let mut has_changed = false;
    for (name, value) in &mut key {
        let Some(column) = name.strip_prefix(KEY_COLUMN_PREFIX) else { continue };
        // MySQL ignores the letter case of column names, and Maxwell writes those of the key in lower case.
        if let Some((_, old)) = old_values.iter().find(|(name, _)| name.eq_ignore_ascii_case(column)) {
            value.clone_from(old);
            has_changed = true;
        }
    }
    if has_changed { serde_json::to_vec(&key).ok() } else { None }
}

fn members(object: &RawValue) -> Option<Members> {
    serde_json::from_str(object.get()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delete_of(payload: &str) -> Option<String> {
        as_delete(payload.as_bytes()).map(|(payload, _)| String::from_utf8(payload).unwrap())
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
        let key = br#"{"table": "items", "pk.orderid": 8, "pk.line": 1}"#;
        let with = |old: &str| key_with(key, &serde_json::from_str(old).unwrap());
        assert_eq!(with(r#"{"orderId": 7, "table": 2}"#).unwrap(), br#"{"pk.line":1,"pk.orderid":7,"table":"items"}"#);
        assert_eq!(with(r#"{"table": 2}"#), None);
    }
}
