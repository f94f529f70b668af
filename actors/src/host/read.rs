//! Answers a batch of *items*, each of which pairs an entity with a *selection*: a view and some of its features.
//!
//! The values (*readings*) of all items go into one table, and each item's outcome has its row or why there is none.

use std::sync::Arc;

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::READ_STEPS_MAX;
use featuregrid_protocol::position::{OffsetVector, offsets};

use super::message::{EntityLookup, ShardRead, ShardReadItem, ShardReadOutcome, ShardReadReply};
use super::meter::AnswerCharge;
use crate::shard::{AnswerTable, HashedKey, ResultSelection, Shard};
use crate::view_cpu::{ViewSampler, ViewWork};

/// Caches the offsets of a *frontier*, the log positions that several ranges share, during one read.
struct CachedFrontier {
    id: usize,
    offsets: Arc<OffsetVector>,
    /// Whether `offsets` are at least those that the read requires.
    is_caught_up: bool,
}

impl CachedFrontier {
    /// Returns the frontier of a key, and replaces `cache` if that holds another one. `None` if the shard lacks the
    /// key's range.
    #[inline]
    fn of<'c>(cache: &'c mut Option<Self>, shard: &Shard, hash: KeyHash, required: &OffsetVector) -> Option<&'c Self> {
        let id = shard.frontier_of(hash)?;
        if cache.as_ref().is_none_or(|cached| cached.id != id) {
            let reached = offsets(shard.positions(shard.range_of(hash)?)?);
            let is_caught_up = reached.covers(required);
            *cache = Some(Self { id, offsets: Arc::new(reached), is_caught_up });
        }
        cache.as_ref()
    }
}

/// The pages of the items must be in memory.
pub(super) fn answer_items(shard: &mut Shard, read: &ShardRead, sampler: &mut ViewSampler) -> ShardReadReply {
    let readings = read.items.iter().map(|item| read.selections[item.selection].results.len()).sum();
    let mut answers = AnswerTable::with_capacity(read.items.len(), readings);
    let mut outcomes = Vec::with_capacity(read.items.len());
    // The memory that is reserved for the answers. `follow` and `raise_to` reserve more, or return `false`.
    let mut charge = AnswerCharge::new(read.meter.clone());
    // Set when the batch exceeds a limit, and then replaces the outcomes of all items.
    let mut refusal = None;
    // The shard counts expression steps cumulatively, so the limit is relative to the current count.
    let steps_max = shard.reader().derivation_steps() + READ_STEPS_MAX;
    let mut last_read = None;

    // Callers sort by range, so consecutive items usually have the same frontier.
    let mut cached_frontier: Option<CachedFrontier> = None;
    // Returns `None` if the shard lacks the item's range or view.
    let mut answer = |shard: &mut Shard, ShardReadItem { entity, selection, hash }| {
        if refusal.is_some() {
            return refusal;
        }
        let frontier = CachedFrontier::of(&mut cached_frontier, shard, hash, &read.at_least)?;
        if !frontier.is_caught_up {
            return Some(ShardReadOutcome::Behind);
        }

        let ResultSelection { view, results } = &read.selections[selection];
        let EntityLookup { key, as_of } = &read.entities[entity];
        let request_values = read.sent.get(selection).map(|columns| columns.row(entity)).unwrap_or_default();
        let first_reading = answers.next_reading();
        // Consecutive items often read the same entity, as when one user is scored against many candidates. The
        // shard can then reuse the windows that it has just evaluated.
        let current = Some((hash, selection, *as_of, key));
        let previous = last_read.take();
        if previous == current {
            shard.reader().repeat_read();
        }
        let sample = sampler.begin();
        let context =
            shard.reader().read_into(*view, results, HashedKey { hash, key }, *as_of, request_values, &mut answers)?;
        last_read = current;
        if let Some(sample) = sample {
            sample.end(shard.plan(), *view, ViewWork::Read);
        }

        if shard.reader().derivation_steps() > steps_max {
            refusal = Some(ShardReadOutcome::TooManySteps);
        } else if !charge.follow(answers.bytes()) {
            refusal = Some(ShardReadOutcome::NoMemory);
        }
        Some(ShardReadOutcome::Answered(answers.end_row(first_reading, context, &frontier.offsets)))
    };

    // `key_of` lets the shard prefetch the pages of the next items.
    let key_of = |item: &ShardReadItem| (read.selections[item.selection].view, item.hash);
    shard.for_each_read(&read.items, key_of, |shard, item| {
        outcomes.push(answer(shard, *item).unwrap_or(ShardReadOutcome::NotLocal));
    });
    // `follow` reserves memory only in large steps, so reserve the exact size now.
    if refusal.is_none() {
        let fits = charge.raise_to(answers.bytes());
        refusal = (!fits).then_some(ShardReadOutcome::NoMemory);
    }
    if let Some(refusal) = refusal {
        outcomes.fill(refusal);
    }
    ShardReadReply { outcomes, answers, charge }
}
