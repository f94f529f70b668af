//! The columns of a history file that hold the record itself: payload, key and headers.
//!
//! Key and headers are always written, because a field that is declared later needs them for old events.

use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_array::builder::{BinaryBuilder, ListBuilder, StringBuilder, StructBuilder};
use arrow_schema::{DataType, Field as Column};
use featuregrid_actors::decode::RawRecord;
use featuregrid_archive::history_format::header_members;
use featuregrid_protocol::plan::SourcePlan;

pub(super) struct RawColumns {
    payload: StringBuilder,
    /// Replaces `payload` where that is not UTF-8.
    payload_bytes: BinaryBuilder,
    key: BinaryBuilder,
    headers: ListBuilder<StructBuilder>,
}

impl RawColumns {
    pub(super) fn new() -> Self {
        Self {
            payload: StringBuilder::new(),
            payload_bytes: BinaryBuilder::new(),
            key: BinaryBuilder::new(),
            headers: ListBuilder::new(StructBuilder::from_fields(header_members(), 0)),
        }
    }

    /// The schema of these columns. If a declared field has the same name as one of them, the field keeps the name,
    /// which existing queries use, and the raw column is prefixed with `_`.
    pub(super) fn schema(source: &SourcePlan) -> [Column; 4] {
        let column = |name: &str, kind| {
            let mut name = name.to_owned();
            while source.fields.iter().any(|field| field.name.eq_ignore_ascii_case(&name)) {
                name.insert(0, '_');
            }
            Column::new(name, kind, true)
        };
        [
            Column::new("payload", DataType::Utf8, true),
            column("payload_bytes", DataType::Binary),
            column("key", DataType::Binary),
            column("headers", DataType::new_list(DataType::Struct(header_members()), true)),
        ]
    }

    /// Appends a record and returns its size.
    pub(super) fn push(&mut self, record: &RawRecord<'_>) -> usize {
        let payload = record.payload.unwrap_or_default();
        // Only a table has records without a payload in its history.
        let text = record.payload.and_then(|payload| std::str::from_utf8(payload).ok());
        self.payload.append_option(text);
        self.payload_bytes.append_option(record.payload.filter(|_| text.is_none()));
        self.key.append_option(record.key);

        let mut bytes = payload.len() + record.key.map_or(0, <[u8]>::len);
        let header = self.headers.values();
        record.headers.for_each(|name, value| {
            if let Some(names) = header.field_builder::<StringBuilder>(0) {
                names.append_value(String::from_utf8_lossy(name));
            }
            if let Some(values) = header.field_builder::<BinaryBuilder>(1) {
                values.append_option(value);
            }
            header.append(true);
            bytes += name.len() + value.map_or(0, <[u8]>::len);
        });
        self.headers.append(true);
        bytes
    }

    pub(super) fn push_null(&mut self) {
        self.payload.append_null();
        self.payload_bytes.append_null();
        self.key.append_null();
        self.headers.append(false);
    }

    pub(super) fn finish(&mut self) -> [ArrayRef; 4] {
        [
            Arc::new(self.payload.finish()),
            Arc::new(self.payload_bytes.finish()),
            Arc::new(self.key.finish()),
            Arc::new(self.headers.finish()),
        ]
    }
}
