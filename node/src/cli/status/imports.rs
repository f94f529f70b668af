//! The part of `featuregrid status` about imports: each interval with its rows.

use featuregrid_base::say;
use featuregrid_protocol::import::ImportId;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::ImportedInterval;
use serde_json::{Value, json};

use crate::cli::output::table;

/// The number of latest intervals that are shown for each source: three months of daily appends.
const SHOWN_MAX: usize = 92;

fn time(micros: Option<i64>) -> Option<String> {
    micros.map(|micros| Timestamp(micros).to_string())
}

pub(super) fn as_json(intervals: &[ImportedInterval]) -> Value {
    let to_json = |interval: &ImportedInterval| {
        json!({
            "source": interval.source, "from": time(interval.from_micros), "until": time(Some(interval.until_micros)),
            "rows": interval.rows, "newest_event": time(interval.newest_micros), "has_gap": interval.has_gap,
            "files": ImportId(interval.import).to_string(),
        })
    };
    intervals.iter().map(to_json).collect()
}

pub(super) fn show(intervals: &[ImportedInterval]) {
    let row = |interval: &ImportedInterval| {
        let times = [interval.from_micros, Some(interval.until_micros), interval.newest_micros];
        let [from, until, newest] = times.map(|micros| time(micros).unwrap_or_else(|| "-".to_owned()));
        let until = if interval.has_gap { format!("{until} (with a gap)") } else { until };
        vec![
            interval.source.clone(),
            from,
            until,
            interval.rows.to_string(),
            newest,
            ImportId(interval.import).to_string(),
        ]
    };

    for of_source in intervals.chunk_by(|one, other| one.source == other.source) {
        let (earlier, latest) = of_source.split_at(of_source.len().saturating_sub(SHOWN_MAX));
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
