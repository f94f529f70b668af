//! Tests which files of a folder count.

use std::cell::Cell;

use super::*;

const QUERY: &str = "0a1b2c3d-0000-4000-8000-123456789abc";

struct MemoryTree {
    path: &'static str,
    /// The whole name and the content of each file.
    all: Vec<(String, String)>,
    searches: Cell<usize>,
}

impl MemoryTree {
    /// Each file is `NAME` or `NAME CONTENT`.
    fn new(path: &'static str, files: &[&str]) -> Self {
        let parts = files.iter().map(|file| file.split_once(' ').unwrap_or((file, "rows")));
        Self { path, all: parts.map(|(name, text)| (name.into(), text.into())).collect(), searches: Cell::new(0) }
    }

    fn resolve(&self, name: &str) -> String {
        let (levels, rest) = split_ascent(name);
        let components = self.components();
        path_below(&components[..components.len() - levels].join("/"), rest)
    }
}

fn file(name: String, text: &str) -> SourceFile {
    SourceFile { name, bytes: text.len() as u64, modified: Timestamp(0), etag: String::new() }
}

impl FileTree for MemoryTree {
    fn components(&self) -> Vec<&str> {
        self.path.split('/').collect()
    }

    fn files(&self) -> Result<Vec<SourceFile>, ListingError> {
        let below = self.all.iter().filter_map(|(name, text)| {
            let rest = name.strip_prefix(self.path)?;
            Some(file(if rest.is_empty() { rest } else { rest.strip_prefix('/')? }.to_owned(), text))
        });
        Ok(below.collect())
    }

    fn find(&self, prefix: &str, _: usize) -> Result<Vec<SourceFile>, ListingError> {
        self.searches.update(|count| count + 1);
        let start = self.resolve(prefix);
        let found = |(name, text): &(String, String)| Some(file([prefix, name.strip_prefix(&start)?].concat(), text));
        Ok(self.all.iter().filter_map(found).collect())
    }

    fn read_text(&self, file: &SourceFile) -> Result<String, ListingError> {
        Ok(self.all.iter().find(|(name, _)| *name == self.resolve(&file.name)).unwrap().1.clone())
    }
}

/// The names in angle brackets, or the refusal.
fn listed(path: &'static str, files: &[&str]) -> String {
    match FolderLister::default().list(&MemoryTree::new(path, files)) {
        Ok(listing) => listing.files.iter().map(|file| format!("<{}>", file.name)).collect(),
        Err(refusal) => refusal.to_string(),
    }
}

#[test]
fn side_files_are_left_out_and_files_with_similar_names_are_not() {
    let athena = [".csv", ".csv.metadata", ".metadata", "-manifest.csv"].map(|end| format!("t/{QUERY}{end}"));
    assert_eq!(listed("t", &athena.each_ref().map(String::as_str)), format!("<{QUERY}.csv>"));
    assert_eq!(listed("t", &["t/u_0000_part_00", "t/u_manifest", "t/manifest"]), "<u_0000_part_00>");
    assert_eq!(listed("t", &["t/d=1 ", "t/d=1_$folder$ ", "t/d=1/a", "t/empty "]), "<d=1/a><empty>");
    assert_eq!(listed("t", &["t/_SUCCESS", "t/.a.crc", "t/_tmp/a", "t/_d=1/a", "t/.old/_delta_log/0"]), "<_d=1/a>");
    let own = ["t/a.metadata", "t/ship-manifest.csv", "t/shipping_manifest", "t/metadata/a.json"];
    assert_eq!(listed("t", &own), "<a.metadata><metadata/a.json><ship-manifest.csv><shipping_manifest>");
    assert_eq!(listed("t/_a", &["t/_a"]), "<>");
}

