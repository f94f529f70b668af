//! Decides between rows of files that have the same key and, in a dated table (one with a time column), the same
//! timestamp. The latest `created_timestamp` wins, and then the last row in the order of the files.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::shared::SharedVec;
use featuregrid_protocol::time::Timestamp;

use super::spool::SpooledRecord;
use super::table_of;
use crate::decode::{FieldExtractor, RawRecord};
use crate::listing::path_below;

/// Resolves ties and records their outcomes. Files are identified by their index in the listing.
pub(super) struct TieBreaker {
    /// `None` if the table declares no `created_timestamp`.
    created: Option<CreatedTimes>,
    /// The files with a row that has won against one of another file.
    pub(super) hiding: BTreeSet<u32>,
    /// Maps a file that won a tie by order alone to a file that lost with different values, for a warning.
    pub(super) by_order: BTreeMap<u32, u32>,
}

/// Reads the `created_timestamp` of rows, through a copy of the source that has it as event time and no other field.
struct CreatedTimes {
    source: SourcePlan,
    extractor: FieldExtractor,
}

impl TieBreaker {
    pub(super) fn new(source: &SourcePlan) -> Self {
        let created = source.files().and_then(|files| files.created_timestamp.clone()).map(|event_timestamp| {
            let source = SourcePlan { fields: SharedVec::default(), event_timestamp, ..source.clone() };
            CreatedTimes { extractor: FieldExtractor::new(&source, PartitionId::default()), source }
        });
        Self { created, hiding: BTreeSet::new(), by_order: BTreeMap::new() }
    }

    /// Leaves the winner in `best`, and returns whether that is `row`. The rows of one file must come in their order.
    pub(super) fn challenge(&mut self, best: &mut Option<SpooledRecord>, row: SpooledRecord) -> bool {
        let Some(best) = best else {
            *best = Some(row);
            return true;
        };

        let [best_created, row_created] =
            [&*best, &row].map(|row| self.created.as_ref().and_then(|created| created.of(row)));
        // `origin` is the index of the row's file. Within one file, the later row wins.
        let wins = (row_created, row.origin) >= (best_created, best.origin);
        let loser = if wins { std::mem::replace(best, row) } else { row };

        let is_won_by_time = best_created.is_some() && row_created.is_some() && best_created != row_created;
        self.record_outcome(best, &loser, is_won_by_time);
        wins
    }

    fn record_outcome(&mut self, winner: &SpooledRecord, loser: &SpooledRecord, is_won_by_time: bool) {
        if winner.origin != loser.origin {
            self.hiding.insert(winner.origin);
        }
        if !is_won_by_time && winner.effect.values() != loser.effect.values() {
            // The warning names the earliest file that has lost.
            let earliest = self.by_order.entry(winner.origin).or_insert(loser.origin);
            *earliest = loser.origin.min(*earliest);
        }
    }
}

impl CreatedTimes {
    fn of(&self, row: &SpooledRecord) -> Option<Timestamp> {
        let record = RawRecord::from(&row.record);
        let mut fields = Vec::new();
        self.extractor.payload(&record, &mut fields).ok()?;
        self.extractor.complete(&record, &mut fields);
        // The source declares no fields, so the event time is the first extracted value.
        fields[0].event_time(&self.source.event_timestamp.rules, self.source.level)
    }
}

/// The warning about a tie between the files `winner` and `loser`, which may be the same. `folder` is the table's path.
pub(super) fn warning(source: &SourcePlan, folder: &str, winner: &str, loser: &str) -> String {
    let has_created = source.files().is_some_and(|files| files.created_timestamp.is_some());
    let (same, advice) = match table_of(source).dated {
        None => ("key", "remove one"),
        Some(_) if has_created => ("key and timestamp", "give each another `created_timestamp` that can be read"),
        Some(_) => ("key and timestamp", "remove one, or set `created_timestamp`"),
    };
    let [winner, loser] = [winner, loser].map(|name| path_below(folder, name));
    if winner == loser {
        format!("{winner} has different rows with the same {same}, and only one counts; {advice}")
    } else {
        format!("{loser} and {winner} have different rows with the same {same}, and the second counts; {advice}")
    }
}
