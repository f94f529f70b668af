//! The `ReplayDeadLetters` call: appends dead letters (records that ingest has rejected) to their topics again.
//!
//! An *import* replaces the events of an interval of time with those from files, so it may already contain the event of
//! a dead letter.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{ObjectKind, SourcePlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::reexamine::{DeadLetterExaminer, ImportOverlap};
use super::replay_ledger::{ReplayLedger, ReplayState};
use super::rights::{CallerRights, RecordRights};
use crate::ingest::dead_letters::erasure::DeadLetterEraser;
use crate::ingest::dead_letters::{DeadLetter, DeadLetterError};
use crate::node::Node;

/// The number of dead letters replayed per batch.
const REPLAY_RECORDS: usize = 256;

struct DeadLetterReplay<'a> {
    node: &'a Node,
    selection: &'a DeadLetterSelection,
    dry_run: bool,
    examiner: DeadLetterExaminer,
    eraser: DeadLetterEraser,
    ledger: ReplayLedger<'a>,
    batch: Vec<DeadLetter>,
    /// The lowest offset of a dead letter in each partition, whether it is selected or not.
    oldest: BTreeMap<PartitionId, Offset>,
    /// The number of records selected for the replay. A dry run counts these records, but appends none.
    matched: u64,
    replayed: u64,
    /// The number of matched records whose event time an import covers.
    after_import: u64,
    /// The matched late records of sources with an `event_id`, which may be copies whose ids have expired.
    late_with_id: u64,
    /// The records that were left out, because a later import has replaced them.
    replaced: u64,
    /// The records that were left out, because they belong to erased keys.
    erased: u64,
    /// The dead letters of stopped, removed and replaced sources.
    unread: u64,
    /// The records that were left out, because another replay has claimed them.
    claimed: u64,
    /// The records that were left out, because nothing tells whether they were replayed.
    unknown: u64,
}

/// The dead letters that a caller has requested and is allowed to access.
pub(super) struct DeadLetterSelection {
    filter: v1::DeadLetterFilter,
    /// The selected sources, or `None` for all.
    sources: Option<Vec<SourceId>>,
}

/// What a caller wants to do with dead letters.
#[derive(Clone, Copy)]
pub(super) enum DeadLetterUse {
    List,
    Replay,
}

impl DeadLetterSelection {
    pub(super) fn new(
        node: &Node,
        caller: &CallerIdentity,
        filter: v1::DeadLetterFilter,
        purpose: DeadLetterUse,
    ) -> Result<Self, Status> {
        let plan = node.router.plan();
        let rights = CallerRights::new(caller, &plan, &[AccessRole::Operate]);
        if let Some(source) = &filter.source {
            rights.require(ObjectKind::Source, source)?;
        } else if !rights.is_limited() {
            return Ok(Self { filter, sources: None });
        }

        // Select the named source, or else each source that the caller's limited rights cover.
        let names = filter.source.as_deref().map_or_else(|| plan.object_names(ObjectKind::Source), |name| vec![name]);
        let ids = names
            .into_iter()
            .filter(|name| rights.covers(ObjectKind::Source, name))
            .filter_map(|name| plan.sources.id_of(name));
        let mut sources = Vec::new();
        for source in ids {
            let records = RecordRights::new(node, caller, &plan, source);
            let allowed = match purpose {
                DeadLetterUse::List => records.require_reading(),
                DeadLetterUse::Replay => records.require_appending(AccessRole::Operate),
            };
            match allowed {
                Ok(()) => sources.push(source),
                Err(denial) if filter.source.is_some() => return Err(denial),
                Err(_) => {}
            }
        }
        Ok(Self { sources: Some(sources), filter })
    }

    pub(super) fn matches(&self, dead_letter: &DeadLetter) -> bool {
        let Self { filter, sources } = self;
        sources.as_ref().is_none_or(|sources| sources.contains(&dead_letter.partition.source()))
            && filter.reason.as_ref().is_none_or(|reason| *reason == dead_letter.reason)
            && filter.partition.is_none_or(|number| number == dead_letter.partition.number())
            && filter.offset.is_none_or(|offset| offset == dead_letter.offset)
    }
}

