//! The loader of a table, which copies a topic or files to the table log: a chain of segments in the object store that
//! all nodes read (`docs/internals/protocols.md`, section T). [`TableLoader`] makes the decisions, and does its I/O
//! through [`LoaderPorts`].
//!
//! A *dated* table takes the time of each row from a column, while an *undated* one mirrors the current content of its
//! source. Each segment stores the loader's position in the source and its *ledger*, which records the loaded files.
//!
//! A loader normally continues from its position. Without one, it makes a *comparison*: it reads the whole source, and
//! appends what differs from the table. A load is *staged* if a backfill makes it under definitions not yet served.
//!
//! - Topics: `topic` follows a topic, and `version_clock` assigns times to its records. `topic_comparison` reads
//!   a whole topic, and `topic_changes` decides how far to trust one that was replaced or has grown.
//!   `earlier_loads` finds the changes that may have been missed before an upgrade.
//! - Files: `files` loads them, `survey` reads them, `verdict` refuses bad ones, and `ties` chooses among duplicate
//!   rows. [`SourceCheck`] applies the same rules to the files of a training set.
//! - Differences between source and table: `compare` for an undated table, and `dated` for a dated one.
//! - Output: `writer` appends segments. `staging` loads a table under definitions that are not served yet.
//! - Order: `time_order` merges the partitions. With `row_key`, `linker` finds the version that each record
//!   replaces. [`CurrentRows`] does the latter for files.
//! - Staleness: [`LoaderLag`] tells any node how far the loader is behind.
//! - Erasure: `erasure` prepares the log. Afterwards, `survey` and `topic_decoder` skip the records of erased keys.
//! - The embedded log: `topic_eraser` removes erased records, and `topic_compactor` replaced ones. `rejected_rows`
//!   finds the rows that a new table would lack after a compaction.

mod before_images;
mod carry_forward;
mod check;
mod compare;
mod current_rows;
mod dated;
mod earlier_loads;
mod erasure;
mod files;
mod linker;
mod loader_lag;
mod offset_gaps;
mod ports;
mod reader_warnings;
mod rejected_rows;
mod spool;
mod staging;
mod survey;
mod ties;
mod time_order;
mod topic;
mod topic_changes;
mod topic_compactor;
mod topic_comparison;
mod topic_decoder;
mod topic_eraser;
mod trial;
mod verdict;
mod version_clock;
mod writer;

use std::sync::Arc;

use featuregrid_protocol::diagnostics::quotation::QuotingMessage;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan, TablePlan, ViewPlan};
use featuregrid_protocol::table_log::{SegmentHead, SourcePosition, TopicLedger};
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::check::{CheckedSource, SourceCheck};
pub use self::current_rows::{CurrentRows, TimedRows};
pub use self::loader_lag::LoaderLag;
pub use self::offset_gaps::BEFORE_COMPACTION;
pub use self::ports::{FileShape, LoadError, LoaderPorts, RecordSort, TopicFingerprints, TopicOffsets, TopicState};
pub use self::rejected_rows::NewlyRejectedRows;
pub use self::staging::TableStaging;
pub use self::topic_compactor::TopicCompactor;
pub use self::topic_eraser::{TopicEraser, TopicSurvey};
pub use self::verdict::{SPILLED_CELL, UNCLEAR_BACKSLASHES};
use self::version_clock::RecentVersions;

/// Why a load runs, which determines how thorough it is. Later variants are more thorough.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LoadMode {
    /// A routine poll. A source that was refused is read again only if it has changed.
    Periodic,
    /// Like `Periodic`, but a refused source is always read again.
    Requested,
    /// Compare the whole source with the table.
    Compare,
    /// Compare, and load a source that would be refused as cut off or wrong.
    Accept,
    /// Compare, and withdraw the rows that the files no longer have. From format level 4 on.
    Prune,
}

