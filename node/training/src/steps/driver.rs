//! The steps of a distributed training set that run as a single task. These steps hold only metadata, never events.
//!
//! A training set computes features for a *spine*, the table of requested keys and times. The spine determines the
//! *scope*: the sources and times whose events are needed. The files with these events are divided into *groups*, which
//! `decode` tasks read in parallel.
//!
//! - `plan` lists the groups, and sends each to a `decode` task.
//! - `lookups` does the same for a *derived source*, which extends events with values looked up in other views.
//! - `link` checks that each decoded group began where the previous one ended.
//! - `finish` adds up the report.
//!
//! The steps run in one *round*, or in two if the key of a join is itself a feature.
//!
//! A message is addressed by step and task: `("decode", Some(3))` is one task, and `("decode", None)` all of that step.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::bail;
use featuregrid_actors::training::{KeyFilter, PartitionStart, QueryScope, TrainingHistoryError};
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;

use super::StepTask;
use super::clocks::ProgressIndex;
use super::messages::{GroupTask, StepInbox, StepMessage, StepOutbox, misrouted};
use crate::checks::HistoryFindings;
use crate::derived::{LookedUpFacts, looked_up_scope};
use crate::events::EventTotals;
use crate::report::{TrainingReport, TrainingTotals};
use crate::{StoredPast, events};

/// The placeholder path for events that the engine supplies as a data frame.
const FRAME: &str = "-";

