//! Parses `row_key` and `delete_if`. With these, each record replaces or deletes a row, and the source is loaded like a
//! table whose current rows are aggregated.

use super::table::{self, TableDraft};
use super::{SourceDraft, SourceKindDraft, expression, keep_before, words};
use crate::definition::draft::DraftText;
use crate::definition::shape::YamlSection;
use crate::diagnostics::errors::ErrorCollector;
use crate::format_level::FormatLevel;
use crate::limits::JOIN_KEYS_MAX;
use crate::plan::{ReadingVersion, RowShare, TablePlan};

const NEVER_LATE: &str = "no row is late, however old it is";
const REPLACES_ITSELF: &str = "a repeated record only replaces its row";
/// The source settings that cannot be combined with `row_key`, each with the reason.
const REFUSED_KEYS: [(&str, &str); 8] = [
    ("push_returns", "pushing a row returns no features"),
    ("event_id", REPLACES_ITSELF),
    ("dedup_window", REPLACES_ITSELF),
    ("explode", "each record is one row"),
    ("allowed_lateness", NEVER_LATE),
    ("lateness_clock", NEVER_LATE),
    ("late_policy", NEVER_LATE),
    ("undated", "a row is checked against its load time"),
];

pub(super) fn read(
    section: &YamlSection<'_>,
    source: &mut SourceDraft,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) {
    let Some(node) = section.get("row_key") else {
        table::refuse_keys(section, &["keep_before"], "needs `row_key`; remove it", errors);
        let why = "needs `row_key`; add the fields that identify a row, or select events with `where`";
        return table::refuse_keys(section, &["delete_if"], why, errors);
    };

    errors.require_level(FormatLevel::FOUR, node.at, "`row_key`");
    for (key, why) in REFUSED_KEYS {
        table::refuse_keys(section, &[key], &format!("does not work with `row_key`, because {why}; remove it"), errors);
    }
    if source.reading.value == ReadingVersion::One {
        table::refuse_keys(section, &["reading"], "must be 2 with `row_key`; write `reading: 2`", errors);
    }

    // The rows always come from a topic, and have an event timestamp of their own.
    let has_files = false;
    let is_dated = true;
    table::place_fields(source, has_files, is_dated, errors);

    let row_key = words(node, &section.label("row_key"), "[order_id]", JOIN_KEYS_MAX, errors).unwrap_or_default();
    let delete_if =
        section.get("delete_if").and_then(|node| expression(node, &section.label("delete_if"), text, errors));
    let timestamp = source.event_timestamp.as_ref().map(|field| &field.value);
    let keeps_before = keep_before::read(section, source.fields.as_deref(), timestamp, errors);
    // A source cannot configure the other table settings. Old rows are retained for the source's `slack`, which is how far
    // back a read may look. The limits on missing and rejected rows are the defaults of a table.
    let plan = TablePlan {
        files: None,
        dated: None,
        keep: source.slack.value,
        max_missing: RowShare::HALF,
        max_rejected: RowShare::HALF,
        keeps_before,
    };
    source.kind = SourceKindDraft::ChangingRows { row_key, table: TableDraft { delete_if, plan } };
}