/// Appends the matching dead letters that were not replayed yet.
pub(super) fn replay(
    node: &Node,
    selection: &DeadLetterSelection,
    dry_run: bool,
) -> Result<v1::ReplayDeadLettersResponse, DeadLetterError> {
    let examiner =
        DeadLetterExaminer::new(node.plans.latest(), OfflineSchemas::new(Some(Arc::clone(&node.objects)), None));
    let mut replay = DeadLetterReplay {
        node,
        selection,
        dry_run,
        examiner,
        eraser: DeadLetterEraser::latest(&node.plans, &node.objects),
        ledger: ReplayLedger::open(node)?,
        batch: Vec::new(),
        oldest: BTreeMap::new(),
        matched: 0,
        replayed: 0,
        after_import: 0,
        late_with_id: 0,
        replaced: 0,
        erased: 0,
        unread: 0,
        claimed: 0,
        unknown: 0,
    };

    let mut added = Ok(());
    node.dead_letters.for_each(&mut |dead_letter| {
        added = replay.add(dead_letter);
        added.is_ok()
    })?;
    added?;
    replay.flush()?;

    let reply = v1::ReplayDeadLettersResponse {
        matched: replay.matched,
        replayed: replay.replayed,
        warnings: replay.warnings(),
    };
    if !dry_run {
        let needed_from = needed_marks(node, &replay.oldest);
        replay.ledger.finish(needed_from.as_ref())?;
    }
    Ok(reply)
}

/// Whether other nodes may have dead letters that this node cannot see.
fn has_only_own_dead_letters(node: &Node) -> bool {
    node.dead_letter_topic.is_none() && node.cluster_members.is_some()
}

/// The offsets from which marks are needed: those of the `oldest` dead letters, and those of the records that the log
/// still has, which may be rejected again. `None` if other nodes have dead letters in their own files.
fn needed_marks(node: &Node, oldest: &BTreeMap<PartitionId, Offset>) -> Option<OffsetVector> {
    if has_only_own_dead_letters(node) {
        return None;
    }
    let mut needed_from = OffsetVector::default();
    for partition in node.progress.readable_partitions() {
        let earliest = node.log.bounds(partition).ok()?.earliest;
        needed_from.0.insert(partition, oldest.get(&partition).map_or(earliest, |offset| earliest.min(*offset)));
    }
    Some(needed_from)
}

