//! Reads the values of a reply in place, whether it is packed or has a column for each feature.
//!
//! A packed reply has one buffer per type (integers, floats, booleans). Each buffer holds the values of all entities
//! for one feature of that type, then for the next.
//! A vector feature has a buffer of its own in `vectors`, and any other feature, such as a text, a column in `others`.

use std::sync::Arc;

use super::v1::packed_features::Kind;
use super::v1::{self, FeatureColumn, GetFeaturesResponse, PackedFeatures};
use crate::time::Timestamp;
use crate::value::Value;

/// The names and types of the features of a packed reply. A node sends them only to a client that lacks them.
#[derive(Clone, Debug, Default)]
pub struct KnownLayout {
    /// The id to send as `GetFeaturesRequest.known_layout`.
    pub id: u64,
    columns: Arc<[FeatureColumn]>,
}

/// The values of features by entity. Features and entities are numbered in the order of the request.
///
/// The accessors panic if there is no such feature or entity.
#[derive(Clone, Debug)]
pub struct FeatureMatrix {
    reply: GetFeaturesResponse,
    layout: KnownLayout,
    /// For each packed feature, how many others precede it in its buffer or list.
    ranks: Vec<usize>,
}

impl FeatureMatrix {
    /// `known` is the layout that the request has named. `None` if this release cannot read the reply.
    #[must_use]
    pub fn new(mut reply: GetFeaturesResponse, known: KnownLayout) -> Option<Self> {
        let Some(packed) = &mut reply.packed else { return Some(Self { reply, layout: known, ranks: Vec::new() }) };
        let layout = match packed.layout == known.id {
            true => known,
            false => KnownLayout { id: packed.layout, columns: std::mem::take(&mut packed.columns).into() },
        };
        Some(Self { ranks: packed.ranks(&layout.columns)?, reply, layout })
    }

    /// The underlying reply, for its `views`, `tokens` and `control_index`.
    #[must_use]
    pub fn reply(&self) -> &GetFeaturesResponse {
        &self.reply
    }

    #[must_use]
    pub fn layout(&self) -> &KnownLayout {
        &self.layout
    }

    /// `VIEW:FEATURE` of each feature.
    pub fn names(&self) -> impl ExactSizeIterator<Item = String> {
        let columns = if self.reply.packed.is_some() { &*self.layout.columns } else { &self.reply.features };
        columns.iter().map(|column| format!("{}:{}", column.view, column.feature))
    }

    #[inline]
    #[must_use]
    pub fn status(&self, feature: usize, entity: usize) -> v1::Status {
        let Some(packed) = &self.reply.packed else { return self.reply.features[feature].status(entity) };
        v1::Status::try_from(i32::from(packed.state(feature, entity) & 0xf)).unwrap_or_default()
    }

    /// The bits of `FeatureColumn.flags`.
    #[inline]
    #[must_use]
    pub fn flags(&self, feature: usize, entity: usize) -> u32 {
        let Some(packed) = &self.reply.packed else { return self.reply.features[feature].flags_of(entity) };
        (packed.state(feature, entity) >> 4).into()
    }

    #[must_use]
    pub fn value(&self, feature: usize, entity: usize) -> Value {
        let Some(packed) = &self.reply.packed else { return self.reply.features[feature].value(entity) };
        if self.flags(feature, entity) & FeatureColumn::NO_VALUE != 0 {
            return Value::Null;
        }

        let rank = self.ranks[feature];
        let at = rank * packed.entities as usize + entity;
        let int = || i64::from_le_bytes(packed.ints.as_chunks().0[at]);
        let of = self.layout.columns[feature].r#type.unwrap_or_default();
        match Kind::try_from(i32::from(packed.kinds[feature])).unwrap_or_default() {
            Kind::Absent => Value::Null,
            Kind::Ints if of.kind() == v1::data_type::Kind::Timestamp => Value::Timestamp(Timestamp(int())),
            Kind::Ints => Value::Int(int().into()),
            Kind::Decimals => Value::Decimal { unscaled: int().into(), scale: packed.scales[feature] },
            Kind::Floats => Value::Float(f64::from_le_bytes(packed.floats.as_chunks().0[at])),
            Kind::Bools => Value::Bool(packed.bools[at] != 0),
            Kind::Vectors => {
                let numbers = &packed.vectors[rank].as_chunks().0[entity * of.dimension as usize..];
                Value::Vector(numbers[..of.dimension as usize].iter().copied().map(f32::from_le_bytes).collect())
            }
            Kind::Other => packed.others[rank].item(entity, of),
        }
    }
}

impl PackedFeatures {
    /// The status (low four bits) and flags (high four bits) of a value. A single byte applies to all values.
    #[inline]
    fn state(&self, feature: usize, entity: usize) -> u8 {
        assert!(feature < self.kinds.len() && entity < self.entities as usize, "the reply has this value");
        self.states[if self.states.len() == 1 { 0 } else { feature * self.entities as usize + entity }]
    }

    /// Computes each feature's position within its buffer. Returns `None` if a kind is unknown or a buffer has the
    /// wrong size.
    fn ranks(&self, columns: &[FeatureColumn]) -> Option<Vec<usize>> {
        let entities = self.entities as usize;
        // The number of features of each kind so far.
        let [mut absent, mut ints, mut floats, mut bools, mut vectors, mut others] = [0; 6];
        let mut ranks = Vec::with_capacity(columns.len());
        for (kind, column) in self.kinds.iter().zip(columns) {
            let vector_bytes = entities * column.r#type?.dimension as usize * size_of::<f32>();
            let count = match Kind::try_from(i32::from(*kind)).ok()? {
                Kind::Absent => &mut absent,
                Kind::Ints | Kind::Decimals => &mut ints,
                Kind::Floats => &mut floats,
                Kind::Bools => &mut bools,
                Kind::Vectors => {
                    let buffer = self.vectors.get::<usize>(vectors)?;
                    if buffer.len() != vector_bytes {
                        return None;
                    }
                    &mut vectors
                }
                Kind::Other => &mut others,
            };
            ranks.push(*count);
            *count += 1;
        }

        let features = columns.len();
        let describes_all_features = self.kinds.len() == features && self.scales.len() == features;
        let has_all_values = self.ints.len() == size_of::<i64>() * ints * entities
            && self.floats.len() == size_of::<f64>() * floats * entities
            && self.bools.len() == bools * entities
            && self.others.len() == others;
        let has_all_states = self.states.len() == 1 || self.states.len() == features * entities;
        (describes_all_features && has_all_values && has_all_states).then_some(ranks)
    }
}
