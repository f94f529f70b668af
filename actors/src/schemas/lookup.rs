//! The state machine that resolves one schema id for one source.
//!
//! The usual steps are:
//!
//! 1. Read the stored answer for the id.
//! 2. If there is none, ask the registry, store its answer unless another node was faster, and read again.
//! 3. Note in the store that the source uses the id.
//!
//! Every failure leads back to the first step, because another node may have stored an answer meanwhile.
//!
//! "Not found" (a `KnownSchema` without a `document`) is stored permanently too, so that answer must not come from an
//! empty or wrong registry. The registry is therefore tested with a *witness*: a schema that the source has used
//! before. If id 9 is not found and the source last used id 8, the registry must return the stored schema for 8, and
//! then deny 9 a second time.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::cmp::Reverse;
use std::sync::Arc;

use featuregrid_protocol::limits::{SCHEMA_PATIENCE, SCHEMA_RETRY_AFTER};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::schema::{KnownSchema, ParsedSchema, SchemaId};
use featuregrid_protocol::time::Timestamp;

use super::{LookupDelay, LookupRequest, NeededSchema, RegistryAnswer, SchemaPlace, StoredSchema};
use crate::ports::{
    GetOutcome, ListOutcome, ListedObject, MonotonicTime, ObjectKey, ObjectPrefix, PutCondition, PutOutcome,
    RequestIdAllocator, StoreReply, StoreRequest,
};

#[derive(Debug)]
pub struct SchemaLookup {
    needed: NeededSchema,
    /// Which object is read or written: `First` is shared by all topics, and `Own` is this topic's, which is used if
    /// the first belongs to another topic.
    place: SchemaPlace,
    step: LookupStep,
    /// When the request of the step is sent; `None` while it is in flight.
    due: Option<MonotonicTime>,
    result: Option<Arc<ParsedSchema>>,
    /// The reason for the latest retry.
    delay: Option<LookupDelay>,
    was_absent: bool,
}

#[derive(Debug)]
enum LookupStep {
    /// Reads the stored answer for the id.
    Read,
    /// Asks the registry for the id.
    Ask,
    /// Lists the schemas that the source has used. The latest becomes the witness.
    FindWitness,
    /// Reads the stored schema of the witness.
    ReadWitness(SchemaId, SchemaPlace),
    /// Asks the registry for the witness, expecting this stored schema.
    AskWitness(SchemaId, KnownSchema),
    /// Asks for the id again, because the first "not found" may have come from another registry than the witness did.
    AskAgain,
    /// Stores this encoded answer, unless one exists.
    Write(Arc<[u8]>),
    /// Records that the source uses the id, which makes it a future witness.
    NoteUse,
    Finished,
}

impl SchemaLookup {
    #[must_use]
    pub fn new(needed: NeededSchema) -> Self {
        let step = if enabled(Mutation::RegistryBeforeStore) { LookupStep::Ask } else { LookupStep::Read };
        Self {
            needed,
            place: SchemaPlace::First,
            step,
            due: Some(MonotonicTime::MIN),
            result: None,
            delay: None,
            was_absent: false,
        }
    }

    #[must_use]
    pub fn needed(&self) -> &NeededSchema {
        &self.needed
    }

    /// The stored meaning of the id. It is available before the lookup has finished.
    #[must_use]
    pub fn result(&self) -> Option<&Arc<ParsedSchema>> {
        self.result.as_ref()
    }

    #[must_use]
    pub fn is_finished(&self) -> bool {
        matches!(self.step, LookupStep::Finished)
    }

    #[must_use]
    pub fn delay(&self) -> Option<&LookupDelay> {
        self.delay.as_ref()
    }

    /// Whether the store lacked the id. A schema is stored before it is used, so in that case no node had processed a
    /// record with this id when the lookup began.
    #[must_use]
    pub fn was_absent(&self) -> bool {
        self.was_absent
    }

    /// The next request, if one is due. There is no further one until it is answered.
    pub fn poll(&mut self, now: MonotonicTime, requests: &mut RequestIdAllocator) -> Option<LookupRequest> {
        // Clearing `due` marks the request as in flight.
        self.due.take_if(|due| *due <= now)?;

        let NeededSchema { source, id: schema, .. } = self.needed;
        let id = requests.next_id();
        let topic = &self.needed.subject.topic;
        let get = |schema, place: SchemaPlace| StoreRequest::Get { id, key: place.key(schema, topic), bytes: None };
        let create = |key, body| StoreRequest::Put { id, key, body, condition: PutCondition::Absent };

        Some(LookupRequest::Store(match &self.step {
            LookupStep::Ask | LookupStep::AskAgain => return Some(LookupRequest::Registry(schema)),
            LookupStep::AskWitness(witness, _) => return Some(LookupRequest::Registry(*witness)),
            LookupStep::Read => get(schema, self.place),
            LookupStep::FindWitness => StoreRequest::List { id, prefix: ObjectPrefix::SchemaUses(source) },
            LookupStep::ReadWitness(witness, place) => get(*witness, *place),
            LookupStep::Write(body) => create(self.place.key(schema, topic), Arc::clone(body)),
            LookupStep::NoteUse => create(ObjectKey::SchemaUse(source, schema), Arc::default()),
            LookupStep::Finished => return None,
        }))
    }

