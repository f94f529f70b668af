//! Lists and replays the *dead letters* of a sink: the records that it could not deliver, which are stored in batches
//! as objects. A *slot* describes one value of a sink's records.

use std::time::Duration;

use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_actors::sinks::encode::json;
use featuregrid_actors::sinks::{SinkEvaluator, TriggerOutcome, is_erased_dead_letter};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::{clock, entropy};
use featuregrid_object_store::read;
use featuregrid_object_store::record::get_or_create;
use featuregrid_object_store::write::try_delete;
use featuregrid_protocol::codec;
use featuregrid_protocol::sinks::{DeadLetterContent, SinkDeadLetter, SinkDeadLetters, SinkRecord};
use featuregrid_protocol::wire::v1;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use tokio::sync::oneshot;

use super::NodeSinks;

/// The number of dead-letter objects processed concurrently. Each has up to 2 MiB.
const OBJECTS_AT_A_TIME: usize = 4;
/// How long a replay waits for delivery, in addition to the `retry_for` of a model.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(300);

impl NodeSinks {
    /// Streams the matching dead letters, one object at a time. This also works for a sink that was removed.
    pub async fn dead_letters(
        &self,
        filter: &v1::SinkDeadLetterFilter,
    ) -> Result<impl Stream<Item = Result<Vec<v1::UndeliveredRecord>, ClassifiedError>>, ClassifiedError> {
        let matching = move |key| async move {
            let all = self.load(&key).await?.into_iter().map(|dead| self.describe(&filter.sink, &dead));
            Ok(all.filter(|dead| matches(filter, dead)).collect())
        };
        Ok(stream::iter(self.objects_of(&filter.sink).await?).map(matching).buffered(OBJECTS_AT_A_TIME))
    }

    pub async fn replay(
        &self,
        evaluator: &SinkEvaluator,
        filter: &v1::SinkDeadLetterFilter,
    ) -> Result<v1::ReplaySinkDeadLettersResponse, ClassifiedError> {
        let objects = stream::iter(self.objects_of(&filter.sink).await?);
        let counts: Vec<_> = objects
            .map(|key| self.replay_object(evaluator, filter, key))
            .buffered(OBJECTS_AT_A_TIME)
            .try_collect()
            .await?;
        let matched = counts.iter().map(|(matched, _)| matched).sum();
        let replayed = counts.iter().map(|(_, replayed)| replayed).sum();
        Ok(v1::ReplaySinkDeadLettersResponse { matched, replayed })
    }

    /// Replays the matching dead letters of one object, and returns how many matched and how many were replayed. The
    /// object is deleted last, so an interruption repeats records and loses none.
    async fn replay_object(
        &self,
        evaluator: &SinkEvaluator,
        filter: &v1::SinkDeadLetterFilter,
        key: ObjectKey,
    ) -> Result<(u64, u64), ClassifiedError> {
        let sink = &evaluator.sink;
        let stored = self.load(&key).await?;
        let mut matched = 0;
        let mut records = Vec::new();
        let mut remaining = Vec::new();
        for dead in stored {
            let is_match = matches(filter, &self.describe(&sink.name, &dead));
            matched += u64::from(is_match);
            match self.with_current_slots(evaluator, &dead) {
                Some(record) if is_match => records.push(TriggerOutcome::Record(record)),
                _ => remaining.push(dead),
            }
        }
        let replayed = records.len() as u64;
        if replayed == 0 {
            return Ok((matched, 0));
        }

        self.submit_and_await_delivery(evaluator, records).await?;
        self.replace_object(&sink.name, &key, remaining).await?;
        Ok((matched, replayed))
    }

    async fn submit_and_await_delivery(
        &self,
        evaluator: &SinkEvaluator,
        records: Vec<TriggerOutcome>,
    ) -> Result<(), ClassifiedError> {
        let sink = &evaluator.sink;
        let (done, delivered) = oneshot::channel();
        {
            let mut engine = self.engine.lock();
            let is_accepted = engine.submit(clock::monotonic(), sink, records);
            if !is_accepted {
                return Err(ClassifiedError::unavailable(
                    "the sink's buffer is full; try again when the sink is running",
                ));
            }
            self.receipts.lock().insert(engine.request_receipt(&sink.name), done);
        }
        let timeout =
            REPLAY_TIMEOUT + sink.model.as_ref().map_or(Duration::ZERO, |model| model.retry_for.to_duration());
        if !matches!(tokio::time::timeout(timeout, delivered).await, Ok(Ok(_))) {
            return Err(ClassifiedError::unavailable(
                "the records were not delivered in time; see `featuregrid sinks`",
            ));
        }
        Ok(())
    }

