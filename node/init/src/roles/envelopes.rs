//! Recognizes the envelopes of sampled records, and finds the columns inside them.
//!
//! Kafka Connect wraps values as `{schema, payload}`. Inside that, each change data capture tool has its own layout:
//!
//! ```text
//! Debezium    {op, source, before, after: ROW}
//! flattened   ROW, which may have the further columns __op and __deleted
//! Maxwell     {database, table, type, data: ROW}
//! AWS DMS     {data: ROW, metadata: {operation, record-type, schema-name, table-name}}
//! ```

use std::collections::BTreeSet;

use anyhow::ensure;
use featuregrid_protocol::plan::RecordPart;

use crate::column::{TypedColumn, text};
use crate::sample::{EventSample, SampledColumn};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeLayout {
    Debezium,
    Flattened,
    Maxwell,
    Dms,
}

/// The column that tells whether a change deletes its row.
pub(crate) struct OperationColumn {
    /// The name of its field.
    pub(crate) name: &'static str,
    pub(crate) path: Vec<String>,
    pub(crate) delete: &'static str,
    /// The values of changes that have a row, beginning with that of an insert.
    pub(crate) upserts: &'static [&'static str],
}

pub(super) struct RecordEnvelopes {
    /// Whether the payload is in Kafka Connect's envelope.
    pub(super) is_payload_wrapped: bool,
    /// Whether the record key is in Kafka Connect's envelope.
    is_key_wrapped: bool,
    /// `None` if the records are events.
    pub(super) changes: Option<ChangeLayout>,
}

impl RecordEnvelopes {
    pub(super) fn detect(sample: &EventSample) -> Self {
        let [is_payload_wrapped, is_key_wrapped] = [RecordPart::Payload, RecordPart::Key]
            .map(|from| sample.has(from, &["schema", "type"]) && sample.has(from, &["payload"]));
        let envelopes = Self { is_payload_wrapped, is_key_wrapped, changes: None };

        let has = |path: &[&str]| sample.has(RecordPart::Payload, &envelopes.path(path));
        let has_schema_name = |from, suffix| {
            sample.find(from, &["schema", "name"]).is_some_and(|name| name.texts().any(|name| name.ends_with(suffix)))
        };
        // Debezium names its schemas after the topic, as in `shop.public.orders.Value`.
        let has_row_schemas =
            has_schema_name(RecordPart::Payload, ".Value") && has_schema_name(RecordPart::Key, ".Key");
        let changes = if has(&["op"]) && has(&["source"]) && (has(&["after"]) || has(&["before"])) {
            Some(ChangeLayout::Debezium)
        } else if has(&["__op"]) || has(&["__deleted"]) || has_row_schemas {
            Some(ChangeLayout::Flattened)
        } else if has(&["data"]) && has(&["database"]) && has(&["table"]) && has(&["type"]) {
            Some(ChangeLayout::Maxwell)
        } else if has(&["data"]) && has(&["metadata", "operation"]) && has(&["metadata", "record-type"]) {
            Some(ChangeLayout::Dms)
        } else {
            None
        };
        Self { changes, ..envelopes }
    }

    /// The full path of a member of the payload.
    pub(super) fn path(&self, inner: &[&str]) -> Vec<String> {
        let root = self.is_payload_wrapped.then_some(&"payload");
        root.into_iter().chain(inner).map(|&name| name.to_owned()).collect()
    }

