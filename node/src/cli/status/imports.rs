//! The part of `featuregrid status` about imports: each interval with its rows.

use featuregrid_base::say;
use featuregrid_protocol::import::ImportId;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::ImportedInterval;
use serde_json::{Value, json};

use crate::cli::output::table;

/// A table has the latest intervals of each source: a quarter of daily appends.
const SHOWN_MAX: usize = 92;

fn time(micros: Option<i64>) -> Option<String> {
    micros.map(|micros| Timestamp(micros).to_string())
}

pub(super) fn as_json(intervals: &[ImportedInterval]) -> Value {
    let interval = |it: &ImportedInterval| {
        json!({
            "source": it.source, "from": time(it.from_micros), "until": time(Some(it.until_micros)), "rows": it.rows,
            "newest_event": time(it.newest_micros), "has_gap": it.has_gap, "files": ImportId(it.import).to_string(),
        })
    };
    intervals.iter().map(interval).collect()
}

pub(super) fn show(intervals: &[ImportedInterval]) {
    let row = |it: &ImportedInterval| {
        let times = [it.from_micros, Some(it.until_micros), it.newest_micros];
        let [from, until, newest] = times.map(|micros| time(micros).unwrap_or_else(|| "-".to_owned()));
        let until = if it.has_gap { format!("{until} (with a gap)") } else { until };
        vec![it.source.clone(), from, until, it.rows.to_string(), newest, ImportId(it.import).to_string()]
    };
    for own in intervals.chunk_by(|one, other| one.source == other.source) {
        let (earlier, latest) = own.split_at(own.len().saturating_sub(SHOWN_MAX));
        say!("");
        table(
            &["import", "from", "until", "rows", "newest event", "files"],
            &latest.iter().map(row).collect::<Vec<_>>(),
        );
        if !earlier.is_empty() {
            let rows: u64 = earlier.iter().map(|interval| interval.rows).sum();
            say!("and {rows} rows in {} earlier intervals, which -o json lists", earlier.len());
        }
    }
}
