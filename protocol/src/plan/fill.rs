//! Decides which lookups of past events a backfill must compute (docs/internals/protocols.md, section L, rule R11).
//!
//! A *derived source* adds looked-up values, its *inputs*, to the events of a parent source. For example, each payment
//! gets the country of its merchant. A *fill* computes such values for past events, before the backfill reads them. A
//! value needs a fill in three cases:
//!
//! - The value is new in the definitions.
//! - The value is *outdated*, because the backfill changes the view that it was read from.
//! - The value is *marked*, because its lookup was not exact. A *repair* is an automatic backfill for this case.
//!
//! An outdated value also outdates the lookups that use it as a key, and the lookups in views of its source.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{DerivedPlan, LookupInput, Plan};
use crate::backfill::BackfillRequest;
use crate::ids::{LookupId, SourceId};
use crate::import::{ImportScope, ImportedPast};
use crate::time::Timestamp;

const ALL_TIME: Range<Timestamp> = Timestamp::MIN..Timestamp::MAX;

/// The work of one fill. Every fill additionally computes the values that are absent or need a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FillPlan {
    /// For each value, the times of the events for which it is computed again.
    pub recomputed: BTreeMap<LookupId, Range<Timestamp>>,
    /// The part of `recomputed` that is outdated: the backfill changes the looked-up view, so the view that is
    /// currently served would return a different value.
    pub outdated: BTreeMap<LookupId, Range<Timestamp>>,
    /// The event times that an import changes in the parent source.
    pub imported: Option<Range<Timestamp>>,
}

impl FillPlan {
    /// Plans the fills of the backfill that leads from `served` to `target`.
    #[must_use]
    pub fn all(served: &Plan, target: &Plan, request: &BackfillRequest) -> BTreeMap<SourceId, Self> {
        let mut change = PastChange { served, target, request, changed_times: imported_times(served, request) };
        let mut fills = BTreeMap::new();
        for source in target.derivations().derived_sources() {
            let Some(derived) = target.sources.derived(source) else { continue };
            let fill = change.fill(source, derived);
            if let Some(times) = fill.times() {
                // The events of this source change too, which affects the derived sources that are visited later.
                change.changed_times.insert(source, times);
            }

            // Even a fill with nothing to recompute has work, because it supplies the absent and marked values.
            let has_backfilled_view =
                target.views.iter().any(|view| view.source == source && view.is_backfilled_at(target.index));
            let is_repaired = request.fill.repair.contains(&target.sources[source].name);
            if has_backfilled_view || is_repaired || fill.times().is_some() {
                fills.insert(source, fill);
            }
        }
        fills
    }

    /// The smallest interval that contains all recomputed and imported event times.
    #[must_use]
    pub fn times(&self) -> Option<Range<Timestamp>> {
        hull(self.recomputed.values().chain(&self.imported).cloned())
    }
}

/// Tracks how a backfill changes past events, while the derived sources are visited in dependency order.
struct PastChange<'a> {
    served: &'a Plan,
    target: &'a Plan,
    request: &'a BackfillRequest,
    /// The times of the events that change, for each source visited so far.
    changed_times: BTreeMap<SourceId, Range<Timestamp>>,
}

impl PastChange<'_> {
    /// The served definition of `source`, if its looked-up values can be reused.
    fn reusable_definition(&self, source: SourceId) -> Option<&DerivedPlan> {
        let recomputes_all = self.request.fill.refill.contains(&self.target.sources[source].name);
        let served = self.served.source(source)?;
        // A pending source is listed in the plan, but is not in service.
        if recomputes_all || served.past.is_pending { None } else { served.derived() }
    }

    fn fill(&self, source: SourceId, derived: &DerivedPlan) -> FillPlan {
        let reusable = self.reusable_definition(source);

        let mut fill = FillPlan { imported: self.changed_times.get(&derived.parent).cloned(), ..FillPlan::default() };
        for input in &derived.inputs {
            // A value is outdated wherever its view changes, or an earlier input that its lookup needs is outdated.
            let needed_ids = derived.needs(input.lookup).into_iter().map(|index| derived.inputs[index].id);
            let outdated_by_inputs = needed_ids.filter_map(|id| fill.outdated.get(&id).cloned());
            let outdated = hull(outdated_by_inputs.chain(self.outdated_by_view(derived, input)));

            let is_reusable = reusable.is_some_and(|definition| definition.has_input(input.id));
            let recomputed = if is_reusable { outdated.clone() } else { Some(ALL_TIME) };

            if let Some(times) = recomputed {
                fill.recomputed.insert(input.id, times);
            }
            if let Some(times) = outdated {
                fill.outdated.insert(input.id, times);
            }
        }
        fill
    }

    /// The times of the events whose lookup of `input` is affected by the backfill's changes to the looked-up view.
    ///
    /// An import affects a limited time. For example, if it changes the events of March, and the looked-up feature has
    /// a window of 7 days, the lookups from 1 March to about 7 April are outdated. Any other backfill either rebuilds
    /// the feature, which outdates all of its lookups, or leaves it alone.
    fn outdated_by_view(&self, derived: &DerivedPlan, input: &LookupInput) -> Option<Range<Timestamp>> {
        let (view, result) = self.target.derivations().result_of_input(derived, input)?;
        let mut features = view.features_behind(result);
        if self.request.import.is_some() {
            // A changed event affects lookups until it has left all windows (`whole_after`). Lookups up to `wait`
            // before it are affected too, because a miss is repeated that much later.
            let changed = self.changed_times.get(&view.source)?;
            let end = features.map(|feature| feature.whole_after(changed.end)).max()?;
            let start = changed.start - derived.lookups[input.lookup].wait;
            return Some(start..end);
        }

        // A feature is rebuilt if its column of aggregates begins with this backfill.
        let is_rebuilt =
            features.any(|feature| view.ladders[feature.ladder].columns[feature.column].since == self.target.index);
        // A repair rebuilds features too, but changes only the feature values that were flagged as not exact. A lookup
        // that has read such a value is marked, so every fill computes it anyway.
        let is_repair = !self.request.fill.repair.is_empty();
        if is_rebuilt && !is_repair { Some(ALL_TIME) } else { None }
    }
}

/// The event times that the requested import changes, including those of an earlier import that it replaces.
fn imported_times(served: &Plan, request: &BackfillRequest) -> BTreeMap<SourceId, Range<Timestamp>> {
    let Some(import) = &request.import else { return BTreeMap::new() };
    let earlier: Option<&ImportedPast> = served.source(import.source).and_then(|source| source.past.import.as_ref());

    let start = import.from(earlier);
    let end = match earlier {
        // With the scope `All`, the earlier imports are dropped, so events change up to their end too.
        Some(dropped) if import.scope == ImportScope::All => import.until.max(dropped.until()),
        _ => import.until,
    };
    BTreeMap::from([(import.source, start..end)])
}

/// The smallest interval that contains all the given intervals; `None` if there are none.
fn hull(all: impl Iterator<Item = Range<Timestamp>>) -> Option<Range<Timestamp>> {
    all.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))
}
