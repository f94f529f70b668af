//! Checks the *seam* between an import and its topic, so that no events are lost between the two.
//!
//! An import replaces the topic's events in the interval `from..until` with events from files. If the topic has events
//! in that interval that are older or newer than everything in the files, the import would drop them. The caller scans
//! the topic in up to two passes, gives each event time to `ImportSeam::observe`, and then asks for the gap or the
//! refusal.
//!
//! For example, if `until` is 12:00, the files end at 11:00 and the topic has an event at 11:30, that event would be
//! lost. The import is refused unless the user allows the *gap*.
//!
//! A *full* import replaces all earlier imports. Any other import replaces only its own interval. `Span::TICK` is one
//! microsecond, and converts between inclusive and exclusive bounds.

use std::ops::{ControlFlow, Range};

use featuregrid_protocol::import::{ImportId, ImportedPast};
use featuregrid_protocol::time::{Span, Timestamp};

const HOUR: Span = Span::seconds(3600);

/// Bounds on the times of some missing events, both inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LackingEvents {
    pub oldest: Timestamp,
    pub newest: Timestamp,
}

impl LackingEvents {
    /// The least bounds that include all that `gaps` have of the times in `interval`.
    pub fn within(interval: Range<Timestamp>, gaps: impl IntoIterator<Item = Self>) -> Option<Self> {
        let clip = |gap: Self| Self {
            oldest: gap.oldest.max(interval.start),
            newest: gap.newest.min(interval.end - Span::TICK),
        };
        let clipped = gaps.into_iter().map(clip).filter(|gap| gap.oldest <= gap.newest);
        clipped.reduce(|one, other| Self { oldest: one.oldest.min(other.oldest), newest: one.newest.max(other.newest) })
    }
}

/// An import, as its client describes it.
#[derive(Clone, Copy, Debug)]
pub struct ImportProposal {
    pub id: ImportId,
    /// The start of the interval, or [`Timestamp::MIN`] if the import replaces all earlier imports.
    pub from: Timestamp,
    pub until: Timestamp,
    pub rows: u64,
    /// The times of the oldest and the newest imported event.
    pub oldest: Timestamp,
    pub newest: Timestamp,
    /// The times of the oldest and the newest row in the files, including rows outside the interval.
    pub oldest_in_files: Timestamp,
    pub newest_in_files: Timestamp,
    /// What the files are known to lack in the interval.
    pub lacking: Option<LackingEvents>,
    /// The user states that the source had no event before its imports.
    pub is_complete: bool,
}

impl ImportProposal {
    #[must_use]
    pub fn replaces_all(&self) -> bool {
        self.from == Timestamp::MIN
    }

    /// The times within the files at which they lack events.
    fn known_gap(&self) -> Option<Range<Timestamp>> {
        let LackingEvents { oldest, newest } = self.lacking?;
        // What a full import lacks before its files counts as `missing_before`, which older files can change.
        let start = if self.replaces_all() && oldest == Timestamp::MIN { self.oldest } else { oldest };
        Some(start..newest + Span::TICK).filter(|gap| !gap.is_empty())
    }

    /// Whether the interval of `past` in which this import begins has another gap than the files. With `allows_gap`, the
    /// comparison with the topic may have widened that gap.
    #[must_use]
    pub fn changes_gap(&self, past: &ImportedPast, allows_gap: bool) -> bool {
        match (past.interval_at(self.from).and_then(|interval| interval.gap.clone()), self.known_gap()) {
            (Some(_), None) if allows_gap => false,
            (Some(stored), Some(known)) if allows_gap => known.start < stored.start || stored.end < known.end,
            (stored, known) => stored != known,
        }
    }

    /// Whether `past` already contains this import, so that applying it would change nothing.
    #[must_use]
    pub fn is_part_of(&self, past: &ImportedPast) -> bool {
        let is_imported = past.interval_at(self.from).is_some_and(|interval| {
            (interval.id, interval.from, interval.until, interval.rows()) == (self.id, self.from, self.until, self.rows)
        });
        // Declaring the past complete is a change too, unless `Timestamp::MIN` already records that nothing is missing.
        is_imported && (!self.is_complete || past.missing_before == Timestamp::MIN)
    }
}

