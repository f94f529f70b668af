//! The definitions and records of W1, the standard payments workload, in each record format.

use featuregrid_protocol::schema::SchemaKind;
use featuregrid_simulations::workload::GeneratedRecord;
use featuregrid_simulations::workload::transcode::ValueShape;
use featuregrid_simulations::workload::w1::DEFINITIONS;

const SCHEMA_ID: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum BenchFormat {
    Json,
    Avro,
    Protobuf,
}

impl BenchFormat {
    #[must_use]
    pub fn name(self) -> &'static str {
        self.kind().map_or("json", SchemaKind::name)
    }

    fn kind(self) -> Option<SchemaKind> {
        match self {
            Self::Json => None,
            Self::Avro => Some(SchemaKind::Avro),
            Self::Protobuf => Some(SchemaKind::Protobuf),
        }
    }

    /// The definitions for this format. Binary records carry a schema id, as with a registry, but the schema is
    /// declared inline.
    #[must_use]
    pub fn definitions(self) -> String {
        let Some(kind) = self.kind() else { return DEFINITIONS.to_owned() };
        let schema = ValueShape::payment().schema(kind);
        let format = format!("format: {{ {}: {{ schemas: {{ {SCHEMA_ID}: '{schema}' }} }} }}", kind.name());
        DEFINITIONS.replace("format: json", &format)
    }

    /// Converts JSON records to this format. Payloads that are not JSON objects are left unchanged, and so stay
    /// undecodable.
    pub fn encode(self, records: impl Iterator<Item = GeneratedRecord>) -> impl Iterator<Item = GeneratedRecord> {
        let shape = ValueShape::payment();
        records.map(move |record| {
            let encoded = self.kind().and_then(|kind| shape.encode(kind, SCHEMA_ID, record.payload.as_ref()?));
            GeneratedRecord { payload: encoded.or(record.payload), ..record }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use featuregrid_actors::decode::{RawRecord, RecordDecoder};
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::{ControlIndex, PartitionId};
    use featuregrid_protocol::position::PartitionPosition;
    use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};

    use super::*;

    #[test]
    fn all_formats_decode_to_the_same_rows() {
        let [json, avro, protobuf] = [BenchFormat::Json, BenchFormat::Avro, BenchFormat::Protobuf].map(|format| {
            let plan = definition::compile(&format.definitions(), "W1", None, ControlIndex(0)).unwrap();
            let mut decoder = RecordDecoder::new(Arc::new(plan), PartitionId(0), PartitionPosition::start(0));
            let records = W1Workload::new(W1Parameters { malformed: 0, ..W1Parameters::new(7, 500) });
            for (GeneratedRecord { log_timestamp, payload, .. }, offset) in format.encode(records).zip(0..) {
                decoder.record(&RawRecord { offset, log_timestamp, payload: payload.as_deref(), ..Default::default() });
            }
            decoder.cut().unwrap()
        });
        assert!(json.rows.len() > 450);
        assert!(json == avro && json == protobuf);
    }
}
