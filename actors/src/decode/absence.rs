//! Counts the events that lack the path of a field, and notices a path that has stopped occurring, as after a column was
//! renamed. An absent path reads as null, so nothing else would show that.

use featuregrid_protocol::plan::{FieldSlot, RecordPart, SourcePlan};

use super::field::DecodedField;

/// A path has stopped occurring if its gap is this many times as long as any earlier one. So optional fields, whose
/// gaps end, soon cause no more reports.
const GAP_FACTOR: u64 = 10;
/// The shortest gap that is reported for events. One change is enough with `row_key`, because it removes a value.
const EVENT_GAP_MIN: u64 = 10;

/// The absent paths of one partition.
#[derive(Debug)]
pub struct AbsenceTally {
    paths: Vec<PathGaps>,
    gap_min: u64,
    /// The events so far, less the retracted rows.
    rows: i64,
}

#[derive(Debug, Default)]
struct PathGaps {
    slot: FieldSlot,
    has_occurred: bool,
    /// The number of events since the last one with the path.
    gap: u64,
    longest_gap: u64,
    /// The part of [`AbsenceTally::rows`] that lacks the path.
    lacking_rows: i64,
    /// The events without the path since the last report.
    unreported: u64,
    was_stopped: bool,
}

/// What has happened to one field since its last report.
#[derive(Debug, PartialEq, Eq)]
pub struct AbsenceReport {
    pub slot: FieldSlot,
    pub events: u64,
    /// The length of the gap, if the path has stopped occurring.
    pub stopped_for: Option<u64>,
    /// Whether the path occurs again after it had stopped.
    pub has_resumed: bool,
}

impl PathGaps {
    #[inline]
    fn is_absent(&self, fields: &[DecodedField<'_>]) -> bool {
        matches!(fields.get(self.slot), Some(DecodedField::Missing))
    }
}

impl AbsenceTally {
    /// Nothing is counted for a table of files, whose loader checks the columns.
    pub(super) fn new(source: &SourcePlan) -> Self {
        let has_path = |part| source.files().is_none() && !matches!(part, RecordPart::Record | RecordPart::Lookups);
        let counted = source.slots().enumerate().filter(|(_, field)| has_path(field.from));
        Self {
            paths: counted.map(|(slot, _)| PathGaps { slot, ..PathGaps::default() }).collect(),
            gap_min: if source.has_row_key() { 1 } else { EVENT_GAP_MIN },
            rows: 0,
        }
    }

    #[inline]
    pub(super) fn add(&mut self, fields: &[DecodedField<'_>]) {
        self.rows += 1;
        for path in &mut self.paths {
            if path.is_absent(fields) {
                path.gap += 1;
                path.lacking_rows += 1;
                path.unreported += 1;
            } else if path.gap > 0 || !path.has_occurred {
                path.has_occurred = true;
                path.longest_gap = path.longest_gap.max(path.gap);
                path.gap = 0;
            }
        }
    }

    /// Subtracts the version of a row that a change has replaced.
    pub(super) fn retract(&mut self, fields: &[DecodedField<'_>]) {
        self.rows -= 1;
        for path in &mut self.paths {
            path.lacking_rows -= i64::from(path.is_absent(fields));
        }
    }

    /// The reports of the fields that have any news.
    pub fn take_reports(&mut self) -> Vec<AbsenceReport> {
        let mut reports = Vec::new();
        for path in &mut self.paths {
            let is_stopped = path.has_occurred && path.gap >= self.gap_min + GAP_FACTOR * path.longest_gap;
            let has_resumed = path.was_stopped && !is_stopped;
            path.was_stopped = is_stopped;

            let events = std::mem::take(&mut path.unreported);
            if events > 0 || has_resumed {
                let stopped_for = is_stopped.then_some(path.gap);
                reports.push(AbsenceReport { slot: path.slot, events, stopped_for, has_resumed });
            }
        }
        reports
    }

    /// Returns the net number of rows since the last call, and passes that of the rows without each path to `visit`.
    pub(crate) fn take_rows(&mut self, mut visit: impl FnMut(FieldSlot, i64)) -> i64 {
        for path in self.paths.iter_mut().filter(|path| path.lacking_rows != 0) {
            visit(path.slot, std::mem::take(&mut path.lacking_rows));
        }
        std::mem::take(&mut self.rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_stops_only_after_it_has_occurred_and_with_an_unusual_gap() {
        let mut tally = AbsenceTally { paths: vec![PathGaps::default()], gap_min: EVENT_GAP_MIN, rows: 0 };
        let mut report = |count, field: DecodedField<'_>| {
            for _ in 0..count {
                tally.add(std::slice::from_ref(&field));
            }
            tally.take_reports().pop().map(|report| (report.events, report.stopped_for, report.has_resumed))
        };
        assert_eq!(report(12, DecodedField::Missing), Some((12, None, false)));
        assert_eq!(report(500, DecodedField::Null), None);
        assert_eq!(report(129, DecodedField::Missing), Some((129, None, false)));
        assert_eq!(report(1, DecodedField::Missing), Some((1, Some(130), false)));
        assert_eq!(report(0, DecodedField::Missing), None);
        assert_eq!(report(1, DecodedField::Int(1)), Some((0, None, true)));
    }
}