/// One pass over the events of the topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeamPass {
    /// Looks for an event before the files of a first import.
    Beginning,
    /// Reads the whole compared interval, or only its end for a full import.
    End,
}

/// The state of the comparison between a proposed import and the topic.
///
/// The topic events that matter are those which no earlier import supplies. For example, earlier imports reach until
/// 10:00, with an allowed gap from 08:00 to 09:00, and the proposal is for 07:00 to 12:00:
///
/// ```text
/// 08:00 compared_from .. 09:00 gaps_end      compared, because the earlier files lacked events
/// 09:00 gaps_end      .. 10:00 imports_end   skipped, because the earlier files have these events
/// 10:00 imports_end   .. 12:00 until         compared, because the topic supplies these events now
/// ```
#[derive(Clone, Copy, Debug)]
pub struct ImportSeam {
    proposal: ImportProposal,
    /// Whether the source has no earlier import.
    is_first: bool,
    /// The end of the earlier imports that remain, or `Timestamp::MIN` if none does. Topic events are currently in use
    /// from this time on.
    imports_end: Timestamp,
    /// The start of the compared interval, which ends at `until`. Usually equal to `imports_end`, but earlier if the
    /// import overlaps gaps that earlier imports left.
    compared_from: Timestamp,
    /// The end of the last such gap, or `Timestamp::MIN` if there is none.
    gaps_end: Timestamp,
    /// An upper bound on the times of the events that neither the topic nor the event history retains.
    pub newest_missing: Timestamp,
    /// Whether the topic has any event in the compared interval.
    replaces_events: bool,
    /// The time of the newest compared event that is older than all rows of the files.
    newest_before_files: Option<Timestamp>,
    /// Whether a compared event is newer than all rows of the files.
    files_end_early: bool,
    /// The number of topic events in the hour before `until`. The count is incomplete if the files end early.
    pub last_hour_events: u64,
}

impl ImportSeam {
    #[must_use]
    pub fn new(proposal: ImportProposal, earlier: Option<&ImportedPast>, newest_missing: Timestamp) -> Self {
        let remaining_imports = if proposal.replaces_all() { None } else { earlier };
        let imports_end = remaining_imports.map_or(Timestamp::MIN, ImportedPast::until);
        let gaps = remaining_imports
            .into_iter()
            .flat_map(ImportedPast::intervals)
            .filter_map(|interval| interval.gap.as_ref());
        let gaps: Vec<_> = gaps.filter(|gap| gap.start < proposal.until && proposal.from < gap.end).collect();

        Self {
            proposal,
            is_first: earlier.is_none(),
            imports_end,
            compared_from: gaps.first().map_or(imports_end, |gap| gap.start.max(proposal.from)),
            gaps_end: gaps.last().map_or(Timestamp::MIN, |gap| gap.end),
            newest_missing,
            replaces_events: false,
            newest_before_files: None,
            files_end_early: false,
            last_hour_events: 0,
        }
    }

    /// The event time from which a pass must read; `None` if it is not needed.
    #[must_use]
    pub fn start_of(&self, pass: SeamPass) -> Option<Timestamp> {
        let ImportProposal { until, newest_in_files, is_complete, .. } = self.proposal;
        match pass {
            SeamPass::Beginning => (self.is_first && !is_complete).then_some(Timestamp::MIN),
            // Covers both the events after the files and the last hour, which is counted.
            SeamPass::End if self.proposal.replaces_all() => Some(newest_in_files.min(until - HOUR)),
            SeamPass::End => (self.compared_from < until).then_some(self.compared_from),
        }
    }

