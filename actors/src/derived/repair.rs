//! Decides whether a derived source needs a repair (`docs/internals/protocols.md`, section L, rule R11).
//!
//! A derived source adds looked-up values to its events, and stores them in the *derived log*, a series of files called
//! segments. An approximate value is *marked*, for example as *unfilled* if its view was not ready to be read. The
//! *cursor* in a segment's head records the offset after the last marked value.
//!
//! A *repair* is an automatic backfill that recomputes marked values. Every backfill has a *control entry* (a numbered
//! change of the definitions), and begins with a *fill*, which replaces all marked values from before that entry. So a
//! view needs a repair only if a value was marked after the entry at which the view's state was built.
//!
//! For example, a view was built at entry 5. A value that was marked under entry 4 has been replaced by that fill. A
//! value that was marked under entry 5 or 6 has not, so the view needs a repair.
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::derived::DerivedCursor;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{LookupInput, ViewPlan};
use featuregrid_protocol::table_log::SegmentHead;

use crate::ownership::control::ActivationHistory;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueRepair {
    /// The views that may contain marked values. Training sets need the repair even if this is empty.
    pub views: BTreeSet<String>,
    /// Set if the repair *completes a change* of the definitions. Events that arrive while a backfill is changing what
    /// they look up get unfilled values, so the change is complete only after a repair. Holds the control entry of the
    /// last fill.
    pub completes: Option<ControlIndex>,
    /// Whether a user has requested the last fill, or a backfill after it.
    pub follows_request: bool,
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

        let is_marked_since = |input: &LookupInput, entry| {
            cursors.iter().any(|(partition, cursor)| {
                let marked_until = cursor.marked_until.get(&input.id).copied().unwrap_or(0);
                reaches_entry(history, *partition, marked_until, entry)
            })
        };
        let has_marks = |view: &&ViewPlan| {
            // The entry at which the oldest part of the view's state was built.
            let since = view.ladders.iter().map(|ladder| ladder.columns[0].since).min().unwrap_or_default();
            view.source == source && derived.inputs_of_view(view).any(|input| is_marked_since(input, since))
        };

        let views: BTreeSet<String> = plan.views.iter().filter(has_marks).map(|view| view.name.clone()).collect();
        let last_fill = source_plan.past.derived.fill.unwrap_or_default();
        let is_due = !views.is_empty() || derived.inputs.iter().any(|input| is_marked_since(input, last_fill));
        if !is_due {
            return None;
        }

        let has_unfilled = cursors
            .iter()
            .any(|(partition, cursor)| reaches_entry(history, *partition, cursor.unfilled_until, last_fill));
        let mut since_fill = history.iter().rev().take_while(|activation| activation.index >= last_fill);
        let follows_request = since_fill.any(|activation| activation.plan.requested_backfill().is_some());
        Some(Self { views, completes: has_unfilled.then_some(last_fill), follows_request })
    }
}

/// Whether control entry `entry`, or a later one, was in force at the last record before offset `end`.
fn reaches_entry(history: &ActivationHistory, partition: PartitionId, end: Offset, entry: ControlIndex) -> bool {
    end > 0 && history.index_at(partition, end - 1) >= entry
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