impl LoadMode {
    /// Whether the whole source must be compared with the table, even if it seems unchanged.
    fn demands_comparison(self) -> bool {
        self >= Self::Compare
    }

    /// Whether a load in this mode does all that one in the other would.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        // Only `Accept` overrides refusals, so not even `Prune` includes it.
        self == other || (self > other && other != Self::Accept)
    }
}

#[derive(Debug)]
pub struct TableLoader {
    plan: Arc<Plan>,
    source: SourceId,
    /// The number of key ranges in the cluster.
    ranges: u32,
    /// Set while a backfill loads the table under definitions that are not served yet.
    staging: Option<TableStaging>,
    /// The head of the last segment, updated with the source position that has been reached since.
    head: SegmentHead,
    /// The position that was discarded to force a comparison. After the comparison, the loader resumes following the
    /// topic there. `Unknown` if there is none, or if records may have been missed.
    followed: SourcePosition,
    /// The end of the table log when the topic was last followed, and the newest versions up to there.
    recent_versions: Option<(Offset, RecentVersions)>,
    /// The start of the last absence after which the topic was compared before it was followed.
    compared_absence: Option<Timestamp>,
    /// Whether this loader has been at the end of the source.
    is_running: bool,
    /// A hash of the state of the source when it was refused, and the reason.
    refusal: Option<(u64, QuotingMessage)>,
}

impl TableLoader {
    /// `head` is that of the last segment of the table log, or the default if there is none.
    #[must_use]
    pub fn new(
        plan: Arc<Plan>,
        table: &ViewPlan,
        ranges: u32,
        mut head: SegmentHead,
        staging: Option<TableStaging>,
    ) -> Self {
        let source = plan.source_of(table);
        let rules = rules_hash(source, table);

        let cursor = &mut head.cursor;
        // The stored position is valid only under the same definitions, and if no staged load has invalidated it.
        // Discarding the position makes the next load a comparison.
        let has_same_rules = cursor.rules == rules;
        cursor.rules = rules;
        let can_continue = staging::continues(&cursor.ledger, &plan, staging);
        let mut followed =
            if has_same_rules && can_continue { SourcePosition::Unknown } else { std::mem::take(&mut cursor.position) };

        cursor.ledger.topic.may_lack_read_rows |= source.files().is_none() && !(has_same_rules && can_continue);

        // `expired_until` records that a dated table has skipped expired rows. The files of those rows may be gone, so
        // a comparison cannot restore them. The record therefore stays for as long as the table is dated.
        if table_of(source).dated.is_none() {
            cursor.expired_until = None;
        }

        let begins_staged_load = staging.is_some() && !can_continue;
        if table.is_row_view() && begins_staged_load {
            // A source with `row_key`, whose rows are in a hidden row view, is being added. The log lacks the versions
            // from the time in which the source was not declared, so this counts as a first load.
            cursor.first_load = None;
        }
        let was_never_served = staging.is_some_and(|staging| !staging.is_served) && !source.past.was_removed;
        if begins_staged_load && was_never_served && source.level >= FormatLevel::TOPIC_LEDGERS {
            // Any earlier load belongs to a cancelled change, so its records are never used.
            cursor.first_load = None;
            cursor.has_deletion = false;
            cursor.ledger.topic = TopicLedger::default();
            followed = SourcePosition::Unknown;
        }
        // Close the ledger's previous staged load, if any, and record the new one.
        staging::enter(&mut cursor.ledger, &plan, staging);

        let mut loader = Self {
            source: table.source,
            plan,
            ranges,
            staging,
            head,
            followed,
            recent_versions: None,
            compared_absence: None,
            is_running: false,
            refusal: None,
        };
        loader.note_erasures();
        loader
    }

