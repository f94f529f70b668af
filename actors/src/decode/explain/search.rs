//! Searches a record for the value that a missing path was probably meant to reach.

use std::collections::BTreeSet;

use featuregrid_protocol::diagnostics::suggest;
use featuregrid_protocol::plan::{FieldPlan, PathStep, ReadingVersion, RecordPart};
use serde_json::Value;

use super::one_line;
use crate::decode::field::excerpt;
use crate::decode::json::lenient;
use crate::decode::record::RawRecord;

/// Bounds of the search, which may run on a thread that reads the log.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
const PATHS_MAX: usize = 512;
const NAME_BYTES_MAX: usize = 128;
const DEPTH_MAX: usize = 12;
/// How many existing paths the advice lists if none is similar.
const LISTED_MAX: usize = 8;

/// A path at which the record has a value.
#[derive(Clone, Default)]
struct ExistingPath {
    steps: Vec<PathStep>,
    /// If the path enters a string that contains JSON, the number of steps to the first such string.
    text_at: Option<usize>,
}

impl ExistingPath {
    /// Removes the indexes of the lists that `explode` splits into events, because declared paths omit them. With
    /// `explode: items`, `items[0].price` becomes `items.price`.
    fn drop_exploded_indexes(&mut self, explode: &[PathStep]) {
        let is_index = |step: Option<&PathStep>| matches!(step, Some(PathStep::Index(_)));
        for depth in 0..=explode.len() {
            let is_on_explode_path = self.steps.starts_with(&explode[..depth]);
            // An index in `explode` itself selects one element, so that list is not split.
            let is_split = is_on_explode_path && !is_index(explode.get(depth));
            if is_split && is_index(self.steps.get(depth)) {
                self.steps.remove(depth);
                self.text_at = self.text_at.map(|at| if at > depth { at - 1 } else { at });
            }
        }
    }

    /// If this path equals `wanted` apart from list indexes, returns the innermost list. For `items[0].price` and the
    /// wanted `items.price`, the result is `items`.
    fn list_on<'w>(&self, wanted: &'w [PathStep]) -> Option<&'w [PathStep]> {
        let steps_after_index = self.steps.iter().rev().position(|step| step.name().is_none())?;
        let names = self.steps.iter().filter(|step| step.name().is_some());
        names.eq(wanted).then(|| &wanted[..wanted.len() - steps_after_index])
    }
}

/// Suggests a path for a field that `record` lacks. The result starts with `; `, or is empty.
pub(super) fn advice(field: &FieldPlan, explode: Option<&[PathStep]>, record: &RawRecord<'_>) -> String {
    let mut paths = existing_paths(field, record);
    if let Some(explode) = explode
        && field.from == RecordPart::Payload
    {
        for path in &mut paths {
            path.drop_exploded_indexes(explode);
        }
        let mut seen = BTreeSet::new();
        paths.retain(|path| seen.insert(path.steps.clone()));
    }

    compare(field, &paths).map_or_else(String::new, |advice| format!("; {}", one_line(&advice)))
}

/// The paths that exist in the part of `record` from which `field` is read.
fn existing_paths(field: &FieldPlan, record: &RawRecord<'_>) -> Vec<ExistingPath> {
    match field.from {
        RecordPart::Payload => json_paths(record.payload),
        RecordPart::Key => json_paths(record.key),
        RecordPart::Headers => {
            let names = record.headers.to_vec().into_iter().take(PATHS_MAX).map(|(name, _)| excerpt(name.as_bytes()));
            names.map(|name| ExistingPath { steps: vec![PathStep::Name(name)], text_at: None }).collect()
        }
        RecordPart::Record | RecordPart::Schema | RecordPart::Lookups => Vec::new(),
    }
}