impl DeadLetterReplay<'_> {
    fn add(&mut self, dead_letter: DeadLetter) -> Result<(), DeadLetterError> {
        let node = self.node;
        let DeadLetter { partition, offset, .. } = dead_letter;
        let oldest = self.oldest.entry(partition).or_insert(offset);
        *oldest = offset.min(*oldest);

        // Records of tables and derived sources are never replayed: an old row would replace a newer one, and the
        // parent of a derived source would get the event twice.
        let plan = node.plans.latest();
        let source = plan.source(dead_letter.partition.source());
        let is_table_or_derived = source.is_some_and(SourcePlan::has_segments);
        // The topic of a stopped source may be left, and a later source of the same name reads the originals itself.
        let is_unread = source
            .is_some_and(|source| source.has_ended() || source.stop_offsets().is_some() || source.awaits_takeover())
            || plan.sources.is_being_replaced(dead_letter.partition.source());
        if is_unread && !is_table_or_derived && self.selection.matches(&dead_letter) {
            self.unread += 1;
        }
        if is_table_or_derived || is_unread || dead_letter.payload.is_none() || !self.selection.matches(&dead_letter) {
            return Ok(());
        }
        match self.ledger.state(partition, offset)? {
            ReplayState::Pending => {}
            ReplayState::Replayed => return Ok(()),
            ReplayState::Claimed => {
                self.claimed += 1;
                return Ok(());
            }
            ReplayState::Unknown if self.selection.filter.offset.is_none() => {
                self.unknown += 1;
                return Ok(());
            }
            ReplayState::Unknown if self.dry_run => {}
            ReplayState::Unknown => self.ledger.release(partition, offset)?,
        }

        let Some(dead_letter) = self.eraser.filter(dead_letter)? else {
            self.erased += 1;
            return Ok(());
        };
        match self.examiner.import_overlap(&dead_letter) {
            // A record that an import has replaced is replayed only if the caller selects it by its offset.
            Some(ImportOverlap::Replaced) if self.selection.filter.offset.is_none() => {
                self.replaced += 1;
                return Ok(());
            }
            Some(_) => self.after_import += 1,
            None => {}
        }

        let has_event_id = source.is_some_and(|source| source.event_id.is_some());
        self.late_with_id += u64::from(has_event_id && dead_letter.reason == "late");
        self.matched += 1;
        if !self.dry_run {
            self.batch.push(dead_letter);
        }
        if self.batch.len() >= REPLAY_RECORDS { self.flush() } else { Ok(()) }
    }

    /// Removes from the batch what has been erased since the batch was started.
    fn follow_erasures(&mut self) -> Result<(), DeadLetterError> {
        if self.eraser.is_latest(&self.node.plans) {
            return Ok(());
        }

        self.eraser = DeadLetterEraser::latest(&self.node.plans, &self.node.objects);
        let count = self.batch.len();
        self.batch = self
            .batch
            .drain(..)
            .filter_map(|dead_letter| self.eraser.filter(dead_letter).transpose())
            .collect::<Result<_, _>>()?;
        let erased = (count - self.batch.len()) as u64;
        self.matched -= erased;
        self.erased += erased;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DeadLetterError> {
        self.follow_erasures()?;
        if self.batch.is_empty() {
            return Ok(());
        }

        let selected = self.batch.len() as u64;
        let replayed = self.ledger.replay(std::mem::take(&mut self.batch))?;
        self.replayed += replayed;
        // A concurrent replay has taken the others.
        self.matched -= selected - replayed;
        Ok(())
    }

    fn warnings(&self) -> Vec<String> {
        let Self { after_import, late_with_id, replaced, erased, unread, claimed, unknown, .. } = *self;
        let twice = (after_import > 0).then(|| format!(
            "{after_import} of the records fall within the time range of an import; if its files also contain them, they are counted twice, even with an `event_id`, and otherwise they are counted only while the event history or the topic has them; to resolve this, import that time range again with --from and --until"
        ));
        let copies = (late_with_id > 0).then(|| format!(
            "{late_with_id} of the records were late, so their `event_id` may have expired; if one is a duplicate of an event that was already counted, features count it twice; check them with `featuregrid dlq ls` before a replay, and give the source a `dedup_window` that covers the delay of duplicates"
        ));
        let left_out = (replaced > 0).then(|| format!(
            "{replaced} records were skipped, because their time range was imported after they arrived; if the files lack one, select it with --partition and --offset"
        ));
        let erased =
            (erased > 0).then(|| format!("{erased} of the records were skipped, because their keys were erased"));
        let unread = (unread > 0).then(|| {
            format!("{unread} records were skipped, because their source is stopped, removed or being replaced")
        });
        let claimed = (claimed > 0).then(|| format!(
            "{claimed} records were skipped, because another replay has begun to append them; if that was interrupted, repeat the command in five minutes"
        ));
        let unknown = (unknown > 0).then(|| format!(
            "{unknown} records were skipped, because the topic no longer shows whether they were replayed before a restore or an interruption; to replay one anyway, select it with --partition and --offset"
        ));
        let elsewhere = has_only_own_dead_letters(self.node).then(|| {
            "only this node's dead letters are included, because `kafka.dead_letters` is not set; repeat the command with the --address of each other node".to_owned()
        });
        [twice, copies, left_out, erased, unread, claimed, unknown, elsewhere].into_iter().flatten().collect()
    }
}
