//! Decodes a `GetFeaturesRequest` without an allocation for each name and entity.
//!
//! A request lists its keys either by entity (`entities`) or as one column for each join key (`keys`). Of an
//! `EncodedField`, `whole` is the complete field, which is a valid message by itself. `content` is its payload if the
//! field is length-delimited.

use std::ops::Range;

use prost::{DecodeError, Message as _};
use tonic::Status;

use super::fields::{EncodedField, fields};
use super::request_size::{self, ENTITIES, KEYS};
use super::v1;

/// The Protobuf field numbers of `views`, `service` and `features`.
const NAMES: [u32; 3] = [2, 3, 9];
/// The field number of `parts` in `EntityKey`.
const PARTS: u32 = 1;

#[derive(Debug, Default)]
pub struct BorrowedRequest<'a> {
    /// An encoded `GetFeaturesRequest` with only the fields that name features.
    pub names: Vec<u8>,
    pub entities: Vec<RequestedEntity>,
    /// The join key values of all entities, one entity after another.
    parts: Vec<&'a str>,
    /// All other fields.
    pub options: v1::GetFeaturesRequest,
}

#[derive(Debug)]
pub struct RequestedEntity {
    /// The entity's values in `BorrowedRequest::parts`.
    parts: Range<usize>,
    pub as_of_micros: Option<i64>,
}

impl<'a> BorrowedRequest<'a> {
    /// # Errors
    /// The message is malformed, or has too many parts.
    pub fn decode(message: &'a [u8]) -> Result<Self, Status> {
        let is_read = true;
        if let Some(why) = request_size::refusal(message, is_read) {
            return Err(Status::invalid_argument(why));
        }

        let mut request = Self { names: Vec::with_capacity(message.len()), ..Self::default() };
        for field in fields(message) {
            let field = field.map_err(super::malformed)?;
            request.add(field).map_err(super::malformed)?;
        }
        Ok(request)
    }

    /// Whether the encoded keys of a message take more than `bytes`. Does not decode them.
    #[must_use]
    pub fn keys_exceed(message: &[u8], bytes: usize) -> bool {
        if message.len() <= bytes {
            return false;
        }

        let mut key_bytes = 0;
        for field in fields(message).map_while(Result::ok).filter(|field| [ENTITIES, KEYS].contains(&field.tag)) {
            key_bytes += field.whole.len();
            if key_bytes > bytes {
                return true;
            }
        }
        false
    }

    fn add(&mut self, EncodedField { tag, whole, content }: EncodedField<'a>) -> Result<(), DecodeError> {
        match content {
            Some(entity) if tag == ENTITIES => self.add_entity(entity)?,
            Some(_) if NAMES.contains(&tag) => self.names.extend_from_slice(whole),
            _ => self.options.merge(whole)?,
        }
        Ok(())
    }

    fn add_entity(&mut self, entity: &'a [u8]) -> Result<(), DecodeError> {
        let first = self.parts.len();
        let mut rest = v1::EntityKey::default();
        for field in fields(entity) {
            let EncodedField { tag, whole, content } = field?;
            if tag == PARTS
                && let Some(bytes) = content
                && let Ok(part) = str::from_utf8(bytes)
            {
                self.parts.push(part);
            } else {
                // The generated decoder reads the other fields, and reports a part that is not UTF-8.
                rest.merge(whole)?;
            }
        }
        self.entities.push(RequestedEntity { parts: first..self.parts.len(), as_of_micros: rest.as_of_micros });
        Ok(())
    }

    /// The values of an entity's join keys.
    #[inline]
    #[must_use]
    pub fn parts(&self, entity: &RequestedEntity) -> &[&'a str] {
        &self.parts[entity.parts.clone()]
    }

    /// The number of entities, or of rows of `keys`.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.options.keys.first().map_or(self.entities.len(), |column| column.values.len())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn owned(message: &[u8]) -> Option<v1::GetFeaturesRequest> {
        let request = BorrowedRequest::decode(message).ok()?;
        let entity = |entity: &RequestedEntity| v1::EntityKey {
            parts: request.parts(entity).iter().map(ToString::to_string).collect(),
            as_of_micros: entity.as_of_micros,
        };
        let entities = request.entities.iter().map(entity).collect();
        let mut whole = v1::GetFeaturesRequest { entities, ..request.options };
        whole.merge(request.names.as_slice()).ok().map(|()| whole)
    }

    proptest! {
        #[test]
        fn it_agrees_with_the_generated_decoder_also_on_damaged_messages(
            entities in prop::collection::vec((prop::collection::vec(".{0,3}", 0..3), any::<Option<i64>>()), 0..4),
            views in prop::collection::vec("[a-z]{0,3}", 0..3), as_of_micros: Option<i64>,
            damage: Option<(prop::sample::Index, u8)>,
        ) {
            let entities = entities.into_iter().map(|(parts, as_of_micros)| v1::EntityKey { parts, as_of_micros }).collect();
            let features = views.clone();
            let request = v1::GetFeaturesRequest { entities, views, features, as_of_micros, packed: true, ..Default::default() };
            let mut message = request.encode_to_vec();
            if let Some((at, byte)) = damage {
                *at.get_mut(&mut message) = byte;
            }
            prop_assert_eq!(owned(&message), v1::GetFeaturesRequest::decode(message.as_slice()).ok());
        }
    }
}