    /// Moves the dead letters that were not replayed to a new object, and deletes the object at `key`.
    async fn replace_object(
        &self,
        sink: &str,
        key: &ObjectKey,
        remaining: Vec<SinkDeadLetter>,
    ) -> Result<(), ClassifiedError> {
        // An erasure may have taken effect during the delivery.
        let remaining = self.without_erased(key, remaining);
        if let ObjectKey::SinkDeadLetters(_, name) = key
            && !remaining.is_empty()
        {
            // A name begins with its creation time. The new name has the same time, and a random suffix.
            let new_name = format!("{}-{:016x}", name.split('-').next().unwrap_or_default(), entropy::number());
            let rest = ObjectKey::SinkDeadLetters(sink.to_owned(), new_name);
            get_or_create(&*self.context.services.objects, rest, &SinkDeadLetters(remaining)).await?;
        }
        if !try_delete(&*self.context.services.objects, key).await {
            return Err(ClassifiedError::unavailable(format!("{key} was replayed, but not deleted; delete it")));
        }
        Ok(())
    }

    /// Rearranges the values of a dead letter for the sink's current slots. Returns `None` if the dead letter has no
    /// values, or if the sink has gained a slot since.
    fn with_current_slots(&self, evaluator: &SinkEvaluator, dead: &SinkDeadLetter) -> Option<SinkRecord> {
        let DeadLetterContent::Record(record) = &dead.content else { return None };
        let history = self.context.services.plans.history();
        let old_slots = &history.plan(record.index)?.sink(&evaluator.sink.name)?.slots;
        let value = |slot| record.values.get(old_slots.iter().position(|old_slot| old_slot == slot)?).cloned();
        let values = evaluator.sink.slots.iter().map(value).collect::<Option<_>>()?;
        // `index` names the version of the definitions whose slots describe the values.
        let index = if *old_slots == evaluator.sink.slots { record.index } else { evaluator.plan.index };
        Some(SinkRecord { values, index, ..SinkRecord::clone(record) })
    }

    async fn objects_of(&self, sink: &str) -> Result<Vec<ObjectKey>, ClassifiedError> {
        let listed = read::list(&*self.context.services.objects, ObjectPrefix::dead_letters_of(sink)).await?;
        Ok(listed.into_iter().map(|listed| listed.key).collect())
    }

    async fn load(&self, key: &ObjectKey) -> Result<Vec<SinkDeadLetter>, ClassifiedError> {
        let Some(object) = read::get(&*self.context.services.objects, key, None).await? else { return Ok(Vec::new()) };
        let damaged = |error| ClassifiedError::damaged(error).context(key);
        Ok(self.without_erased(key, codec::decode::<SinkDeadLetters>(&object.bytes).map_err(damaged)?.0))
    }

    /// Removes erased dead letters, because an erasure takes effect before it has rewritten the object.
    fn without_erased(&self, key: &ObjectKey, mut all: Vec<SinkDeadLetter>) -> Vec<SinkDeadLetter> {
        let history = self.context.services.plans.history();
        if let ObjectKey::SinkDeadLetters(sink, _) = key {
            all.retain(|dead| !is_erased_dead_letter(&history.latest().plan, &history, sink, dead));
        }
        all
    }

    fn describe(&self, sink: &str, dead: &SinkDeadLetter) -> v1::UndeliveredRecord {
        let mut described = v1::UndeliveredRecord {
            reason: dead.reason.name().to_owned(),
            explanation: dead.explanation.clone(),
            ..Default::default()
        };
        let events = match &dead.content {
            DeadLetterContent::Events(partition, offsets) => Some((*partition, offsets.clone())),
            DeadLetterContent::Intervals(times) => {
                described.from_micros = Some(times.start.0);
                described.until_micros = Some(times.end.0);
                None
            }
            DeadLetterContent::Record(record) => {
                described.id = format!("{sink}/{}", record.id);
                if let Some(sink_plan) =
                    self.context.services.plans.history().plan(record.index).and_then(|plan| plan.sink(sink))
                {
                    described.record = json::to_string(sink_plan.columns(), &record.values);
                }
                record.event.map(|event| (event.partition, event.offset..event.offset + 1))
            }
        };

        let Some((partition, offsets)) = events else { return described };
        v1::UndeliveredRecord {
            partition: Some(partition.number()),
            offset: offsets.start,
            end_offset: offsets.end,
            ..described
        }
    }
}

fn matches(filter: &v1::SinkDeadLetterFilter, dead: &v1::UndeliveredRecord) -> bool {
    filter.reason.as_ref().is_none_or(|reason| *reason == dead.reason)
        && filter.partition.is_none_or(|partition| dead.partition == Some(partition))
        && filter.offset.is_none_or(|offset| (dead.offset..dead.end_offset).contains(&offset))
}