fn json_paths(document: Option<&[u8]>) -> Vec<ExistingPath> {
    let mut paths = Vec::new();
    if let Some(bytes) = document
        && bytes.len() <= DOCUMENT_BYTES_MAX
        && let Ok(value) = serde_json::from_slice::<Value>(lenient::without_prefix(bytes))
    {
        collect(&value, ExistingPath::default(), &mut paths);
    }
    paths
}

/// Picks the best advice: the same path in another spelling, a path through a list, a similar path, or else a sample of
/// the existing paths.
fn compare(field: &FieldPlan, paths: &[ExistingPath]) -> Option<String> {
    let wanted = loose_spelling(&field.path);
    let spellings: Vec<String> = paths.iter().map(|path| loose_spelling(&path.steps)).collect();
    let find =
        |is_meant: &dyn Fn(&str) -> bool| spellings.iter().position(|spelling| is_meant(spelling)).map(|at| &paths[at]);

    if let Some(same) = find(&|spelling| spelling == wanted) {
        // `reading: 1` does not follow paths into strings that contain JSON.
        return Some(match same.text_at {
            Some(at) if field.rules.reading == ReadingVersion::One => {
                format!(
                    "`{}` is a string that contains JSON; reading: 2 looks inside",
                    PathStep::join(&same.steps[..at])
                )
            }
            _ if same.steps == field.path => return None,
            _ => format!("to read the similar field, use path: {}", PathStep::join(&same.steps)),
        });
    }

    if let Some((path, list)) = paths.iter().find_map(|path| Some((path, path.list_on(&field.path)?))) {
        let [path, list] = [&path.steps[..], list].map(PathStep::join);
        return Some(format!("did you mean path: {path}? For one event per element, write explode: {list}"));
    }

    let closest = suggest::closest(&wanted, spellings.iter().map(String::as_str));
    let same_last_name = find(&|spelling| spelling.rsplit('.').next() == wanted.rsplit('.').next());
    if let Some(similar) = same_last_name.or_else(|| find(&|spelling| Some(spelling) == closest)) {
        return Some(format!("did you mean path: {}?", PathStep::join(&similar.steps)));
    }

    let listed: Vec<String> = paths.iter().take(LISTED_MAX).map(|path| PathStep::join(&path.steps)).collect();
    let more = if paths.len() > LISTED_MAX { " and more" } else { "" };
    (!listed.is_empty()).then(|| format!("the record has {}{more}", listed.join(", ")))
}

/// Normalizes a path, ignoring case, underscores, where it is split, and the syntax of JSONPath or JSON Pointer.
fn loose_spelling(path: &[PathStep]) -> String {
    let text = PathStep::join(path).to_lowercase().replace('_', "");
    let words = text.split(['.', '/', '[', ']', '"', '\'', '`', '\\', ',', ' ', '$']).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(".")
}

/// Adds the paths of the scalar values in `value` to `paths`. Only the first four elements of a list are searched.
fn collect(value: &Value, at: ExistingPath, paths: &mut Vec<ExistingPath>) {
    if paths.len() >= PATHS_MAX || at.steps.len() > DEPTH_MAX {
        return;
    }

    let below = |step| ExistingPath { steps: at.steps.iter().cloned().chain([step]).collect(), text_at: at.text_at };
    match value {
        Value::Object(members) => {
            for (name, member) in members.iter().filter(|(name, _)| name.len() <= NAME_BYTES_MAX).take(PATHS_MAX) {
                collect(member, below(PathStep::Name(name.clone())), paths);
            }
        }
        Value::Array(elements) => {
            for (index, element) in (0..4).zip(elements) {
                collect(element, below(PathStep::Index(index)), paths);
            }
        }
        Value::String(text) if text.starts_with(['{', '[']) => match serde_json::from_str::<Value>(text) {
            Ok(embedded) => {
                let text_at = at.text_at.or(Some(at.steps.len()));
                collect(&embedded, ExistingPath { text_at, ..at }, paths);
            }
            Err(_) => paths.push(at),
        },
        _ => paths.push(at),
    }
}
