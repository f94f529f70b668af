//! Finds the rows of a spine (the requested keys and times) that are newer than the event history. Such rows would get
//! plausible values that lack the latest events.
//!
//! A row states what it may see by a token (the next offset of each partition) or by a time. Both are compared with the
//! coverage record, in which the cluster notes how far its history is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use featuregrid_actors::tables::LoaderLag;
use featuregrid_actors::training::{TrainingMode, VisibilityCutoff};
use featuregrid_archive::HistoryReader;
use featuregrid_protocol::history::{HistoryCoverage, SourceCoverage};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::events::{EventInput, NO_HISTORY_ADVICE, histories, replaced_tables};
use crate::spine::Spine;

/// The rows that the history does not cover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncompleteRows {
    /// Rows whose token is beyond the history. They certainly lack records.
    pub by_token: usize,
    /// Other rows whose time is beyond it. They lack records unless the topic was idle.
    pub by_time: usize,
    /// The file and row number of the first incomplete row.
    first: String,
    /// The sources that are behind, and the time until which each is complete.
    sources: BTreeMap<String, Option<Timestamp>>,
    /// Whether one of these sources has no history at all.
    is_unwritten: bool,
}

impl IncompleteRows {
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_token + self.by_time
    }

    /// Adds the rows of another part of the spine.
    pub(crate) fn add(&mut self, other: Self) {
        if self.count() == 0 {
            self.first = other.first;
        }
        self.by_token += other.by_token;
        self.by_time += other.by_time;
        self.sources.extend(other.sources);
        self.is_unwritten |= other.is_unwritten;
    }

    /// The time that all sources that are behind have reached, if it is known.
    #[must_use]
    pub fn complete_until(&self) -> Option<Timestamp> {
        // `None` is the minimum, so one unknown time makes the result unknown.
        self.sources.values().copied().min().flatten()
    }
}

impl fmt::Display for IncompleteRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sources = self.sources.keys().map(String::as_str).collect::<Vec<_>>().join("`, `");
        write!(
            f,
            "the event history of `{sources}` does not cover {} rows (the first: {}): ",
            self.count(),
            self.first
        )?;
        match self.complete_until() {
            Some(time) => write!(f, "it is complete until {time}"),
            None if self.is_unwritten => write!(f, "there is none yet; {NO_HISTORY_ADVICE}"),
            None => write!(
                f,
                "`ends/history` does not record the time up to which it is complete; a running node writes that within `history.every`, unless the format level is 1"
            ),
        }
    }
}

impl std::error::Error for IncompleteRows {}

/// Compares a spine with a history that may be growing.
pub(crate) struct CompletenessCheck<'a> {
    plan: &'a Plan,
    mode: TrainingMode,
    reader: &'a HistoryReader,
    /// The tables whose history is not read.
    replaced: &'a [SourceId],
    /// When each dated table last loaded files.
    last_loads: BTreeMap<SourceId, Timestamp>,
    coverage: HistoryCoverage,
}

impl<'a> CompletenessCheck<'a> {
    pub(crate) fn new(plan: &'a Plan, mode: TrainingMode, reader: &'a HistoryReader, replaced: &'a [SourceId]) -> Self {
        Self { plan, mode, reader, replaced, last_loads: BTreeMap::new(), coverage: HistoryCoverage::default() }
    }

    pub(crate) fn with_last_loads(self, last_loads: BTreeMap<SourceId, Timestamp>) -> Self {
        Self { last_loads, ..self }
    }

    /// Finds the rows that the history does not cover yet. Call this before the events are read, so that the read
    /// includes every file that the check has relied on.
    pub(crate) fn run(&mut self, spine: &Spine) -> anyhow::Result<IncompleteRows> {
        self.coverage.merge(&self.reader.coverage()?);
        let incomplete = self.compare(spine)?;
        // The history files can only add offsets, or a source that the coverage record lacks.
        let lacks_source = incomplete.sources.keys().any(|source| !self.coverage.sources.contains_key(source));
        if incomplete.by_token == 0 && !lacks_source {
            return Ok(incomplete);
        }

        // The coverage record lags behind the files, and does not exist at format level 1. So check the files too.
        for source in incomplete.sources.keys() {
            self.inspect_last_files(source)?;
        }
        let incomplete = self.compare(spine)?;
        let is_unwritten = incomplete.sources.keys().any(|source| !self.coverage.sources.contains_key(source));
        Ok(IncompleteRows { is_unwritten, ..incomplete })
    }