    /// `None` if only tombstones delete rows.
    pub(super) fn operation(&self, sample: &EventSample) -> Option<OperationColumn> {
        let column = |name, path: &[&str], delete, upserts: &'static [&'static str]| {
            let path = self.path(path);
            sample.has(RecordPart::Payload, &path).then_some(OperationColumn { name, path, delete, upserts })
        };
        match self.changes? {
            ChangeLayout::Debezium => column("op", &["op"], "d", &["c", "r", "u"]),
            ChangeLayout::Flattened => column("op", &["__op"], "d", &["c", "r", "u"])
                .or_else(|| column("deleted", &["__deleted"], "true", &["false"])),
            ChangeLayout::Maxwell => column("op", &["type"], "delete", &["insert", "update", "bootstrap-insert"]),
            ChangeLayout::Dms => column("op", &["metadata", "operation"], "delete", &["insert", "update", "load"]),
        }
    }

    /// Whether the record keys can hold a primary key.
    pub(super) fn has_record_key(&self, sample: &EventSample) -> bool {
        sample.columns.iter().any(|column| column.from == RecordPart::Key && self.field_name(column).is_some())
    }

    /// Checks that a record key identifies one row. By default, Maxwell and DMS write all tables to one topic.
    pub(super) fn check_row_identity(&self, sample: &EventSample) -> anyhow::Result<()> {
        let (schema, table): (&[&str], &[&str]) = match self.changes {
            Some(ChangeLayout::Maxwell) => (&["database"], &["table"]),
            Some(ChangeLayout::Dms) => (&["metadata", "schema-name"], &["metadata", "table-name"]),
            Some(ChangeLayout::Debezium | ChangeLayout::Flattened) | None => return Ok(()),
        };
        let cell = |from, path: &[String], row: usize| text(sample.find(from, path)?.values.get(row)?);
        let member = |path: &[&str], row| cell(RecordPart::Payload, &self.path(path), row).unwrap_or_default();

        let mut tables = BTreeSet::new();
        for row in (0..sample.rows()).filter(|row| member(&["metadata", "record-type"], *row) != "control") {
            let name = format!("{}.{}", member(schema, row), member(table, row));
            ensure!(
                cell(RecordPart::Key, &[], row).is_none_or(|key| key != name),
                "its record keys name the table instead of a row, so they cannot be a `row_key`; publish the changes with their primary key as the record key"
            );
            tables.insert(name);
        }
        ensure!(
            tables.len() <= 1,
            "it has the changes of {} tables, whose rows would replace each other; publish each table to its own topic",
            tables.len()
        );
        Ok(())
    }

    /// The name for a column of the row or the event; `None` for a column that belongs to an envelope.
    fn field_name(&self, column: &SampledColumn) -> Option<String> {
        let is_wrapped = match column.from {
            RecordPart::Key => self.is_key_wrapped,
            RecordPart::Payload => self.is_payload_wrapped,
            _ => false,
        };
        let steps: Vec<&str> = column.path.iter().map(String::as_str).collect();
        let path = if is_wrapped { steps.strip_prefix(&["payload"])? } else { &steps };

        let below = |member| path.strip_prefix(&[member]).filter(|rest| !rest.is_empty());
        let inner = match (self.changes, column.from, path) {
            (Some(ChangeLayout::Debezium), RecordPart::Payload, _) => below("after")?,
            (Some(ChangeLayout::Maxwell | ChangeLayout::Dms), RecordPart::Payload, _) => below("data")?,
            (Some(ChangeLayout::Flattened), RecordPart::Payload, [name, ..]) if name.starts_with("__") => return None,
            // Maxwell's key is `{database, table, "pk.id"}`, with a random `_uuid` if there is no primary key.
            (Some(ChangeLayout::Maxwell), RecordPart::Key, ["database" | "table" | "_uuid"]) => return None,
            (Some(ChangeLayout::Maxwell), RecordPart::Key, [name]) => &[name.trim_start_matches("pk.")],
            _ => path,
        };
        Some(match inner {
            // Only a plain record key has an empty path.
            [] => "key".to_owned(),
            // MongoDB wraps a value in the name of its type, as in `{"$date": 1}`.
            [names @ .., kind] if self.changes.is_some() && kind.starts_with('$') => names.join("_"),
            names => names.join("_"),
        })
    }

    /// The columns inside the envelopes, each with its field name and its inferred type.
    pub(super) fn inner_columns(&self, all: Vec<SampledColumn>, zone: Option<&str>) -> Vec<(String, TypedColumn)> {
        // The paths that have nested columns. A null in place of such an object must not become a field.
        let parents: BTreeSet<_> = all
            .iter()
            .flat_map(|column| (0..column.path.len()).map(|end| (column.from.name(), column.path[..end].to_vec())))
            .collect();

        let mut columns = Vec::new();
        for sampled in all {
            let Some(name) = self.field_name(&sampled) else { continue };
            if parents.contains(&(sampled.from.name(), sampled.path.clone())) {
                continue;
            }
            let is_event_time = false;
            columns.push((name, TypedColumn { of: sampled.infer(zone, is_event_time), sampled }));
        }
        columns
    }
}
