//! Decides whether a derived source needs a repair, and when the repair may begin (PROTOCOLS L R11).
//!
//! A *repair* is an automatic backfill that recomputes looked-up values which are *marked* as approximate. The first
//! stage of any backfill, the *fill*, replaces all marked values from before the backfill's control entry. So a view
//! contains a marked value only if the derived log has one after the entry at which the view's state was built. Nothing
//! else about repairs needs to be stored.
//!
//! A *control entry* is a numbered change of the definitions. The *derived log* stores the looked-up values in files
//! called segments, and the *cursor* in a segment's head records the offset after the last marked value. A value is
//! *unfilled* if its view was not ready to be read. `Mutation` branches are deliberate bugs that only tests enable.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::derived::DerivedCursor;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{LookupInput, ViewPlan};
use featuregrid_protocol::table_log::SegmentHead;
use featuregrid_protocol::time::Span;

use crate::ownership::control::ActivationHistory;
use crate::ports::MonotonicTime;

/// The longest pause between repairs. Pauses grow because each repair rereads the past of its views.
const PAUSE_MAX: Span = Span::seconds(6 * 3600);
/// The pause between two attempts to complete a change, if other repairs are off.
const RETRY_PAUSE: Span = Span::seconds(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueRepair {
    /// The views that may contain marked values. Training sets need the repair even if this is empty.
    pub views: BTreeSet<String>,
    /// The control entry of the last fill, if events arrived while its backfill was changing what they look up. The
    /// repair then completes that change.
    pub completes: Option<ControlIndex>,
}

impl DueRepair {
    /// The repair that `source` needs, if any. `heads` holds the head of the last segment of each partition.
    #[must_use]
    pub fn of(
        history: &ActivationHistory,
        source: SourceId,
        heads: &BTreeMap<PartitionId, SegmentHead>,
    ) -> Option<Self> {
        let plan = &history.latest().plan;
        // A pending source is not part of the served definitions.
        let source_plan = plan.source(source).filter(|source| !source.past.is_pending)?;
        let derived = source_plan.derived()?;
        let cursors: Vec<_> = heads
            .iter()
            .map(|(partition, head)| (plan.sources.root_partition(*partition), cursor_under(history, *partition, head)))
            .collect();

        // Whether any partition has a relevant record from control entry `entry` on. `end` returns the offset after the
        // last relevant record, or 0 if there is none.
        let reaches = |entry: ControlIndex, end: &dyn Fn(&DerivedCursor) -> Offset| {
            let last = |(partition, cursor): &(_, _)| Some(history.index_at(*partition, end(cursor).checked_sub(1)?));
            cursors.iter().filter_map(last).any(|index| index >= entry)
        };
        let is_marked = |input: &LookupInput, entry| {
            reaches(entry, &|cursor| cursor.marked_until.get(&input.id).copied().unwrap_or(0))
        };
        let has_marks = |view: &&ViewPlan| {
            // The entry at which the oldest part of the view's state was built.
            let since = view.ladders.iter().map(|ladder| ladder.columns[0].since).min().unwrap_or_default();
            view.source == source && derived.inputs_of_view(view).any(|input| is_marked(input, since))
        };

        let views: BTreeSet<String> = plan.views.iter().filter(has_marks).map(|view| view.name.clone()).collect();
        let fill = source_plan.past.derived.fill.unwrap_or_default();
        let is_due = !views.is_empty() || derived.inputs.iter().any(|input| is_marked(input, fill));
        is_due.then(|| Self { views, completes: reaches(fill, &|cursor| cursor.unfilled_until).then_some(fill) })
    }
}

/// The cursor in a segment's head, adjusted to the current definitions. A node that has died may have copied records
/// past a definition change that it never saw, so all their values are treated as unfilled (trace L12).
pub(super) fn cursor_under(history: &ActivationHistory, partition: PartitionId, head: &SegmentHead) -> DerivedCursor {
    let Some(mut cursor) = head.derived().cloned() else { return DerivedCursor::default() };
    let plan = &history.latest().plan;
    let inputs = plan
        .derivations()
        .declaring(partition.source())
        .filter_map(|definitions| definitions.sources.derived(partition.source()))
        .flat_map(|derived| &derived.inputs);
    let ids: BTreeSet<_> = inputs.map(|input| input.id).collect();
    cursor.marked_until.retain(|id, _| ids.contains(id));

    let in_force = history.index_at(plan.sources.root_partition(partition), head.end.saturating_sub(1));
    if in_force > cursor.index && !enabled(Mutation::L12TrustsOldSegment) {
        cursor.marked_until = ids.into_iter().map(|id| (id, head.end)).collect();
        cursor.unfilled_until = head.end;
    }
    cursor
}

/// Spaces the repairs of one source.
#[derive(Clone, Debug)]
pub struct RepairSchedule {
    /// The initial pause between repairs. `None` allows only the repairs that complete a change.
    first_pause: Option<Span>,
    last: Option<LastRepair>,
}

#[derive(Clone, Copy, Debug)]
struct LastRepair {
    ended: MonotonicTime,
    pause: Span,
    completes: Option<ControlIndex>,
}

impl RepairSchedule {
    #[must_use]
    pub fn new(first_pause: Option<Span>) -> Self {
        Self { first_pause, last: None }
    }

    #[must_use]
    pub fn allows(&self, now: MonotonicTime, due: &DueRepair) -> bool {
        let has_paused = self.last.is_none_or(|last| now - last.ended >= last.pause);
        match due.completes {
            // The first attempt to complete a change does not wait for the pause.
            Some(_) => has_paused || self.last.is_some_and(|last| last.completes != due.completes),
            None => has_paused && self.first_pause.is_some(),
        }
    }

    /// Records an attempt, whatever its outcome. The pause doubles if this repair began within twice the last pause and
    /// completes no change. Otherwise the pause is reset.
    pub fn note(&mut self, began: MonotonicTime, ended: MonotonicTime, due: &DueRepair) {
        let doubled = self.last.map(|last| (began - last.ended, last.pause + last.pause));
        let pause = match doubled {
            Some((idle_time, doubled)) if idle_time < doubled && due.completes.is_none() => doubled.min(PAUSE_MAX),
            _ => self.first_pause.unwrap_or(RETRY_PAUSE),
        };
        self.last = Some(LastRepair { ended, pause, completes: due.completes });
    }
}