impl StepTask<'_> {
    /// The step `plan`: merges what the parts of the spine need, and lists the groups. Returns warnings about the
    /// spine.
    pub(super) fn plan_groups(&self, mut inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<Vec<String>> {
        let mut scope = QueryScope::new(self.options.known);
        // The number of keys is not known yet, so the filter starts at its largest size, and shrinks afterwards.
        let mut filter = KeyFilter::with_capacity(usize::MAX);
        let mut findings = HistoryFindings::default();
        for message in &mut inbox {
            match message? {
                StepMessage::Scope(part) => scope.add(&part),
                StepMessage::Keys(hashes) => {
                    for hash in hashes {
                        filter.insert(hash);
                    }
                }
                StepMessage::Findings(part) => findings.add(part),
                _ => return Err(misrouted()),
            }
        }
        filter.shrink();

        let mut warnings = Vec::new();
        // Every round has the same spine, so only the first reports on it.
        if self.round == 0 {
            warnings = self.checks.judge(&findings, self.events)?;
            outbox.send(("finish", Some(0)), &StepMessage::Findings(findings))?;
        }

        // All rounds and tasks must use the same imports and erasures, even if the cluster changes them meanwhile.
        let past = match inbox.past {
            Some(past) => past,
            None => StoredPast::read(&self.plan, self.events)?,
        };
        outbox.send(("link", None), &StepMessage::Scope(scope.clone()))?;
        self.send_groups(past, None, scope, outbox)?;
        outbox.send(("decode", None), &StepMessage::Filter(filter))?;
        Ok(warnings)
    }

    /// The step `lookups`: lists the groups that a derived source looks up. No key filter is sent, because the rows
    /// must also answer reads whose keys are not known yet.
    pub(super) fn plan_lookups(&self, mut inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        let Some(StepMessage::Oldest(source, mut from)) = inbox.next().transpose()? else { return Err(misrouted()) };
        for message in &mut inbox {
            let StepMessage::Oldest(_, oldest) = message? else { return Err(misrouted()) };
            from = from.min(oldest);
        }

        outbox.send(("link", None), &StepMessage::Oldest(source, from))?;
        let scope = looked_up_scope(self.evaluator(source)?.readable(), from);
        self.send_groups(inbox.past.ok_or_else(misrouted)?, Some(source), scope, outbox)
    }

    /// Lists the groups and sends them to `decode`. `lookups_of` is the derived source for whose lookups they are read,
    /// or `None` if they are read for the spine.
    fn send_groups(
        &self,
        past: StoredPast,
        lookups_of: Option<SourceId>,
        scope: QueryScope,
        outbox: &mut StepOutbox,
    ) -> anyhow::Result<()> {
        let mut groups =
            events::list(&past.apply_without_erasures(&self.plan), self.events, &scope, self.group_records)?;
        self.check_changing_rows()?;
        // A data frame has no files to send: the engine passes its parts to `decode` itself.
        groups.retain(|group| self.events[group.input].path(&self.plan) != Some(Path::new(FRAME)));

        outbox.send(("all", None), &StepMessage::Past(past, lookups_of))?;
        outbox.send(("decode", None), &StepMessage::Scope(scope))?;
        for (number, files) in (0..).zip(groups) {
            outbox.send(
                ("decode", Some(number)),
                &StepMessage::Group(GroupTask { number, files, starts: BTreeMap::new() }),
            )?;
        }
        Ok(())
    }

    /// Refuses split input for a source with `row_key`, because one task must see all changes of a row in order.
    fn check_changing_rows(&self) -> anyhow::Result<()> {
        for source in self.plan.row_views.iter().map(|rows| rows.source) {
            let inputs = self.events.iter().filter(|events| events.source(&self.plan) == Some(source));
            let paths: Vec<&Path> = inputs.filter_map(|events| events.path(&self.plan)).collect();
            if paths.len() > 1 || paths.contains(&Path::new(FRAME)) {
                let name = &self.plan.sources[source].name;
                bail!(
                    "`{name}` has `row_key`, so its changes need an order; pass them as one file or folder, or use the event history"
                );
            }
        }
        Ok(())
    }

    /// The step `link`: checks the decoded groups, and passes their totals to the next steps. Nothing is passed on
    /// while some groups must be decoded again.
    pub(super) fn link(&self, mut inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        // The first message tells who planned the groups: `Scope` comes from `plan`, and `Oldest` from `lookups`.
        let planned = inbox.next().transpose()?;
        let Some(LinkedGroups { all, progress, spilled_bytes }) = link_groups(&self.plan, inbox, outbox)? else {
            return Ok(());
        };

        match planned {
            Some(StepMessage::Scope(scope)) => {
                scope.check(&self.plan, &all.facts)?;
                outbox.send(("queries", None), &StepMessage::Progress(progress))?;
                let facts = StepMessage::Facts(all.facts.clone());
                outbox.send(("queries", None), &facts)?;
                outbox.send(("replay", None), &facts)?;
                let events = [(self.round, all)].into();
                outbox.send_totals(TrainingTotals { events, spilled_bytes, ..TrainingTotals::default() })
            }
            Some(StepMessage::Oldest(source, from)) => {
                let evaluator = self.evaluator(source)?;
                let facts = LookedUpFacts::check(&self.plan, self.events, source, evaluator.readable(), from, all)?;
                outbox.send(("answer", None), &StepMessage::LookedUp(Box::new(facts)))
            }
            _ => Err(misrouted()),
        }
    }

    pub(super) fn finish(&self, inbox: StepInbox) -> anyhow::Result<(TrainingReport, HistoryFindings)> {
        let mut totals = TrainingTotals::default();
        let mut findings = HistoryFindings::default();
        for message in inbox {
            match message? {
                StepMessage::Totals(part) => totals.add(*part),
                StepMessage::Findings(all) => findings = all,
                _ => return Err(misrouted()),
            }
        }
        Ok((totals.report(&self.plan, self.events, self.options.known)?, findings))
    }
}

struct LinkedGroups {
    all: EventTotals,
    progress: ProgressIndex,
    spilled_bytes: u64,
}

