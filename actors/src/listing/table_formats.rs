//! Detects and refuses Delta Lake, Hudi and Iceberg tables. These formats retain replaced files, which only their logs
//! identify, so reading the folder as plain files would return wrong rows.

use super::{FileTree, ListingError, SourceFile, is_hidden_folder};

/// The log folder of each format, and the format's name as the error message uses it.
const LOG_FOLDERS: [(&str, &str); 2] = [("_delta_log", "a Delta"), (".hoodie", "a Hudi")];
const ICEBERG: &str = "an Iceberg";
const ICEBERG_LOG: &str = "metadata";
/// How many names to check in a possible Iceberg metadata folder. One page of a bucket listing is enough, because
/// nearly all files in such a folder are recognizable.
const ICEBERG_NAMES: usize = 1000;

pub(super) fn is_log_folder(folder: &str) -> bool {
    LOG_FOLDERS.iter().any(|(log, _)| *log == folder)
}

/// Fails if such a table is at, below or above the path.
pub(super) fn refuse(tree: &impl FileTree, files: &[SourceFile]) -> Result<(), ListingError> {
    let refusal = |format: &str, log: &str| {
        Err(ListingError::Refused(format!(
            "{log} shows {format} table, whose files include replaced and deleted rows; read it as an Arrow stream in Python, and pass that to `import_events`, `training_set` or `export_table`, as in the guide \"Lakehouses and warehouses\""
        )))
    };
    if let Some((format, log)) = files.iter().find_map(|file| format_of_log(&file.name)) {
        return refusal(format, log);
    }

    // The path may be a subfolder of a table, so check each ancestor.
    let mut above = String::new();
    for child in tree.components().into_iter().rev() {
        above.push_str("../");
        for (log, format) in LOG_FOLDERS {
            if !tree.find(&format!("{above}{log}/"), 1)?.is_empty() {
                return refusal(format, &format!("{above}{log}"));
            }
        }
        let log = format!("{above}{ICEBERG_LOG}");
        // `metadata` is a common name, so check it only if the path goes through one of Iceberg's two folders.
        if ["data", ICEBERG_LOG].contains(&child)
            && tree.find(&format!("{log}/"), ICEBERG_NAMES)?.iter().any(|file| is_of_iceberg(&file.name))
        {
            return refusal(ICEBERG, &log);
        }
    }
    Ok(())
}

/// If the file is part of a table's log, returns the format and the log's folder: `t/_delta_log` for
/// `t/_delta_log/0.json`. A table inside a hidden folder is ignored, because its data files are not listed.
fn format_of_log(name: &str) -> Option<(&'static str, &str)> {
    let mut start = 0;
    for (end, _) in name.match_indices('/') {
        let folder = &name[start..end];
        if let Some(&(_, format)) = LOG_FOLDERS.iter().find(|(log, _)| *log == folder) {
            return Some((format, &name[..end]));
        }
        if folder == ICEBERG_LOG && is_of_iceberg(name) {
            return Some((ICEBERG, &name[..end]));
        }
        if is_hidden_folder(folder) {
            return None;
        }
        start = end + 1;
    }
    None
}

/// Whether the name is Iceberg metadata: a table version, a manifest list, or the first manifest of a commit.
fn is_of_iceberg(name: &str) -> bool {
    [".metadata.json", ".metadata.json.gz", "-m0.avro"].iter().any(|end| name.ends_with(end))
        || (name.contains("/snap-") && name.ends_with(".avro"))
}
