//! A simulated schema registry, and the Avro encoding of the producer's events. Each id has the same fields in another
//! order, so a record that is decoded with the wrong schema has wrong values.

use std::collections::BTreeSet;

use featuregrid_actors::schemas::RegistryAnswer;
use featuregrid_protocol::schema::{KnownSchema, SchemaDocument, SchemaId, SchemaKind};
use serde::{Deserialize, Serialize};

use crate::workload::transcode::ValueShape;

/// The id at the start of malformed records. No registry has it.
const GARBAGE_ID: u32 = 999_999;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegistryFault {
    Unreachable,
    /// The registry answers "not found" for every id.
    Empty,
    /// The registry returns different schemas for the ids that the cluster has stored.
    Replaced,
}

#[derive(Debug, Default)]
pub struct SimRegistry {
    pub fault: Option<RegistryFault>,
    /// The ids in the object store. Before an id is stored, nothing can detect that it was assigned again.
    pub stored: BTreeSet<SchemaId>,
}

impl SimRegistry {
    pub fn fetch(&self, id: SchemaId) -> RegistryAnswer {
        let version = match (self.fault, id) {
            (Some(RegistryFault::Unreachable), _) => return Err("no answer".to_owned()),
            (Some(RegistryFault::Empty), _) => None,
            (Some(RegistryFault::Replaced), SchemaId::Number(number)) if self.stored.contains(&id) => Some(number + 1),
            (_, SchemaId::Number(number)) if number != u64::from(GARBAGE_ID) => Some(number),
            _ => None,
        };
        let text = version.map(|version| shape(version as usize).schema(SchemaKind::Avro));
        Ok(KnownSchema { document: text.map(|text| SchemaDocument::new(SchemaKind::Avro, &text)) })
    }
}

/// The Avro record that has the same outcome as this JSON payload.
#[must_use]
pub fn as_avro(json: &[u8], id: u32) -> Vec<u8> {
    let garbage = || [&[0][..], &GARBAGE_ID.to_be_bytes(), json].concat();
    shape(id as usize).encode(SchemaKind::Avro, id, json).unwrap_or_else(garbage)
}

fn shape(version: usize) -> ValueShape {
    let mut fields = vec![("ts", ValueShape::Time), ("user", ValueShape::Record(vec![("id", ValueShape::Text)]))];
    fields.extend(["type", "shop", "amount", "units", "country", "id"].map(|name| (name, ValueShape::Any)));
    let shift = version % fields.len();
    fields.rotate_left(shift);
    ValueShape::Record(fields)
}
