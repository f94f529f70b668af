//! Recognizes the dead letters of erased keys, and keeps them out of the store (`docs/internals/protocols.md`, section
//! X, rules R4 and R6).

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::RecordDecoder;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_base::error::ClassifiedError;
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::table_log::TableRecord;
use parking_lot::Mutex;

use super::{DeadLetter, DeadLetterError, DeadLetterStore};
use crate::state::plans::PlanRegistry;

/// Applies erasures to dead letters. Accepts them in any order, because its decoders never advance.
pub(crate) struct DeadLetterEraser {
    plan: Arc<Plan>,
    decoders: BTreeMap<PartitionId, RecordDecoder>,
    schemas: OfflineSchemas,
}

impl DeadLetterEraser {
    /// Creates an eraser for the erasures of `plan`.
    pub(crate) fn new(plan: &Plan, history: &ActivationHistory, objects: &Arc<dyn ObjectStore>) -> Self {
        let schemas = OfflineSchemas::new(Some(Arc::clone(objects)), None);
        Self { plan: Arc::new(history.with_earlier_formats(plan)), decoders: BTreeMap::new(), schemas }
    }

    /// Creates an eraser for all erasures so far.
    pub(crate) fn latest(plans: &PlanRegistry, objects: &Arc<dyn ObjectStore>) -> Self {
        let history = plans.history();
        Self::new(&history.latest().plan, &history, objects)
    }

    pub(crate) fn is_latest(&self, plans: &PlanRegistry) -> bool {
        self.plan.erasures.last_index() == plans.latest().erasures.last_index()
    }

    /// Returns what remains of the record after erasure, or `None` if it is unaffected.
    /// See [`featuregrid_actors::decode::ErasureMatcher::replacement`].
    pub(crate) fn remains(&mut self, dead_letter: &DeadLetter) -> Result<Option<TableRecord>, DeadLetterError> {
        if !may_be_erased(&self.plan, dead_letter) {
            return Ok(None);
        }

        let partition = dead_letter.partition;
        let create = || RecordDecoder::without_views(Arc::clone(&self.plan), partition, PartitionPosition::start(0));
        let decoder = self.decoders.entry(partition).or_insert_with(create);
        let record = dead_letter.as_record();
        if decoder.has_erasures() {
            let loaded = decoder.schemas().load(&record, |needed| self.schemas.get(needed));
            loaded.map_err(|error| DeadLetterError::Schema(ClassifiedError::of(&error)))?;
        }
        Ok(decoder.erasure_matcher().replacement(&record))
    }

    /// Whether the dead letter has data of an erased key, even in a before image that cannot be removed.
    pub(crate) fn has_erased_data(&mut self, dead_letter: &DeadLetter) -> Result<bool, DeadLetterError> {
        if self.remains(dead_letter)?.is_some() {
            return Ok(true);
        }
        let decoder = self.decoders.get_mut(&dead_letter.partition);
        Ok(decoder.is_some_and(|decoder| decoder.erasure_matcher().has_erased_image(&dead_letter.as_record())))
    }

    /// Returns the dead letter without erased data, or `None` if it is erased entirely, in which case no payload
    /// remains. A change-data-capture record whose new row belongs to another key stays, and loses only the old row.
    pub(crate) fn filter(&mut self, dead_letter: DeadLetter) -> Result<Option<DeadLetter>, DeadLetterError> {
        Ok(match self.remains(&dead_letter)? {
            None => Some(dead_letter),
            Some(TableRecord { payload: None, .. }) => None,
            Some(TableRecord { key, payload, headers }) => Some(DeadLetter { key, payload, headers, ..dead_letter }),
        })
    }
}

fn may_be_erased(plan: &Plan, &DeadLetter { partition, offset, timestamp, .. }: &DeadLetter) -> bool {
    plan.erasure_rules().may_erase(partition, offset, timestamp)
}

/// A store wrapper that drops erased dead letters before they are written. Log readers cannot do this, because they
/// decode each record under the plan of its offset, which lacks later erasures.
pub(crate) struct ErasingLetters {
    inner: Arc<dyn DeadLetterStore>,
    plans: Arc<PlanRegistry>,
    objects: Arc<dyn ObjectStore>,
    writing: Mutex<()>,
}

impl ErasingLetters {
    pub(crate) fn new(
        inner: Arc<dyn DeadLetterStore>,
        plans: Arc<PlanRegistry>,
        objects: Arc<dyn ObjectStore>,
    ) -> Self {
        Self { inner, plans, objects, writing: Mutex::default() }
    }

    /// Waits for the write that is under way. Every later one respects the erasures that the node has now.
    pub(crate) fn await_write(&self) {
        drop(self.writing.lock());
    }
}

impl DeadLetterStore for ErasingLetters {
    fn write(&self, dead_letters: &[DeadLetter]) -> Result<usize, DeadLetterError> {
        let _writing = self.writing.lock();
        let plan = self.plans.latest();
        if !dead_letters.iter().any(|dead_letter| may_be_erased(&plan, dead_letter)) {
            return self.inner.write(dead_letters);
        }

        let mut eraser = DeadLetterEraser::latest(&self.plans, &self.objects);
        let remaining = dead_letters.iter().filter_map(|dead_letter| eraser.filter(dead_letter.clone()).transpose());
        self.inner.write(&remaining.collect::<Result<Vec<_>, _>>()?)
    }

    fn for_each(&self, take: &mut dyn FnMut(DeadLetter) -> bool) -> Result<(), DeadLetterError> {
        self.inner.for_each(take)
    }
}