    /// Appends what the source has now and the table log lacks.
    ///
    /// # Errors
    /// After [`LoadError::Interrupted`], continue with a new loader at the end of the table log.
    pub fn load(&mut self, ports: &impl LoaderPorts, mode: LoadMode) -> Result<(), LoadError> {
        self.restore_unerased_rows(ports.now(), mode);
        match self.source_plan().files() {
            Some(_) => self.load_files(ports, mode)?,
            None => self.load_topic(ports, mode)?,
        }
        self.is_running = true;
        Ok(())
    }

    #[must_use]
    pub fn head(&self) -> &SegmentHead {
        &self.head
    }

    fn source_plan(&self) -> &SourcePlan {
        &self.plan.sources[self.source]
    }

    /// Whether the table log may use the features of format level 4: ledgers, file names, withdrawals and staged loads.
    fn has_ledger(&self) -> bool {
        self.source_plan().level >= FormatLevel::TABLE_LEDGERS
    }

    fn has_topic_ledger(&self) -> bool {
        self.source_plan().level >= FormatLevel::TOPIC_LEDGERS
    }

    /// Whether a backfill waits for this load: it is staged, and has not reached the end of the source yet.
    fn is_awaited(&self) -> bool {
        self.head.cursor.ledger.stage.is_some_and(|stage| stage.end.is_none())
    }

    /// Whether the table's rows came from a different source, so that none of them should be retained.
    fn starts_over(&self) -> bool {
        self.is_awaited() && self.staging.is_some_and(|staging| staging.has_new_source)
    }

    /// Refuses a load that would delete too many of the `rows` of the table.
    fn check_missing(&self, missing: u64, rows: u64, mode: LoadMode) -> Result<(), LoadError> {
        let source = self.source_plan();
        let allowed = table_of(source).max_missing;
        if mode == LoadMode::Accept || self.starts_over() || allowed.allows(missing, rows) {
            return Ok(());
        }

        if source.has_row_key() {
            let advice = format!(
                "wait for its snapshot, or delete them with `featuregrid tables sync {} --accept`",
                source.name
            );
            return Err(LoadError::Refused(
                format!("{} lacks {missing} of the {rows} rows; {advice}", source.origin()).into(),
            ));
        }
        Err(LoadError::Refused(format!(
            "{} lacks {missing} of the {rows} rows of the table, and `max_missing` is {allowed}; correct it, raise that share, or delete them with `featuregrid tables sync {} --accept`",
            source.origin(),
            source.name
        ).into()))
    }

    /// Runs `load` and remembers a refusal. A periodic load is skipped if the source was refused in the same `state`.
    fn unless_refused(
        &mut self,
        state: u64,
        mode: LoadMode,
        load: impl FnOnce(&mut Self) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        if mode == LoadMode::Periodic
            && let Some((refused_state, why)) = &self.refusal
            && *refused_state == state
        {
            return Err(LoadError::Refused(why.clone()));
        }

        let loaded = load(self);
        self.refusal = if let Err(LoadError::Refused(why)) = &loaded { Some((state, why.clone())) } else { None };
        loaded
    }
}

/// A hash of the definitions under which a stored position is valid. Lower format levels hash only the topic or path.
fn rules_hash(source: &SourcePlan, table: &ViewPlan) -> u64 {
    let mut text = if source.level >= FormatLevel::TABLE_LEDGERS { source.loading_rules() } else { source.origin() };
    if !table_of(source).keeps_before {
        text += "\nkeep_before: false";
    }
    // The files must be read again when the zones of the fields begin to apply to Parquet.
    if source.has_files_with_zones() && source.level >= FormatLevel::LOCAL_PARQUET_TIMES {
        text += "\nzones apply to Parquet";
    }
    // A table has a single measure, whose id hashes all settings that the stored rows depend on.
    let stored_rows_id = table.measures[0].id;
    xxh3_64_with_seed(text.as_bytes(), stored_rows_id.0)
}

fn table_of(source: &SourcePlan) -> &TablePlan {
    source.table().unwrap_or_else(|| unreachable!("`{}` has a loader, but is not a table", source.name))
}

#[cfg(test)]
mod tests;