/// Chains the decoded groups of each partition. Returns `None` if some groups must be decoded again.
///
/// Lateness and deduplication depend on the maximum event time of the preceding records. A group assumes the maximum
/// that was stored with its files, which is wrong if the current definitions extract other times. Such a group is sent
/// to `decode` again, with the correct start.
///
/// For example, group 1 ends with a maximum of 10:05, but group 2 has assumed 10:00. Group 2 may then have accepted
/// events that are late, and is decoded again from 10:05.
fn link_groups(plan: &Plan, inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<Option<LinkedGroups>> {
    let mut chain = GroupChain {
        all: EventTotals::default(),
        progress: ProgressIndex::default(),
        ends: BTreeMap::new(),
        is_linked: true,
    };
    let mut spilled_bytes = 0;
    for message in inbox {
        let (group, decoded) = match message? {
            StepMessage::Decoded(group, decoded) => (group, *decoded),
            StepMessage::Totals(totals) => {
                spilled_bytes += totals.spilled_bytes;
                continue;
            }
            _ => return Err(misrouted()),
        };

        // A part of a data frame has no group, and is not chained.
        if let Some(group) = group {
            chain.link_group(plan, group, &decoded, outbox)?;
        }
        chain.all.append(decoded);
    }
    let GroupChain { all, progress, is_linked, .. } = chain;
    Ok(is_linked.then_some(LinkedGroups { all, progress, spilled_bytes }))
}

/// The decoded groups so far.
struct GroupChain {
    all: EventTotals,
    progress: ProgressIndex,
    /// Where the groups have ended, and so where the next group of each partition must start.
    ends: BTreeMap<PartitionId, PartitionStart>,
    /// Whether every group began where the previous one ended.
    is_linked: bool,
}

impl GroupChain {
    /// Advances `ends` past the next group, and sends that group back to `decode` if it has assumed a wrong start.
    fn link_group(
        &mut self,
        plan: &Plan,
        group: GroupTask,
        decoded: &EventTotals,
        outbox: &mut StepOutbox,
    ) -> anyhow::Result<()> {
        let mut starts = BTreeMap::new();
        let mut has_right_starts = true;
        for (&partition, span) in &decoded.facts.partitions {
            // The group's first record in the partition, and the time at which it became visible to reads.
            let Some((offset, applied_at)) = span.first else { continue };
            let partition_start = PartitionStart { cursor: LogCursor::start(0), first_offset: None };
            let linked_end = self.ends.entry(partition).or_insert(partition_start);
            starts.insert(partition, *linked_end);
            let assumed_wrong_max = span.start.max != linked_end.cursor.max;
            let overlaps_previous = span.start.next < linked_end.cursor.next;
            if assumed_wrong_max || overlaps_previous {
                has_right_starts = false;
            }

            let previous_applied_at =
                self.all.facts.partitions.get(&partition).map_or(Timestamp::MIN, |earlier| earlier.last_applied_at);
            // Records must become visible in the order of their offsets. For records from before the cluster's first
            // start, `applied_at` is derived from the maximum event time, so the order can only be checked if all
            // starts were right.
            let can_check_order = self.is_linked && has_right_starts;
            if can_check_order && applied_at < previous_applied_at {
                return Err(out_of_order(plan, partition, offset, applied_at, previous_applied_at));
            }

            // If the group has not raised the maximum, the value is only its assumption and must be ignored.
            let raised_max = if span.end.max > span.start.max { span.end.max } else { Timestamp::MIN };
            linked_end.cursor = LogCursor { next: span.end.next, max: linked_end.cursor.max.max(raised_max) };
            linked_end.first_offset.get_or_insert(offset);
            self.progress.push(partition, group.number, span);
        }

        if !has_right_starts {
            self.is_linked = false;
            outbox.send(("decode", Some(group.number)), &StepMessage::Group(GroupTask { starts, ..group }))?;
        }
        Ok(())
    }
}

/// The error for a group whose first record became visible at `applied_at`, earlier than the preceding record
/// (`before`).
fn out_of_order(plan: &Plan, id: PartitionId, offset: u64, applied_at: Timestamp, before: Timestamp) -> anyhow::Error {
    let has_recorded_lookups = plan.source(id.source()).is_some_and(|source| source.past.derived.is_recorded);
    let partition = plan.sources.partition_name(id);
    // A record of a derived source counts as visible no earlier than the last record of its parent. A group makes this
    // correction only with the records that it has read itself, so the split causes the disorder, and the history is
    // not at fault.
    if has_recorded_lookups {
        return anyhow::anyhow!("{partition} cannot be split into groups at offset {offset}; increase `group_records`");
    }
    anyhow::anyhow!(TrainingHistoryError::AppliedOutOfOrder { partition, offset, applied_at, before })
}