    pub fn on_store(&mut self, now: MonotonicTime, reply: &StoreReply) {
        let next = match (&self.step, reply) {
            (LookupStep::Read, StoreReply::Get { outcome: GetOutcome::Found(object), .. }) => {
                self.after_read(&object.bytes)
            }
            (LookupStep::Read, StoreReply::Get { outcome: GetOutcome::Absent, .. }) => {
                self.was_absent = true;
                Ok(LookupStep::Ask)
            }
            (LookupStep::FindWitness, StoreReply::List { outcome: ListOutcome::Objects(uses), .. }) => latest(uses)
                .map(|id| LookupStep::ReadWitness(id, SchemaPlace::First))
                .ok_or(LookupDelay::UnprovenRegistry),
            (LookupStep::ReadWitness(id, place), StoreReply::Get { outcome: GetOutcome::Found(object), .. }) => {
                self.after_witness_read(*id, *place, &object.bytes)
            }
            // Whichever write came first, the result is what the store has.
            (LookupStep::Write(_), StoreReply::Put { outcome: PutOutcome::Done(_) | PutOutcome::Lost, .. }) => {
                Ok(LookupStep::Read)
            }
            (LookupStep::NoteUse, StoreReply::Put { outcome: PutOutcome::Done(_) | PutOutcome::Lost, .. }) => {
                Ok(LookupStep::Finished)
            }
            _ => Err(LookupDelay::Store),
        };
        self.advance(now, next);
    }

    pub fn on_registry(&mut self, now: MonotonicTime, wall: Timestamp, answer: RegistryAnswer) {
        let next = match (&self.step, answer) {
            (_, Err(_)) if enabled(Mutation::OutageIsUndecodable) => self.resolve(&KnownSchema { document: None }),
            (_, Err(why)) => Err(LookupDelay::Registry(why)),
            (LookupStep::AskWitness(_, witness), Ok(answer)) => {
                witness.is_equivalent(&answer).then_some(LookupStep::AskAgain).ok_or(LookupDelay::UnprovenRegistry)
            }
            (LookupStep::Ask, Ok(KnownSchema { document: None })) => self.after_not_found(wall),
            (_, Ok(answer)) => {
                if enabled(Mutation::RegistryBeforeStore) {
                    self.result = answer.parse().ok().map(Arc::new);
                }
                self.write(answer)
            }
        };
        self.advance(now, next);
    }

    /// Adopts the stored answer, or reads the next place if the object belongs to another topic.
    fn after_read(&mut self, bytes: &[u8]) -> Result<LookupStep, LookupDelay> {
        if let Some(known) = self.stored(bytes)? {
            return self.resolve(&known);
        }
        self.place = next_place(self.place)?;
        Ok(LookupStep::Read)
    }

    fn after_witness_read(&self, id: SchemaId, place: SchemaPlace, bytes: &[u8]) -> Result<LookupStep, LookupDelay> {
        Ok(match self.stored(bytes)? {
            Some(known) => LookupStep::AskWitness(id, known),
            None => LookupStep::ReadWitness(id, next_place(place)?),
        })
    }

    /// Retries if the record is recent or has no log timestamp, and otherwise starts to check the registry.
    fn after_not_found(&self, wall: Timestamp) -> Result<LookupStep, LookupDelay> {
        // A replica of the registry may lag behind the producer. The upper bound is needed because a logged record that
        // lacks a timestamp is given the maximum one, and must not count as recent forever.
        let recent = wall - SCHEMA_PATIENCE..=wall + SCHEMA_PATIENCE;
        if self.needed.logged_at.is_none_or(|at| recent.contains(&at)) {
            return Err(LookupDelay::NotFound);
        }
        Ok(if enabled(Mutation::AnyRegistryIsTrusted) { LookupStep::AskAgain } else { LookupStep::FindWitness })
    }

    /// Decodes a stored schema. Returns `None` if the object belongs to another topic.
    fn stored(&self, bytes: &[u8]) -> Result<Option<KnownSchema>, LookupDelay> {
        let stored = StoredSchema::decode(bytes).map_err(|error| LookupDelay::Damaged(error.to_string()))?;
        Ok(stored.for_topic(&self.needed.subject.topic))
    }

    /// A schema that does not parse is not stored: a release with a better parser would decode its records differently.
    fn write(&self, answer: KnownSchema) -> Result<LookupStep, LookupDelay> {
        let level = answer.parse().map_err(LookupDelay::Unusable)?.needed_level();
        self.needed.level.require(level, "an import of the schema").map_err(LookupDelay::Level)?;
        let body = StoredSchema::encode(&self.needed, answer);
        Ok(LookupStep::Write(body.map_err(|_| LookupDelay::Unusable("it is larger than 4 MiB".to_owned()))?.into()))
    }

    fn resolve(&mut self, known: &KnownSchema) -> Result<LookupStep, LookupDelay> {
        let parsed = known.parse().map_err(LookupDelay::Damaged)?;
        self.result.get_or_insert(Arc::new(parsed));
        Ok(if known.document.is_some() { LookupStep::NoteUse } else { LookupStep::Finished })
    }

    fn advance(&mut self, now: MonotonicTime, next: Result<LookupStep, LookupDelay>) {
        match next {
            Ok(step) => {
                self.due = Some(now);
                self.step = step;
            }
            Err(delay) => {
                self.due = Some(now + SCHEMA_RETRY_AFTER);
                self.delay = Some(delay);
                self.step = LookupStep::Read;
            }
        }
    }
}

fn next_place(place: SchemaPlace) -> Result<SchemaPlace, LookupDelay> {
    match place {
        SchemaPlace::First => Ok(SchemaPlace::Own),
        SchemaPlace::Own => Err(LookupDelay::Damaged("it belongs to another topic".to_owned())),
    }
}

/// The schema that the source began to use last. Stores report ages in seconds; among equals, the higher id is later.
fn latest(uses: &[ListedObject]) -> Option<SchemaId> {
    let by_recency = uses.iter().filter_map(|listed| match listed.key {
        ObjectKey::SchemaUse(_, id) => Some((Reverse(listed.age), id)),
        _ => None,
    });
    by_recency.max().map(|(_, id)| id)
}
