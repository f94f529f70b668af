//! A block of consecutive rows of a file. Any thread can read any of them as records, and more than once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::decode::{DecodedField, RawRecord, RecordDecoder};
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_actors::training::EventOrder;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::schema::{ParsedSchema, SchemaId};
use parking_lot::Mutex;

use super::json::JsonBlock;
use super::log_record::FileRecord;
use super::table::TableBlock;
use crate::input::RowLocation;
use crate::schemas::OfflineSchemas;

pub(super) struct RecordBlock<'p> {
    pub(super) rows: BlockRows<'p>,
    pub(super) order: EventOrder,
    pub(super) schemas: SharedSchemas,
}

pub(super) enum BlockRows<'p> {
    Json(JsonBlock<'p>),
    Table(TableBlock<'p>),
}

#[derive(Clone, Copy)]
pub(super) struct RowOfBlock<'a> {
    pub(super) index: usize,
    pub(super) at: &'a RowLocation<'a>,
}

pub(super) trait RecordVisitor {
    /// A record with its payload. It is of the `default` source unless it names one.
    fn record(&mut self, default: SourceId, record: &FileRecord<'_>, row: RowOfBlock<'_>) -> anyhow::Result<()>;

    /// A record with a value for each slot of its source.
    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        row: RowOfBlock<'_>,
    ) -> anyhow::Result<()>;
}

impl RecordBlock<'_> {
    pub(super) fn len(&self) -> usize {
        match &self.rows {
            BlockRows::Json(block) => block.len(),
            BlockRows::Table(block) => block.len(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        match &self.rows {
            BlockRows::Json(block) => block.path(),
            BlockRows::Table(block) => block.path(),
        }
    }

    /// Stops at the first error, which names the file and the row.
    pub(super) fn read(&self, rows: Range<usize>, visitor: &mut impl RecordVisitor) -> anyhow::Result<()> {
        match &self.rows {
            BlockRows::Json(block) => block.read(rows, visitor),
            BlockRows::Table(block) => block.read(rows, visitor),
        }
    }
}

#[derive(Clone)]
pub(super) struct SharedSchemas(Arc<Mutex<SchemaCache>>);

struct SchemaCache {
    schemas: OfflineSchemas,
    /// Without these, each block in flight would wait for the same timeout before the error is reported.
    failures: BTreeMap<SchemaId, String>,
}

impl SchemaCache {
    fn get(&mut self, needed: &NeededSchema) -> anyhow::Result<Arc<ParsedSchema>> {
        let id = needed.id;
        if let Some(failure) = self.failures.get(&id) {
            bail!("{failure}");
        }
        self.schemas.get(needed).inspect_err(|error| _ = self.failures.insert(id, format!("{error:#}")))
    }
}

impl SharedSchemas {
    pub(super) fn new(schemas: OfflineSchemas) -> Self {
        Self(Arc::new(Mutex::new(SchemaCache { schemas, failures: BTreeMap::new() })))
    }

    /// Gives a decoder the format and the schemas of its next record.
    pub(super) fn prepare(
        &self,
        decoder: &mut RecordDecoder,
        record: &FileRecord<'_>,
        raw: &RawRecord<'_>,
    ) -> anyhow::Result<()> {
        if decoder.source_plan().format.is_json() {
            return Ok(());
        }
        decoder.set_json_payloads(record.is_json);
        decoder.load_schemas(raw, |needed| self.0.lock().get(needed))
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ports::ObjectKey;
    use featuregrid_object_store::memory::MemoryStore;
    use featuregrid_object_store::object::ObjectStore;
    use featuregrid_object_store::write_once::get_or_create;
    use featuregrid_protocol::schema::{KnownSchema, SchemaDocument, SchemaKind};

    use super::*;

    #[test]
    fn failed_schema_is_not_requested_again() {
        let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
        let open = || SharedSchemas::new(OfflineSchemas::new(Some(Arc::clone(&store)), None));
        let id = SchemaId::Number(7);
        let subject = featuregrid_protocol::schema::SchemaSubject { topic: "t".to_owned(), is_key: false };
        let needed = NeededSchema { source: SourceId(0), id, subject, level: Default::default(), logged_at: None };
        let failure = |schemas: &SharedSchemas| schemas.0.lock().get(&needed).err().map(|error| format!("{error:#}"));
        let schemas = open();
        let first = failure(&schemas).unwrap();
        assert!(first.contains("a record needs schema 7"), "{first}");

        let text = r#"{"type": "record", "name": "Payment", "fields": [{"name": "user", "type": "string"}]}"#;
        let known = KnownSchema { document: Some(SchemaDocument::new(SchemaKind::Avro, text)) };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(get_or_create(&*store, ObjectKey::Schema(id), &known)).unwrap();
        assert_eq!(failure(&open()), None);
        assert_eq!(failure(&schemas), Some(first));
    }
}
