//! Which records a scan reads. The event at offset n has the time of n hours, far more than any lateness.

use std::collections::BTreeMap;

use featuregrid_protocol::history::HistoryLink;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::time::Span;

use super::*;

const PARTITION: PartitionId = PartitionId(0);

fn hour(hours: u64) -> Timestamp {
    Timestamp(0) + Span::seconds(3600 * hours as i64)
}

fn cursor(next: Offset) -> LogCursor {
    LogCursor { next, max: next.checked_sub(1).map_or(Timestamp::MIN, hour) }
}

fn bounds(hours: Range<u64>) -> ScanBounds {
    ScanBounds {
        plan: Arc::new(featuregrid_fixtures::plan()),
        source: SourceId(0),
        ends: BTreeMap::new(),
        from: hour(hours.start),
        to: hour(hours.end),
        known_at: Timestamp::MAX,
        records_max: u64::MAX,
    }
}

/// The file of the hundred offsets from `from` on.
fn file(from: Offset, is_missing: bool) -> (ListedHistoryFile, HistoryFileMetadata) {
    let link = |LogCursor { next, max }| HistoryLink { next, max, logged: Timestamp(0), applied: max };
    let footer = HistoryFileMetadata {
        index: ControlIndex(0),
        from: link(cursor(from)),
        to: link(cursor(from + 100)),
        records: 100,
        events: 100,
        late: 0,
        dead_lettered: 0,
        tombstones: 0,
        is_missing,
        last: None,
        replayed: None,
        newest_lost: None,
    };
    (ListedHistoryFile { name: footer.from.file("payments", PARTITION), bytes: 0 }, footer)
}

fn shown(stretches: &[ScanStretch]) -> String {
    let show = |ScanStretch { cursors, content, .. }: &ScanStretch| match content {
        StretchContent::Log { first } => format!("log {first}..{}", cursors.end.next),
        _ => format!("file {}..{}", cursors.start.next, cursors.end.next),
    };
    stretches.iter().map(show).collect::<Vec<_>>().join(", ")
}

/// What is read of a partition that ends at `end`, if the event history has these files.
fn selected(bounds: &ScanBounds, end: Offset, files: &[(ListedHistoryFile, HistoryFileMetadata)]) -> String {
    let mut walk = BackwardWalk::new(bounds, PARTITION, cursor(end));
    let mut older = files.iter().rev();
    while walk.needs_more() {
        let Some((file, footer)) = older.next() else { return shown(&walk.finish_with_log(0)) };
        walk.add_file(file, footer);
    }
    shown(&walk.finish())
}

#[test]
fn only_files_with_events_of_the_window_are_read() {
    let files = [0, 100, 200, 300].map(|from| file(from, false));
    assert_eq!(selected(&bounds(250..999), 450, &files), "file 200..300, file 300..400, log 400..450");
    assert_eq!(selected(&bounds(150..250), 450, &files), "file 100..200, file 200..300");
    assert_eq!(selected(&bounds(250..999), 350, &files), "file 200..300, file 300..350");
    let earlier = ScanBounds { known_at: hour(250), ..bounds(150..999) };
    assert_eq!(selected(&earlier, 450, &files), "file 100..200, file 200..300");
}

#[test]
fn the_log_has_what_the_history_lacks() {
    // The file of the offsets from 300 on is damaged.
    let files = [file(100, false), file(200, true), file(400, false)];
    let expected = "log 0..100, file 100..200, log 200..300, log 300..400, file 400..500";
    assert_eq!(selected(&bounds(50..999), 500, &files), expected);
}

#[test]
fn partitions_share_the_limit_and_keep_their_newest_records() {
    let limited = |hours, records_max| {
        let log = |end| vec![ScanStretch::log(PARTITION, cursor(0)..cursor(end))];
        let stored = |from| ScanStretch {
            content: StretchContent::History(file(from, false).0),
            ..ScanStretch::log(PARTITION, cursor(from)..cursor(from + 100))
        };
        let partitions = vec![log(1000), vec![stored(0), stored(100)], log(10)];
        let mut report = ScanReport::default();
        let remaining = within_limit(partitions, &ScanBounds { records_max, ..bounds(hours) }, &mut report);
        (shown(&remaining), report.gap.is_some())
    };
    assert_eq!(limited(0..999, 1210), ("log 0..10, file 0..100, file 100..200, log 0..1000".into(), false));
    // A file is read whole or not at all, and the next partition gets what that leaves.
    assert_eq!(limited(0..999, 310), ("log 0..10, file 100..200, log 800..1000".into(), true));
    assert!(!limited(150..999, 310).1, "the file that is left out has no event of the window");
}
