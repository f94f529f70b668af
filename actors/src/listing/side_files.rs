//! Recognizes the files without rows that export tools leave next to their data: markers, manifests and temporary
//! files.

use std::collections::BTreeSet;

use featuregrid_protocol::schema::SchemaId;

use super::{SourceFile, split_name};

/// Whether a folder begins with `.` or `_`, as folders of unfinished files do. A Hive partition such as `_day=1` is not
/// hidden.
#[must_use]
pub fn is_hidden_folder(folder: &str) -> bool {
    folder.starts_with(['.', '_']) && !folder.contains('=')
}

/// The files that may have rows.
pub(super) fn data_files(all: &[SourceFile]) -> Vec<SourceFile> {
    let names: BTreeSet<&str> = all.iter().map(|file| file.name.as_str()).collect();
    let is_data = |file: &&SourceFile| {
        let (folder, name) = split_name(&file.name);
        let is_hidden = name.starts_with(['.', '_']) || folder.split('/').any(is_hidden_folder);
        !(is_hidden || stands_for_folder(file, &names) || describes_result(&file.name, &names))
    };
    all.iter().filter(is_data).cloned().collect()
}

/// The rest of each name that begins with `prefix`.
fn continuations<'n>(names: &'n BTreeSet<&str>, prefix: &'n str) -> impl Iterator<Item = &'n str> {
    names.range(prefix..).map_while(move |name| name.strip_prefix(prefix))
}

/// Whether the file is a folder placeholder. Buckets have no folders, so some tools write an empty object for each.
fn stands_for_folder(file: &SourceFile, names: &BTreeSet<&str>) -> bool {
    file.bytes == 0
        && (file.name.ends_with("_$folder$") || continuations(names, &format!("{}/", file.name)).next().is_some())
}

/// Whether the file is a manifest or the metadata of an export.
///
/// - Athena writes `RESULT.metadata` next to the file `RESULT`, or `QUERY_ID.metadata` and `QUERY_ID-manifest.csv`.
/// - Redshift writes `PREFIXmanifest` next to `PREFIX0000_part_00` or `PREFIX000`.
///
/// A user's `shipping_manifest` has no `shipping_000` next to it, and so counts as data.
fn describes_result(path: &str, names: &BTreeSet<&str>) -> bool {
    // A query id is a UUID, which the schema id parser recognizes.
    let is_query_id = |stem: &str| matches!(SchemaId::parse(split_name(stem).1), Some(SchemaId::Guid(_)));
    if let Some(result) = path.strip_suffix(".metadata") {
        return names.contains(result) || is_query_id(result);
    }
    if let Some(prefix) = path.strip_suffix("manifest") {
        return split_name(path).1 == "manifest" || continuations(names, prefix).any(|rest| rest.starts_with("000"));
    }
    path.strip_suffix("-manifest.csv").is_some_and(is_query_id)
}
