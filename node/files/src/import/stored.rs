//! Writes and reads the files of imports in the object store.
//!
//! An *upload* stores past events as files of rows in time order, with an index of these files. The checksum of the
//! index is the upload's id.
//!
//! ```text
//! ObjectKey::Import(source, id, None)        the index
//! ObjectKey::Import(source, id, Some(100))   the file that begins with row 100 of the upload
//! ```
//!
//! A source's *import* may combine several uploads. Each *interval* of time takes the rows `interval.stored` from one
//! upload. `StoredImport` joins the intervals into one sequence, and numbers their rows anew: an interval begins at
//! `interval.first_row` of that sequence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix, StoredObject};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, list};
use featuregrid_object_store::write::create;
use featuregrid_protocol::codec;
use featuregrid_protocol::erasure::rewritten::has_checksum;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::import::{ImportFile, ImportId, ImportIndex, ImportInterval, ImportTable, ImportedPast};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::{Span, Timestamp};
use futures_util::future::join_all;

use crate::event_files::{ImportBlock, ImportReader};
use crate::stored::DamagedObject;

/// The number of indexes that are requested concurrently. Years of daily appends produce thousands.
const INDEX_REQUESTS_MAX: usize = 32;
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The files of all intervals of a source's import, as one sequence.
#[derive(Debug)]
pub struct StoredImport {
    source: String,
    /// The combined index of all intervals, with rows numbered as in [`ImportedPast`].
    pub index: ImportIndex,
    /// Where each file of `index` is stored, by its first row.
    origins: BTreeMap<Offset, FileOrigin>,
}

/// The stored file that has some rows of an interval.
#[derive(Debug)]
struct FileOrigin {
    id: ImportId,
    /// The file's first row, as numbered in the index of its own upload.
    first_row: Offset,
    /// The number of rows in the file that precede the interval.
    skipped: usize,
    /// The column layouts that the rows of the upload refer to.
    tables: Arc<[ImportTable]>,
}

/// Where a time divides the rows of an import.
#[derive(Clone, Copy, Debug)]
pub struct ImportCut {
    /// The first row from that time on.
    pub row: Offset,
    /// An upper bound on the times of all earlier rows.
    pub newest_before: Timestamp,
    /// The time of `row`, if a file was read to find it.
    pub oldest_after: Option<Timestamp>,
}

impl StoredImport {
    /// Reads the indexes of all intervals. Any error other than a [`StoreTimeoutError`] means that an index is damaged
    /// or gone.
    pub async fn open(store: &dyn ObjectStore, source: &str, import: &ImportedPast) -> anyhow::Result<Self> {
        Self::open_intervals(store, source, import.intervals().collect(), None).await
    }

    /// Opens only the given intervals. `unstored` supplies the index of a new import that is still being checked.
    pub async fn open_intervals(
        store: &dyn ObjectStore,
        source: &str,
        mut intervals: Vec<&ImportInterval>,
        unstored: Option<(ImportId, &ImportIndex)>,
    ) -> anyhow::Result<Self> {
        let until = intervals.last().map_or(Timestamp::MIN, |last| last.until);
        let index = ImportIndex { until, files: Vec::new(), tables: Vec::new() };
        let mut import = Self { source: source.to_owned(), index, origins: BTreeMap::new() };

        intervals.retain(|interval| interval.rows() > 0);
        for batch in intervals.chunks(INDEX_REQUESTS_MAX) {
            let indexes = join_all(batch.iter().map(|interval| read_index(store, source, interval.id, unstored))).await;
            for (interval, index) in batch.iter().zip(indexes) {
                import.add(interval, index?);
            }
        }
        Ok(import)
    }