#[test]
fn table_formats_are_refused_at_below_and_above_the_path() {
    for (log, format) in
        [("_delta_log/0.json", "Delta"), (".hoodie/x", "Hudi"), ("metadata/1.metadata.json", "Iceberg")]
    {
        let files = ["lake/t/data/d=1/a", &format!("lake/t/{log}"), "lake/u/a"];
        for path in ["lake", "lake/t", "lake/t/data", "lake/t/data/d=1", "lake/t/data/d=1/a"] {
            let refusal = listed(path, &files);
            assert!(refusal.contains(format) && refusal.contains("export_table"), "{path}: {refusal}");
        }
        assert_eq!(listed("lake/u", &files), "<a>");
    }
    assert_eq!(listed("t/exports", &["t/exports/a", "t/metadata/1.metadata.json"]), "<a>");
}

#[test]
fn only_the_files_that_a_streaming_sink_has_committed_count() {
    let batch = |name: &str, file: &str| format!("s/t/_spark_metadata/{name} v1\n{{\"path\": \"s3a://b/d=1/{file}\"}}");
    let log = [batch("8", "part-0"), batch("9.compact", "part-1"), batch("10", "part-2")];
    let parts = ["s/t/d=1/part-0", "s/t/d=1/part-1", "s/t/d=1/part-2", "s/t/d=1/part-3", "s/u/part-4"];
    let files = [&parts[..], &log.each_ref().map(String::as_str)].concat();
    assert_eq!(listed("s", &files), "<t/d=1/part-1><t/d=1/part-2><u/part-4>");
    assert_eq!(listed("s/t", &files), "<d=1/part-1><d=1/part-2>");
    assert_eq!(listed("s/t/d=1", &files), "<part-1><part-2>");
    assert_eq!(listed("s/t/d=1/part-2", &files), "<>");
    assert!(listed("s/t/d=1/part-3", &files).contains("no file there is committed"));
    assert!(listed("s/t", &[&files[..], &["s/t/mine.csv"]].concat()).starts_with("mine.csv is in"));
    assert!(listed("s/t", &[&files[..], &[&batch("12", "part-3")]].concat()).contains("lacks batch 11"));
}

#[test]
fn only_the_files_that_databricks_has_committed_count() {
    let files = [
        "t/_started_1",
        "t/p-tid-1-failed",
        "t/_started_2",
        r#"t/_committed_2 {"added": ["p-tid-2-new"], "removed": ["p-tid-3-replaced"]}"#,
        "t/p-tid-2-new",
        "t/p-tid-2-retried",
        "t/p-tid-3-replaced",
        "t/p-tid-4-old",
    ];
    assert_eq!(listed("t", &files), "<p-tid-2-new><p-tid-4-old>");
    assert_eq!(listed("t/p-tid-2-new", &files), "<>");
    assert!(listed("t/p-tid-1-failed", &files).contains("no file there is committed"));
    assert!(listed("t", &["t/_committed_5 {", "t/p-tid-5-a"]).starts_with("_committed_5 is damaged"));
}

#[test]
fn an_unchanged_folder_needs_no_search_above_it() {
    let tree = MemoryTree::new("a/t", &["a/t/part"]);
    let mut lister = FolderLister::default();
    let first = lister.list(&tree);
    assert!(tree.searches.take() > 0);
    assert_eq!((lister.list(&tree), tree.searches.get()), (first, 0));
}

#[test]
fn a_marker_that_is_older_than_a_file_names_it() {
    let part = |modified| SourceFile { modified: Timestamp(modified), ..file("d=1/part".into(), "rows") };
    let doubt = |files: &[SourceFile]| FolderListing::of_plain_files(files).incompleteness();
    assert_eq!(doubt(&[part(0), file(SUCCESS.into(), "")]), None);
    assert_eq!(doubt(&[file(String::new(), "rows")]), None);
    assert!(doubt(&[part(0)]).unwrap().starts_with("write the file _SUCCESS"));
    assert!(doubt(&[part(1), file(SUCCESS.into(), "")]).unwrap().contains("older than d=1/part"));
}
