//! A block of consecutive rows of a file. Any thread can read any of them as records, and more than once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_actors::training::EventOrder;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::schema::{ParsedSchema, SchemaId};
use parking_lot::Mutex;

use super::imported::ImportBlock;
use super::json::JsonBlock;
use super::log_record::FileRecord;
use super::tabular::TableBlock;
use super::visitor::RecordVisitor;

use crate::schemas::OfflineSchemas;

pub struct RecordBlock<'p> {
    pub rows: BlockRows<'p>,
    pub order: EventOrder,
    pub schemas: SharedSchemas,
}

pub enum BlockRows<'p> {
    Json(JsonBlock<'p>),
    /// Rows of a CSV or Parquet file.
    Table(TableBlock<'p>),
    Import(ImportBlock<'p>),
}

impl RecordBlock<'_> {
    pub fn row_count(&self) -> usize {
        match &self.rows {
            BlockRows::Json(block) => block.len(),
            BlockRows::Table(block) => block.len(),
            BlockRows::Import(block) => block.row_count(),
        }
    }

    /// Passes the rows to `visitor`. Stops at the first error, which names the file and the row.
    pub fn read(&self, rows: Range<usize>, visitor: &mut impl RecordVisitor) -> anyhow::Result<()> {
        match &self.rows {
            BlockRows::Json(block) => block.read(rows, visitor),
            BlockRows::Table(block) => block.read(rows, visitor),
            BlockRows::Import(block) => block.read(rows, visitor),
        }
    }
}

type SchemaFn = dyn FnMut(&NeededSchema) -> anyhow::Result<Arc<ParsedSchema>> + Send;

/// Fetches the schemas that binary records, such as Avro, refer to. Shared by all decoding threads.
#[derive(Clone)]
pub struct SharedSchemas(Arc<Mutex<SchemaFn>>);

impl SharedSchemas {
    pub fn new(get: impl FnMut(&NeededSchema) -> anyhow::Result<Arc<ParsedSchema>> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(get)))
    }

    pub fn offline(mut schemas: OfflineSchemas) -> Self {
        // Failures are cached. Otherwise each block in flight would wait for the same timeout before the error is
        // reported.
        let mut failures: BTreeMap<SchemaId, ClassifiedError> = BTreeMap::new();
        Self::new(move |needed| {
            if let Some(failure) = failures.get(&needed.id) {
                bail!(failure.clone());
            }

            let schema = schemas.get(needed);
            if let Err(error) = &schema {
                failures.insert(needed.id, ClassifiedError::of(error));
            }
            schema
        })
    }

    pub fn get(&self, needed: &NeededSchema) -> anyhow::Result<Arc<ParsedSchema>> {
        self.0.lock()(needed)
    }

    pub fn load(&self, decoder: &mut RecordDecoder, raw: &RawRecord<'_>) -> anyhow::Result<()> {
        decoder.schemas().load(raw, |needed| self.get(needed))
    }

    /// Gives a decoder the format and the schemas of its next record.
    pub fn prepare(
        &self,
        decoder: &mut RecordDecoder,
        record: &FileRecord<'_>,
        raw: &RawRecord<'_>,
    ) -> anyhow::Result<()> {
        if decoder.source_plan().format.is_json() {
            return Ok(());
        }
        decoder.schemas().set_json_payloads(record.is_json);
        self.load(decoder, raw)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ports::ObjectKey;
    use featuregrid_object_store::memory::MemoryStore;
    use featuregrid_object_store::object::ObjectStore;
    use featuregrid_object_store::record::get_or_create;
    use featuregrid_protocol::ids::SourceId;
    use featuregrid_protocol::schema::{KnownSchema, SchemaDocument, SchemaKind};

    use super::*;

    #[test]
    fn failed_schema_is_not_requested_again() {
        let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
        let open = || SharedSchemas::offline(OfflineSchemas::new(Some(Arc::clone(&store)), None));
        let id = SchemaId::Number(7);
        let subject = featuregrid_protocol::schema::SchemaSubject { topic: "t".to_owned(), is_key: false };
        let needed = NeededSchema { source: SourceId(0), id, subject, level: Default::default(), logged_at: None };
        let failure = |schemas: &SharedSchemas| schemas.0.lock()(&needed).err().map(|error| format!("{error:#}"));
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