    /// Until when the histories that are read for `source` have all its events, if that is known. Like [`Self::run`],
    /// call this before the events are read.
    pub(crate) fn complete_until(&mut self, source: SourceId) -> anyhow::Result<Option<Timestamp>> {
        self.coverage.merge(&self.reader.coverage()?);
        let ReadHistories { events, looked_up } = self.histories_of(source)?;
        let ends = looked_up.into_iter().chain([events]).map(|id| self.end_of(id).complete_until(self.mode));
        // `None` is the minimum.
        Ok(ends.min().flatten())
    }

    /// Extends the coverage of each partition to the end of its last file, if the record does not include that file.
    fn inspect_last_files(&mut self, source: &str) -> anyhow::Result<()> {
        for last in &self.reader.last_files(source)? {
            let coverage = self.coverage.sources.entry(source.to_owned()).or_default();
            if last.name.from >= coverage.end(last.name.partition) {
                coverage.raise(last.name.partition, self.reader.footer(last)?.to.next);
            }
        }
        Ok(())
    }

    /// The histories that are read for the views of `source`.
    ///
    /// A derived source extends the events of a parent with looked-up values. Unless the cluster has recorded these
    /// values, the histories of the parent and of the looked-up sources are read.
    fn histories_of(&self, source: SourceId) -> anyhow::Result<ReadHistories> {
        let plan = self.plan;
        let mut histories = ReadHistories { events: source, looked_up: BTreeSet::new() };
        if plan.sources.derived(source).is_none() {
            return Ok(histories);
        }
        // If a table is replaced by files, the recorded values may not match its rows, so the lookups are computed anew.
        if self.replaced.is_empty()
            && self.reader.served_plan()?.is_some_and(|served| is_recorded(plan, source, served))
        {
            return Ok(histories);
        }

        histories.events = plan.sources.root_source(source);
        for view in plan.derivations().looked_up(source).filter(|view| !self.replaced.contains(&view.source)) {
            let ReadHistories { events, looked_up } = self.histories_of(view.source)?;
            histories.looked_up.insert(events);
            histories.looked_up.extend(looked_up);
        }
        Ok(histories)
    }

    /// Counts the rows that lie beyond `self.coverage`.
    fn compare(&self, spine: &Spine) -> anyhow::Result<IncompleteRows> {
        // Fails if the spine has the join keys of no view.
        spine.views(self.plan)?;
        // The reads that a row makes, directly or for a join.
        let mut reads = Vec::new();
        for (read, view) in spine.reads(self.plan) {
            let source = self.plan.views[view].source;
            if !self.replaced.contains(&source) {
                reads.push((read, source, self.histories_of(source)?));
            }
        }
        let ends: Vec<HistoryEnd<'_>> = self.plan.sources.ids().map(|source| self.end_of(source)).collect();

        let mut incomplete = IncompleteRows::default();
        for (number, row) in spine.rows.iter().enumerate() {
            let mut worst = None;
            let mut note = |history: SourceId, mode: TrainingMode, gap: Gap| {
                worst = worst.take().max(Some(gap));
                incomplete.sources.insert(self.plan.sources[history].name.clone(), ends[history].complete_until(mode));
            };
            for (read, source, histories) in &reads {
                let Some((as_of, cutoff)) = row.query(*read) else { continue };
                if let Some(gap) = self.gap_of_read(*source, &ends[histories.events], as_of, cutoff) {
                    note(histories.events, self.mode, gap);
                }
                // Lookups are always computed as happened.
                for &looked_up in &histories.looked_up {
                    if !ends[looked_up].has_all_before(as_of) {
                        note(looked_up, TrainingMode::AsHappened, Gap::Time);
                    }
                }
            }

            match worst {
                Some(Gap::Token) => incomplete.by_token += 1,
                Some(Gap::Time) => incomplete.by_time += 1,
                None => continue,
            }
            if incomplete.count() == 1 {
                incomplete.first = spine.location(number);
            }
        }
        Ok(incomplete)
    }

    fn end_of(&self, id: SourceId) -> HistoryEnd<'_> {
        let source = &self.plan.sources[id];
        HistoryEnd {
            coverage: self.coverage.sources.get(&source.name),
            copied_until: self.coverage.copied_until(&source.name).filter(|_| source.has_row_topic()),
            last_load: self.last_loads.get(&id).copied(),
        }
    }

    /// How one read of `source` goes beyond `end`, or `None` if the history has all that the read needs.
    ///
    /// For a derived source, `end` may be that of the parent, which has the same partition numbers and offsets.
    fn gap_of_read(
        &self,
        source: SourceId,
        end: &HistoryEnd<'_>,
        as_of: Timestamp,
        cutoff: &VisibilityCutoff,
    ) -> Option<Gap> {
        if let VisibilityCutoff::Token(token) = cutoff {
            let covers_token = end
                .coverage
                .is_some_and(|coverage| covers(coverage, source, &self.plan.sources.token_of(source, token)));
            if !covers_token {
                return Some(Gap::Token);
            }
        }

        let is_covered = match (self.mode, cutoff.known_at()) {
            (TrainingMode::AsHappened, _) => end.has_all_before(as_of),
            // The read needs the events that had arrived by the time `at`.
            (TrainingMode::AsKnown, Some(at)) => end.complete_until(self.mode) >= Some(at),
            // The read needs only the records of its token.
            (TrainingMode::AsKnown, None) => true,
        };
        (!is_covered).then_some(Gap::Time)
    }
}