    /// Records the next event of a partition. Returns `Break` if the remaining events cannot change the result. The
    /// lateness limit cannot end the scan, because a replayed dead letter is accepted at any age.
    pub fn observe(&mut self, pass: SeamPass, time: Timestamp) -> ControlFlow<()> {
        let ImportProposal { until, oldest_in_files, newest_in_files, .. } = self.proposal;
        let is_already_replaced = (self.gaps_end..self.imports_end).contains(&time);
        if (self.compared_from..until).contains(&time) && !is_already_replaced {
            self.replaces_events = true;
            if time < oldest_in_files {
                self.newest_before_files = self.newest_before_files.max(Some(time));
            }
            self.files_end_early |= time > newest_in_files;
            self.last_hour_events += u64::from(pass == SeamPass::End && time >= until - HOUR);
        }

        let is_done = match pass {
            SeamPass::Beginning => self.newest_before_files.is_some(),
            SeamPass::End => self.files_end_early,
        };
        if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// If the files end early, the `until` just after their last row, with which the topic would supply the later
    /// events.
    #[must_use]
    pub fn safe_until(&self) -> Option<Timestamp> {
        self.files_end_early.then(|| self.proposal.newest_in_files + Span::TICK)
    }

    /// The times within the interval at which events would be missing.
    #[must_use]
    pub fn gap(&self) -> Option<Range<Timestamp>> {
        let gaps = self.dropped().into_iter().chain(self.proposal.known_gap());
        gaps.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))
    }

    /// The times within the interval at which events of the topic would be dropped.
    fn dropped(&self) -> Option<Range<Timestamp>> {
        let ImportProposal { until, newest_in_files, .. } = self.proposal;
        if self.proposal.replaces_all() {
            self.files_end_early.then_some(newest_in_files..until)
        } else if self.files_end_early {
            // The scan stopped at the first event after the files, so it may have missed a delayed event from before
            // them.
            Some(self.compared_from..until)
        } else {
            self.newest_before_files.map(|newest| self.compared_from..newest + Span::TICK)
        }
    }

    /// Whether the import only adds events: it directly follows the last imported interval, and the state contains no
    /// topic event from its interval.
    #[must_use]
    pub fn only_adds(&self) -> bool {
        let ImportProposal { from, .. } = self.proposal;
        let follows_imports = !self.proposal.replaces_all() && from == self.imports_end;
        follows_imports && !self.replaces_events && self.newest_missing < from && self.gap().is_none()
    }

    /// The time before which the source's events are missing after this import, or `Timestamp::MIN` if none are. Only a
    /// full import or `is_complete` changes that time.
    #[must_use]
    pub fn missing_before(&self, earlier: Option<&ImportedPast>) -> Timestamp {
        let ImportProposal { oldest, is_complete, lacking, .. } = self.proposal;
        if lacking.is_some_and(|lacking| lacking.oldest == Timestamp::MIN) {
            return oldest - Span::TICK;
        }
        if is_complete {
            return Timestamp::MIN;
        }
        let missing_so_far = earlier.map_or(self.newest_missing, |past| past.missing_before);
        if !self.proposal.replaces_all() {
            return missing_so_far;
        }

        // A full import drops any older events of the earlier imports or, if there are no imports, of the topic.
        let drops_older = match earlier {
            Some(past) => past.oldest.is_some_and(|earlier_oldest| earlier_oldest < oldest),
            None => self.newest_before_files.is_some(),
        };
        let before_import = oldest - Span::TICK;
        if drops_older { before_import } else { missing_so_far.min(before_import) }
    }

    /// The error message if the import would leave a gap. The message names the gap and how to close it.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        let Self { newest_missing, imports_end, compared_from, .. } = *self;
        let ImportProposal { until, oldest_in_files: oldest, newest_in_files: newest, .. } = self.proposal;
        let advice = "or add --allow-gap";

        // The topic would take over at `until`, but no longer has all events from then on.
        if imports_end < until && until <= newest_missing {
            return Some(format!(
                "events from {until} to {newest_missing} may be missing, because the topic has deleted them; export files that reach further, and set --until after {newest_missing}, {advice}"
            ));
        }

        // If the files end early, a lower `until` helps only if the topic still has all events from that time on.
        match self.safe_until() {
            Some(safe) if safe > newest_missing => Some(format!(
                "events from {newest} to {until} would be missing, because the files end there and the topic has more; set --until to {safe}, {advice}"
            )),
            Some(_) => Some(format!(
                "events from {newest} to {until} would be missing, because the files end there and the topic has more; export files that reach beyond {newest_missing}, {advice}"
            )),
            None => self.dropped().map(|_| format!(
                "events from {compared_from} to {oldest} would be missing, because the files begin there and the topic has earlier ones; export files that reach back to {compared_from}, {advice}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::SourceId;
    use featuregrid_protocol::import::{ImportChange, ImportScope, SourceImport};

    use super::*;

    const NONE: i64 = Timestamp::MIN.0;

    /// Files with events from `oldest` to `newest`.
    fn files(from: i64, [oldest, newest]: [i64; 2], until: i64) -> ImportProposal {
        let [from, oldest, newest, until] = [from, oldest, newest, until].map(Timestamp);
        let [oldest_in_files, newest_in_files] = [oldest, newest];
        let id = ImportId(1);
        ImportProposal {
            id,
            from,
            until,
            rows: 2,
            oldest,
            newest,
            oldest_in_files,
            newest_in_files,
            lacking: None,
            is_complete: false,
        }
    }

    /// An import of the events from 50 to 90, until 100.
    fn earlier(missing_before: i64) -> ImportedPast {
        let [until, newest, newest_missing] = [100, 90, missing_before].map(Timestamp);
        let import = SourceImport { id: ImportId(1), until, rows: 2, newest, newest_missing };
        ImportChange { oldest: Some(Timestamp(50)), ..ImportChange::replacing_all(SourceId(0), import) }.apply(None)
    }

    fn seam(proposal: ImportProposal, earlier: Option<&ImportedPast>, deleted: i64, topic: &[i64]) -> ImportSeam {
        let mut seam = ImportSeam::new(proposal, earlier, Timestamp(deleted));
        for pass in [SeamPass::Beginning, SeamPass::End] {
            let Some(start) = seam.start_of(pass) else { continue };
            let mut events = topic.iter().map(|time| Timestamp(*time)).filter(|time| *time >= start);
            let _ = events.try_for_each(|time| seam.observe(pass, time));
        }
        seam
    }

    #[test]
    fn first_import_moves_what_is_missing_and_flags_only_what_it_drops() {
        let missing = |proposal, deleted, topic| seam(proposal, None, deleted, topic).missing_before(None).0;
        let short = files(NONE, [50, 90], 100);
        assert_eq!(missing(short, NONE, &[60, 200]), NONE);
        assert_eq!(missing(short, NONE, &[40, 200]), 49);
        assert_eq!(missing(short, NONE, &[60, 200, 40]), 49, "a late event was replayed");
        assert_eq!(missing(short, 80, &[85]), 49);
        assert_eq!(missing(short, 20, &[60]), 20);
        assert_eq!(missing(ImportProposal { is_complete: true, ..short }, 80, &[40]), NONE);
    }

    #[test]
    fn later_import_keeps_what_is_missing_unless_it_has_or_drops_older_rows() {
        let missing = |proposal, before| {
            let earlier = earlier(before);
            seam(proposal, Some(&earlier), NONE, &[]).missing_before(Some(&earlier)).0
        };
        assert_eq!([NONE, 49].map(|before| missing(files(NONE, [70, 90], 100), before)), [69, 69]);
        assert_eq!([NONE, 49].map(|before| missing(files(NONE, [10, 90], 100), before)), [NONE, 9]);
        assert_eq!([NONE, 49].map(|before| missing(files(100, [110, 190], 200), before)), [NONE, 49]);
    }

    #[test]
    fn events_that_the_files_lack_are_a_gap_within_the_interval() {
        let earlier = earlier(NONE);
        let gap = |(oldest, newest)| {
            let known = LackingEvents { oldest: Timestamp(oldest), newest: Timestamp(newest) };
            let lacking = LackingEvents::within(Timestamp(100)..Timestamp(200), [known]);
            let seam = seam(ImportProposal { lacking, ..files(100, [110, 190], 200) }, Some(&earlier), NONE, &[]);
            assert!(seam.refusal().is_none() && seam.only_adds() == seam.gap().is_none());
            seam.gap().map(|gap| gap.start.0..gap.end.0)
        };
        let known = [(NONE, 99), (NONE, 150), (120, i64::MAX), (200, 300)];
        assert_eq!(known.map(gap), [None, Some(100..151), Some(120..200), None]);
    }

    #[test]
    fn files_that_begin_late_are_not_complete() {
        let lacking = Some(LackingEvents { oldest: Timestamp::MIN, newest: Timestamp(60) });
        let seam = seam(ImportProposal { lacking, is_complete: true, ..files(NONE, [50, 90], 100) }, None, NONE, &[]);
        assert_eq!((seam.missing_before(None).0, seam.gap()), (49, Some(Timestamp(50)..Timestamp(61))));
    }

    #[test]
    fn append_only_adds_if_the_topic_has_no_event_of_its_interval() {
        let earlier = earlier(NONE);
        let only_adds = |deleted, topic| seam(files(100, [110, 190], 200), Some(&earlier), deleted, topic).only_adds();
        assert!(only_adds(NONE, &[]) && only_adds(70, &[80, 250]));
        assert!(!only_adds(NONE, &[150]) && !only_adds(120, &[250]));
        assert!(!only_adds(NONE, &[250, 900, 150]), "a late event was replayed");
        assert!(!seam(files(60, [70, 190], 200), Some(&earlier), NONE, &[]).only_adds());
    }

    #[test]
    fn events_that_neither_side_would_count_are_refused() {
        let earlier = earlier(NONE);
        let refusal = |proposal, deleted, topic| seam(proposal, Some(&earlier), deleted, topic).refusal();
        let day = files(100, [110, 190], 200);
        assert!(refusal(day, NONE, &[105]).unwrap().contains("the files begin there"));
        assert!(refusal(day, NONE, &[195]).unwrap().contains("the files end there"));
        assert!(refusal(day, NONE, &[150, 900, 195]).is_some(), "a late event was replayed");
        assert!(refusal(day, 200, &[]).unwrap().contains("the topic has deleted them"));
        assert_eq!(refusal(day, NONE, &[95, 110, 190, 200]), None);
        assert_eq!(refusal(files(60, [70, 75], 80), 200, &[65, 78]), None, "these events were replaced before");
    }

    #[test]
    fn files_that_fill_a_gap_must_have_the_events_of_the_topic() {
        let earlier = earlier(NONE);
        let [until, newest] = [300, 290].map(Timestamp);
        let import = SourceImport { id: ImportId(2), until, rows: 2, newest, newest_missing: Timestamp::MIN };
        let gap = Some(Timestamp(100)..Timestamp(191));
        let skipping =
            ImportChange { scope: ImportScope::Addition, gap, ..ImportChange::replacing_all(SourceId(0), import) };
        let earlier = skipping.apply(Some(&earlier));
        let gap = |proposal| {
            let seam = seam(proposal, Some(&earlier), NONE, &[70, 110, 190, 280]);
            assert!(!seam.only_adds() && seam.refusal().is_some() == seam.gap().is_some());
            seam.gap().map(|gap| gap.start.0..gap.end.0)
        };
        assert_eq!(gap(files(100, [110, 190], 200)), None);
        assert_eq!(gap(files(60, [110, 190], 300)), None, "70 and 280 were replaced before");
        assert_eq!(gap(files(100, [110, 150], 200)), Some(100..200));
        assert_eq!(gap(files(100, [150, 190], 200)), Some(100..111));
    }
}