    /// Appends the files of `index` that overlap the interval, trimmed to it and renumbered.
    ///
    /// For example, an interval covers the rows 150..400 of its upload, and begins at row 1000 of the sequence. A file
    /// with the upload's rows 100..200 then supplies the rows 1000..1050, and its first 50 rows are skipped.
    fn add(&mut self, interval: &ImportInterval, index: ImportIndex) {
        let tables: Arc<[ImportTable]> = index.tables.into();
        let new: Vec<ImportTable> = tables.iter().filter(|table| !self.index.tables.contains(table)).cloned().collect();
        self.index.tables.extend(new);

        for file in index.files {
            // The overlap of the file and the interval, as numbered in the upload.
            let start = file.first_row.max(interval.stored.start);
            let end = (file.first_row + file.rows).min(interval.stored.end);
            let rows = end.saturating_sub(start);
            if rows > 0 {
                let first_row = interval.first_row + start - interval.stored.start;
                self.index.files.push(ImportFile { first_row, rows, newest: file.newest.min(interval.newest), ..file });
                let skipped = (start - file.first_row) as usize;
                let origin =
                    FileOrigin { id: interval.id, first_row: file.first_row, skipped, tables: Arc::clone(&tables) };
                self.origins.insert(first_row, origin);
            }
        }
    }

    /// Finds where `time` divides the import of a source. Reads one file, unless the time lies between two intervals.
    pub async fn cut(store: &dyn ObjectStore, plan: &Plan, id: SourceId, time: Timestamp) -> anyhow::Result<ImportCut> {
        let source = &plan.sources[id];
        let import = source.past.import.as_ref().context("the source has no import")?;
        let just_before = time - Span::TICK;
        let Some(interval) = import.intervals().find(|interval| interval.rows() > 0 && interval.newest >= time) else {
            // All rows are before `time`.
            return Ok(ImportCut { row: import.rows(), newest_before: import.newest(), oldest_after: None });
        };

        let precedes_all_rows = import.oldest.is_some_and(|oldest| time <= oldest);
        // A cut at `Timestamp::MIN` does not take this shortcut, so that reading the first file yields the time of the
        // oldest row.
        let precedes_interval = Timestamp::MIN < time && time <= interval.from;
        if precedes_all_rows || precedes_interval {
            return Ok(ImportCut { row: interval.first_row, newest_before: just_before, oldest_after: None });
        }

        let stored = Self::open_intervals(store, source.import_name(), vec![interval], None).await?;
        let (earlier_files, later_files) = stored.index.split_at(time);
        let mut newest_before = earlier_files.last().map_or(just_before, |file| file.newest);
        let Some(file) = later_files.first() else {
            return Ok(ImportCut { row: interval.end_row(), newest_before, oldest_after: None });
        };

        // The cut lies in this file, before its first row from `time` on.
        let mut row = file.first_row;
        let content = stored.read(store, file).await?;
        for row_time in stored.block(plan, id, file, &content)?.times() {
            if row_time >= time {
                return Ok(ImportCut { row, newest_before, oldest_after: Some(row_time) });
            }
            row += 1;
            newest_before = row_time;
        }
        Ok(ImportCut { row, newest_before, oldest_after: None })
    }

    /// The object key of `file`, which must belong to `self.index`.
    pub fn key(&self, file: &ImportFile) -> ObjectKey {
        let FileOrigin { id, first_row, .. } = self.origins[&file.first_row];
        ObjectKey::Import(self.source.clone(), id, Some(first_row))
    }

    pub async fn read(&self, store: &dyn ObjectStore, file: &ImportFile) -> anyhow::Result<Vec<u8>> {
        read_checked(store, self.key(file), file.checksum).await
    }

    /// Like [`Self::read`], for a caller that has fetched the object.
    pub fn check(
        &self,
        store: &dyn ObjectStore,
        file: &ImportFile,
        found: Option<StoredObject>,
    ) -> anyhow::Result<Vec<u8>> {
        check(store, self.key(file), file.checksum, found)
    }

    /// Decodes the `content` of `file`, without the rows outside its interval.
    pub fn block<'p>(
        &self,
        plan: &'p Plan,
        source: SourceId,
        file: &ImportFile,
        content: &[u8],
    ) -> anyhow::Result<ImportBlock<'p>> {
        let FileOrigin { skipped, tables, .. } = &self.origins[&file.first_row];
        let reader = ImportReader::new(plan, source, tables);
        let block = ImportBlock::new(reader, self.key(file).path().into(), file.first_row, content)?;
        Ok(block.slice(*skipped..skipped + file.rows as usize))
    }
}

async fn read_index(
    store: &dyn ObjectStore,
    source: &str,
    id: ImportId,
    unstored: Option<(ImportId, &ImportIndex)>,
) -> anyhow::Result<ImportIndex> {
    match unstored {
        Some((new, index)) if new == id => Ok(index.clone()),
        _ => {
            let key = ObjectKey::Import(source.to_owned(), id, None);
            let checksum = id.0;
            Ok(codec::decode(&read_checked(store, key, checksum).await?)?)
        }
    }
}

