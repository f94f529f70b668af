//! Rewrites a payload into one payload for each of its rows, in which every list on the path of `explode` is replaced by
//! one of its elements. Fields are then read as in any other record.

use std::collections::BTreeMap;

use featuregrid_protocol::plan::{PathStep, ReadingVersion};
use serde_json::value::RawValue;

/// The rows of a valid JSON value, in order.
pub(crate) fn rows(value: &str, path: &[PathStep], reading: ReadingVersion) -> Vec<String> {
    let inner = serde_json::from_str::<String>(value).ok().filter(|text| {
        let is_json = serde_json::from_str::<&RawValue>(text).is_ok_and(|json| json.get().starts_with(['[', '{']));
        is_json && reading == ReadingVersion::Two
    });
    let value = inner.as_deref().unwrap_or(value);
    match (path.first(), elements(value)) {
        _ if value == "null" => Vec::new(),
        (Some(PathStep::Index(_)), _) | (_, None) => rows_of_element(value, path, reading),
        (_, Some(list)) => list.iter().flat_map(|element| rows_of_element(element, path, reading)).collect(),
    }
}

fn rows_of_element(element: &str, path: &[PathStep], reading: ReadingVersion) -> Vec<String> {
    let Some((step, rest)) = path.split_first() else { return vec![element.to_owned()] };
    let Some(child) = child(element, step) else { return Vec::new() };
    // The child is a slice of the element.
    let start = child.as_ptr().addr() - element.as_ptr().addr();
    let replaced = |row: String| [&element[..start], &row, &element[start + child.len()..]].concat();
    rows(child, rest, reading).into_iter().map(replaced).collect()
}

fn child<'a>(value: &'a str, step: &PathStep) -> Option<&'a str> {
    match step {
        PathStep::Name(name) => {
            Some(serde_json::from_str::<BTreeMap<String, &RawValue>>(value).ok()?.remove(name)?.get())
        }
        PathStep::Index(index @ 0..) => elements(value)?.into_iter().nth(*index as usize),
        PathStep::Index(index) => elements(value)?.into_iter().nth_back(index.unsigned_abs() as usize - 1),
    }
}

fn elements(value: &str) -> Option<Vec<&str>> {
    Some(serde_json::from_str::<Vec<&RawValue>>(value).ok()?.into_iter().map(RawValue::get).collect())
}