/// Until when the first event history among `events` has all events of `source`. `None` without a history, and
/// `Timestamp::MIN` if the history does not tell.
pub(crate) fn history_end(plan: &Plan, events: &[EventInput], source: SourceId) -> anyhow::Result<Option<Timestamp>> {
    let Some(reader) = histories(events).next() else { return Ok(None) };
    let replaced = replaced_tables(plan, events);
    let end = CompletenessCheck::new(plan, TrainingMode::AsHappened, reader, &replaced).complete_until(source)?;
    Ok(Some(end.unwrap_or(Timestamp::MIN)))
}

/// The sources whose histories are read for a view.
struct ReadHistories {
    events: SourceId,
    /// The inputs of the lookups that are computed.
    looked_up: BTreeSet<SourceId>,
}

/// What is known about the end of one source's history.
struct HistoryEnd<'a> {
    coverage: Option<&'a SourceCoverage>,
    /// See [`HistoryCoverage::copied_until`].
    copied_until: Option<Timestamp>,
    /// When a dated table last loaded files.
    last_load: Option<Timestamp>,
}

impl HistoryEnd<'_> {
    fn complete_until(&self, mode: TrainingMode) -> Option<Timestamp> {
        let of_log = self.coverage?.complete_until?;
        match (mode, self.copied_until) {
            // A row has happened when it was published, but was known only when the loader had copied it.
            (TrainingMode::AsHappened, Some(of_topic)) => Some(of_log.min(of_topic)),
            _ => Some(of_log),
        }
    }

    /// Whether the history has all that had happened before `as_of`. A table may have loaded such rows later.
    fn has_all_before(&self, as_of: Timestamp) -> bool {
        let needed_until = self.last_load.map_or(as_of, |loaded| as_of.max(loaded));
        self.complete_until(TrainingMode::AsHappened) >= Some(needed_until)
    }
}

/// For each looked-up source whose rows come from a topic, until when its history has all records of that topic.
pub(crate) fn copied_topics(
    plan: &Plan,
    reader: &HistoryReader,
    replaced: &[SourceId],
) -> anyhow::Result<BTreeMap<SourceId, Timestamp>> {
    let looked_up = plan.sources.ids().flat_map(|source| plan.derivations().looked_up(source));
    let mut topics: BTreeSet<SourceId> = looked_up.map(|view| view.source).collect();
    topics.retain(|source| plan.sources[*source].has_row_topic() && !replaced.contains(source));
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }

    let coverage = reader.coverage()?;
    let copied_until = |name: &str| {
        // Below format level 5, only the time of the table log is known.
        coverage.copied_until(name).or_else(|| Some(coverage.sources.get(name)?.complete_until? - LoaderLag::USUAL))
    };
    Ok(topics.into_iter().filter_map(|source| Some((source, copied_until(&plan.sources[source].name)?))).collect())
}

/// Which part of a row lies beyond the history, in order of severity.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Gap {
    Time,
    Token,
}

fn covers(coverage: &SourceCoverage, source: SourceId, token: &OffsetVector) -> bool {
    token.0.iter().all(|(partition, next)| partition.source() != source || *next <= coverage.end(partition.number()))
}

/// Whether a cluster with the plan `served` has recorded all lookups that `plan` declares for a source. See trace L15
/// in docs/internals/protocols.md.
pub(crate) fn is_recorded(plan: &Plan, id: SourceId, served: &Plan) -> bool {
    let source = &plan.sources[id];
    let Some(served_id) = served.sources.id_of(&source.name) else { return false };
    let Some(served_source) = served.source(served_id) else { return false };
    let yields_same_events =
        served_source.event_timestamp == source.event_timestamp && served_source.explode == source.explode;
    // A pending source is not part of the definitions in force.
    if served_source.past.is_pending || !yields_same_events {
        return false;
    }

    let Some(wanted) = source.derived() else { return false };
    let Some(recorded) = served_source.derived() else { return false };
    wanted.parent_name == recorded.parent_name && wanted.inputs.iter().all(|input| recorded.has_input(input.id))
}