async fn read_checked(store: &dyn ObjectStore, key: ObjectKey, checksum: u64) -> anyhow::Result<Vec<u8>> {
    let found = get(store, &key, None).await?;
    check(store, key, checksum, found)
}

fn check(
    store: &dyn ObjectStore,
    key: ObjectKey,
    checksum: u64,
    found: Option<StoredObject>,
) -> anyhow::Result<Vec<u8>> {
    let problem = match found {
        Some(object) if has_checksum(&object.bytes, checksum) => return Ok(object.bytes.to_vec()),
        Some(_) => "is damaged",
        None => "is gone",
    };
    let remedy = "restore it from a copy of the object store, or delete what is left of it and repeat the import; if the source has several intervals, import the current files for all of them in one command, with --from and --until (`featuregrid status` lists the intervals)";
    Err(DamagedObject::new(store, key, problem.to_owned(), remedy).into())
}

/// The stored objects of imports that differ from their checksums, apart from those that are `checked`. Replaced
/// imports are included, because a training set that reproduces past reads may use them. A missing object is not
/// reported, because replaced imports are eventually deleted.
pub async fn damaged_imports(
    store: &dyn ObjectStore,
    checked: &BTreeSet<ObjectKey>,
) -> Result<Vec<DamagedObject>, StoreTimeoutError> {
    let remedy = "restore it from a copy of the object store, or delete it if its rows were replaced";
    let mut damaged = Vec::new();
    // Returns the content of an intact object, and adds a damaged one to `damaged`.
    let mut read = async |key: ObjectKey, checksum: u64| {
        let Some(object) = get(store, &key, None).await? else { return Ok(None) };
        if !has_checksum(&object.bytes, checksum) {
            damaged.push(DamagedObject::new(store, key, "is damaged".to_owned(), remedy));
            return Ok(None);
        }
        Ok::<_, StoreTimeoutError>(Some(object.bytes))
    };

    let listed = list(store, ObjectPrefix::Imports).await?;
    let unchecked =
        listed.into_iter().filter(|object| !checked.contains(&object.key)).filter_map(|object| match object.key {
            ObjectKey::Import(source, id, _) => Some((source, id)),
            _ => None,
        });
    for (source, id) in unchecked.collect::<BTreeSet<_>>() {
        let Some(bytes) = read(ObjectKey::Import(source.clone(), id, None), id.0).await? else { continue };
        let Ok(index) = codec::decode::<ImportIndex>(&bytes) else { continue };
        for file in index.files {
            let key = ObjectKey::Import(source.clone(), id, Some(file.first_row));
            if !checked.contains(&key) {
                read(key, file.checksum).await?;
            }
        }
    }
    Ok(damaged)
}

/// Writes a file or the index. The name follows from the content, so an existing object stays.
pub async fn put_file(store: &dyn ObjectStore, key: ObjectKey, content: Vec<u8>) -> Result<(), StoreTimeoutError> {
    create(store, &key, content.into(), WRITE_TIMEOUT).await.map(drop)
}

/// The first row of each stored file of an import.
pub async fn stored_rows(
    store: &dyn ObjectStore,
    source: &str,
    id: ImportId,
) -> Result<BTreeSet<Offset>, StoreTimeoutError> {
    let rows = list(store, ObjectPrefix::import(source, id)).await?.into_iter().filter_map(|listed| match listed.key {
        ObjectKey::Import(_, _, row) => row,
        _ => None,
    });
    Ok(rows.collect())
}

/// Checks that an import has its index and all its files, without reading the files.
pub async fn require_stored(store: &dyn ObjectStore, source: &str, id: ImportId) -> anyhow::Result<()> {
    let stored = stored_rows(store, source, id).await?;
    let files = read_index(store, source, id, None).await?.files;
    let Some(lost) = files.iter().find(|file| !stored.contains(&file.first_row)) else { return Ok(()) };
    let key = ObjectKey::Import(source.to_owned(), id, Some(lost.first_row));
    Err(DamagedObject::new(store, key, "is gone".to_owned(), "repeat the import").into())
}
