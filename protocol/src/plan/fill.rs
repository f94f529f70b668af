//! Plans fills: which lookups of past events a backfill computes before it reads a derived source (PROTOCOLS L R11).
//!
//! A derived source adds looked-up values, its inputs, to the events of a parent source. A value that could not be
//! looked up exactly is marked, and a repair is an automatic backfill that recomputes the marked values.
//!
//! A looked-up value must be computed if it is new in the definitions, or if it is outdated because the backfill
//! changes the view that it was read from. Changes propagate to lookups whose keys use an outdated value, and to
//! derived sources that look up the views of a changed source.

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
    /// The part of `recomputed` whose looked-up views the backfill changes, so that the served views return other
    /// values.
    pub outdated: BTreeMap<LookupId, Range<Timestamp>>,
    /// The event times that an import changes in the parent source.
    pub imported: Option<Range<Timestamp>>,
}

impl FillPlan {
    /// Plans the fills of the backfill that leads from `served` to `target`.
    #[must_use]
    pub fn all(served: &Plan, target: &Plan, request: &BackfillRequest) -> BTreeMap<SourceId, Self> {
        let mut change = PastChange { served, target, request, times: imported_times(served, request) };
        let mut fills = BTreeMap::new();
        for source in target.derivations().derived_sources() {
            let Some(fill) = target.sources.derived(source).map(|derived| change.fill(source, derived)) else {
                continue;
            };
            if let Some(times) = fill.times() {
                change.times.insert(source, times);
            }

            let is_read = target.views.iter().any(|view| view.source == source && view.is_backfilled_at(target.index));
            let is_repaired = request.fill.repair.contains(&target.sources[source].name);
            if is_read || is_repaired || fill.times().is_some() {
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
    times: BTreeMap<SourceId, Range<Timestamp>>,
}

impl PastChange<'_> {
    fn fill(&self, source: SourceId, derived: &DerivedPlan) -> FillPlan {
        // No earlier value is reused if the request asks to recompute all (`refill`), or if the source is not served
        // (`is_pending`).
        let is_refilled = self.request.fill.refill.contains(&self.target.sources[source].name);
        let before = self.served.source(source).filter(|served| !served.past.is_pending && !is_refilled);
        let before = before.and_then(|source| source.derived());

        let mut fill = FillPlan { imported: self.times.get(&derived.parent).cloned(), ..FillPlan::default() };
        for input in &derived.inputs {
            // `needs` lists the earlier inputs that this lookup depends on.
            let of_key =
                derived.needs(input.lookup).into_iter().filter_map(|at| fill.outdated.get(&derived.inputs[at].id));
            let outdated = hull(of_key.cloned().chain(self.outdated(derived, input)));
            let is_known = before.is_some_and(|before| before.has_input(input.id));
            let recomputed = if is_known { outdated.clone() } else { Some(ALL_TIME) };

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
    fn outdated(&self, derived: &DerivedPlan, input: &LookupInput) -> Option<Range<Timestamp>> {
        let (view, result) = self.target.derivations().result_of_input(derived, input)?;
        let mut features = view.features_behind(result);
        if self.request.import.is_some() {
            // A changed event affects lookups until it has left all windows (`whole_after`). Lookups up to `wait`
            // before it are affected too, because a miss is repeated that much later.
            let changed = self.times.get(&view.source)?;
            let end = features.map(|feature| feature.whole_after(changed.end)).max()?;
            return Some(changed.start - derived.lookups[input.lookup].wait..end);
        }

        // A feature is rebuilt if its column of aggregates begins with this backfill.
        let is_rebuilt =
            features.any(|feature| view.ladders[feature.ladder].columns[feature.column].since == self.target.index);
        // A repair changes only values that were flagged. Lookups of such values are marked, and so recomputed anyway.
        (is_rebuilt && self.request.fill.repair.is_empty()).then_some(ALL_TIME)
    }
}

/// The event times that the requested import changes, including those of an earlier import that it replaces.
fn imported_times(served: &Plan, request: &BackfillRequest) -> BTreeMap<SourceId, Range<Timestamp>> {
    let times = request.import.iter().map(|import| {
        let earlier = served.source(import.source).and_then(|source| source.past.import.as_ref());
        // With the scope `All`, the earlier imports are dropped, so events change up to their end too.
        let dropped_until =
            earlier.filter(|_| import.scope == ImportScope::All).map_or(Timestamp::MIN, ImportedPast::until);
        (import.source, import.from(earlier)..import.until.max(dropped_until))
    });
    times.collect()
}

/// The smallest interval that contains all the given intervals; `None` if there are none.
fn hull(all: impl Iterator<Item = Range<Timestamp>>) -> Option<Range<Timestamp>> {
    all.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))
}
