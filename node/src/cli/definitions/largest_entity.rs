//! Prints the upper bound of an entity's size, part by part, together with the limit.
//!
//! A view has one or more ladders. A ladder arranges tiles (aggregates of time slices) in levels, each with a tile
//! length (hop) and a retention (span). A page is an entity's state in one ladder: its tiles, the raw rows that are not
//! in a tile yet, and its position in each partition.

use featuregrid_protocol::limits::{ID_BYTES_MAX, ID_OFFSETS_MAX, RECORD_ROWS_MAX};
use featuregrid_protocol::plan::{LargestEntity, LargestPage, Plan, SourcePlan, ViewPlan};
use serde_json::{Value as Json, json};

use crate::cli::output::table;

pub(super) fn as_json(plan: &Plan, view: &ViewPlan) -> Json {
    let source = plan.source_of(view);
    let largest = plan.largest_entity(view);
    let page_json = |page: &LargestPage| {
        let levels = page.levels.iter().map(
            |(level, tiles)| json!({"hop": level.hop.to_string(), "span": level.span.to_string(), "tiles_max": tiles}),
        );
        json!({
            "levels": levels.collect::<Json>(), "bytes_per_tile": page.tile_bytes, "rows_per_tile_max": page.tile_rows,
            "lifetime_bytes": page.lifetime_bytes,
            "raw_rows_max": page.rows, "bytes_per_raw_row": page.row_bytes, "head_bytes": page.head_bytes,
            "bytes_per_position": page.position_bytes, "bytes": page.bytes(),
        })
    };

    // Event ids are stored outside the entities and are bounded per partition.
    let ids = source.event_id.is_some().then(|| {
        let known_for = source.id_retention().to_string();
        json!({"bytes_per_id": ID_BYTES_MAX, "per_partition_max": ids_max(source), "known_for": known_for})
    });
    json!({
        "ladders": largest.pages.iter().map(page_json).collect::<Json>(), "event_ids": ids, "bytes": largest.bytes(),
        "max_entity_bytes": LargestEntity::bytes_max(view.keys.len()),
    })
}

/// The most event ids that a view remembers for one partition. With `explode`, one offset can contain many events.
fn ids_max(source: &SourcePlan) -> u64 {
    if source.explode.is_some() { ID_OFFSETS_MAX * RECORD_ROWS_MAX as u64 } else { ID_OFFSETS_MAX }
}

/// Prints a table for all views.
pub(super) fn show(plan: &Plan) {
    let rows: Vec<Vec<String>> = plan.views.iter().flat_map(|view| rows(plan, view)).collect();
    table(&["view", "part of the largest entity", "maximum", "bytes each", "bytes"], &rows);
}

fn rows(plan: &Plan, view: &ViewPlan) -> Vec<Vec<String>> {
    let cell = |number: Option<u64>| number.map_or(String::new(), |number| number.to_string());
    let row = |part: &str, count: Option<u64>, bytes_each: Option<u64>, bytes: Option<u64>| {
        vec![view.name.clone(), part.to_owned(), cell(count), cell(bytes_each), cell(bytes)]
    };

    let largest = plan.largest_entity(view);
    let mut rows = Vec::new();
    for (index, page) in largest.pages.iter().enumerate() {
        let ladder = if largest.pages.len() == 1 { String::new() } else { format!(", ladder {}", index + 1) };
        let mut add_part = |name: &str, count: u64, bytes_each: u64| {
            rows.push(row(&format!("{name}{ladder}"), Some(count), Some(bytes_each), Some(count * bytes_each)));
        };
        for (level, tiles) in &page.levels {
            add_part(&format!("tiles of {}", level.hop), *tiles, page.tile_bytes);
        }
        if page.lifetime_bytes > 0 {
            add_part("lifetime", 1, page.lifetime_bytes);
        }
        add_part("raw rows", page.rows, page.row_bytes);
        add_part("header and key", 1, page.head_bytes);
        add_part("offsets of a partition", 1, page.position_bytes);
    }

    rows.push(row("total", None, None, Some(largest.bytes())));
    rows.push(row("limit", None, None, Some(LargestEntity::bytes_max(view.keys.len()))));
    let source = plan.source_of(view);
    if source.event_id.is_some() {
        rows.push(row("separately: event ids of a partition", Some(ids_max(source)), Some(ID_BYTES_MAX), None));
    }
    rows
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    const PUSH: &str = include_str!("../../../../tests/data/definitions/push.yaml");

    #[test]
    fn parts_add_up_to_the_total() {
        let longer = PUSH.replacen("windows: [", "windows: [lifetime, 30d, ", 1);
        let old = definition::compile(PUSH, "push.yaml", None, ControlIndex(0)).unwrap();
        let new = definition::compile(&longer, "push.yaml", Some(&old), ControlIndex(1)).unwrap();
        for (plan, ladders) in [(&old, 1), (&new, 2)] {
            let view = &plan.views[0];
            let bytes = plan.largest_entity(view).bytes();
            let rows = rows(plan, view);
            let sum = rows.iter().position(|row| row[1] == "total").unwrap();
            let parts = rows[..sum].iter().map(|row| row[4].parse::<u64>().unwrap());
            assert_eq!((parts.sum::<u64>(), rows[sum][4].parse()), (bytes, Ok(bytes)));

            let report = as_json(plan, view);
            assert_eq!(report["ladders"].as_array().map(Vec::len), Some(ladders));
            let number = |page: &Json, key: &str| page[key].as_u64().unwrap();
            let page = |page: &Json| {
                let tiles: u64 =
                    page["levels"].as_array().unwrap().iter().map(|level| number(level, "tiles_max")).sum();
                let rows = number(page, "raw_rows_max") * number(page, "bytes_per_raw_row");
                let rest = ["lifetime_bytes", "head_bytes", "bytes_per_position"].map(|key| number(page, key));
                tiles * number(page, "bytes_per_tile") + rows + rest.iter().sum::<u64>()
            };
            assert_eq!(report["ladders"].as_array().unwrap().iter().map(page).sum::<u64>(), number(&report, "bytes"));
            assert!(number(&report, "bytes") <= number(&report, "max_entity_bytes"));
            assert_eq!(number(&report["event_ids"], "bytes_per_id"), ID_BYTES_MAX);
        }
    }
}
