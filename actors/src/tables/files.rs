//! Loads the files of a table: all of them as its rows, or, if it is dated, each new one as further versions.

use std::collections::BTreeSet;

use featuregrid_protocol::limits::TABLE_FILES_MAX;
use featuregrid_protocol::plan::{DatedRows, TablePlan};
use featuregrid_protocol::table_log::{SourcePosition, TableRecord};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::varint::ByteReader;
use xxhash_rust::xxh3::xxh3_64;

use super::compare::SortedSource;
use super::ports::{LoadError, LoaderPorts, RecordSort, SourceFile};
use super::spool::record_bytes;
use super::trial::VersionDecoder;
use super::writer::SegmentWriter;
use super::{LoadMode, TableLoader};

/// The file with which Spark and Hadoop complete a folder.
const SUCCESS: &str = "_SUCCESS";

impl SourceFile {
    /// Stored in the table log.
    fn version(&self) -> u64 {
        xxh3_64(format!("{} {} {} {}", self.bytes, self.modified.0, self.etag, self.name).as_bytes())
    }

    /// Markers, checksums and unfinished files begin with `.` or `_`, or lie in such a folder.
    fn has_rows(&self) -> bool {
        let mut parts = self.name.rsplit('/');
        let is_hidden = |part: &str| part.starts_with(['.', '_']);
        !parts.next().is_some_and(is_hidden) && !parts.any(|folder| is_hidden(folder) && !folder.contains('='))
    }
}

fn versions(files: &[SourceFile]) -> BTreeSet<u64> {
    files.iter().map(SourceFile::version).collect()
}

fn row_record(payload: &[u8]) -> TableRecord {
    TableRecord { payload: Some(payload.to_vec()), ..TableRecord::default() }
}

impl TableLoader {
    pub(super) fn load_files(&mut self, ports: &impl LoaderPorts, mode: LoadMode) -> Result<(), LoadError> {
        let files = self.list(ports)?;
        let listed = versions(&files);
        let is_loaded = matches!(&self.head.cursor.position, SourcePosition::Files(loaded) if *loaded == listed);
        if is_loaded && mode < LoadMode::Compare && self.head.cursor.first_load.is_some() {
            return Ok(());
        }
        let state = listed.iter().fold(0, |all, version| all ^ version);
        self.unless_refused((state, mode), |this| match this.source_plan().table {
            Some(TablePlan { dated: Some(dated), keep, .. }) => this.append_files(ports, &files, (dated, keep), mode),
            _ => this.compare_files(ports, &files, mode),
        })
    }

    /// The files that have rows. Of equal keys or times, the later file counts.
    fn list(&self, ports: &impl LoaderPorts) -> Result<Vec<SourceFile>, LoadError> {
        let source = self.source_plan();
        let origin = source.origin();
        let (mut files, others): (Vec<_>, Vec<_>) = ports.files()?.into_iter().partition(SourceFile::has_rows);
        if others.iter().any(|file| file.name.split('/').any(|folder| matches!(folder, "_delta_log" | ".hoodie"))) {
            let advice = "the files of a Delta or Hudi table include deleted rows; export it as plain Parquet";
            return Err(LoadError::Refused(format!("{origin}: {advice}")));
        }
        if files.len() > TABLE_FILES_MAX {
            let count = files.len();
            return Err(LoadError::Refused(format!(
                "{origin} has {count} files; the limit is {TABLE_FILES_MAX}: remove old ones"
            )));
        }
        if source.table.as_ref().is_some_and(|table| table.dated.is_some()) {
            files.sort_by(|one, other| (one.modified, &one.name).cmp(&(other.modified, &other.name)));
            return if files.is_empty() {
                Err(LoadError::Waiting(format!("{origin} has no files with rows")))
            } else {
                Ok(files)
            };
        }
        let completed = others.iter().find(|file| file.name == SUCCESS).map(|marker| marker.modified);
        let is_complete = match &files[..] {
            [only] if only.name.is_empty() => true,
            _ => completed.is_some_and(|at| files.iter().all(|file| file.modified <= at)),
        };
        if !is_complete {
            return Err(LoadError::Waiting(format!(
                "{origin} is not complete; write the file {SUCCESS} after all others"
            )));
        }
        files.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(files)
    }

    fn compare_files(
        &mut self,
        ports: &impl LoaderPorts,
        files: &[SourceFile],
        mode: LoadMode,
    ) -> Result<(), LoadError> {
        let mut source = SortedSource::new(ports, self)?;
        let mut read = |file| ports.read_file(file, &mut |row| source.add(0, Timestamp::MAX, row_record(row)));
        let result = files.iter().try_for_each(&mut read);
        // A file that is still being written may look damaged, or complete (trace T9).
        if self.list(ports)? != files {
            return Err(LoadError::Interrupted);
        }
        result?;
        source.decoder.require_usable(&self.source_plan().origin())?;
        self.compare(source, (SourcePosition::Files(versions(files)), false), mode)
    }

    /// A file that is refused does not hold up the others.
    fn append_files(
        &mut self,
        ports: &impl LoaderPorts,
        files: &[SourceFile],
        (dated, keep): (DatedRows, Span),
        mode: LoadMode,
    ) -> Result<(), LoadError> {
        let origin = self.source_plan().origin();
        let mut writer = SegmentWriter::new(ports, &mut self.head);
        let loaded = match &writer.cursor.position {
            SourcePosition::Files(loaded) if mode < LoadMode::Compare => loaded & &versions(files),
            _ => BTreeSet::new(),
        };
        let new: Vec<&SourceFile> = files.iter().filter(|file| !loaded.contains(&file.version())).collect();
        writer.cursor.position = SourcePosition::Files(loaded);
        let mut refusal = Ok(());
        let mut newest = None;
        for file in new {
            let mut decoder = VersionDecoder::new(&self.plan, self.source);
            let mut rows = ports.sort()?;
            let mut expired_until = None;
            let read = ports.read_file(file, &mut |row| {
                let record = row_record(row);
                let time = decoder.decode(ports, &record)?.time;
                newest = newest.max(time);
                match time.zip(dated.ttl).map(|(time, ttl)| time + ttl).filter(|end| *end < ports.now() - keep) {
                    Some(end) => expired_until = expired_until.max(Some(end)),
                    None => rows.push(0, &record_bytes(&record))?,
                }
                Ok(())
            });
            match read.and_then(|()| decoder.require_usable(format!("{origin}/{}", file.name).trim_end_matches('/'))) {
                Ok(()) => rows.finish(|_, item| writer.push(TableRecord::take(&mut ByteReader(item))?))?,
                Err(refused @ LoadError::Refused(_)) => {
                    refusal = refusal.and(Err(refused));
                    continue;
                }
                Err(error) => return Err(error),
            }
            writer.cursor.expired_until = writer.cursor.expired_until.max(expired_until);
            if let SourcePosition::Files(loaded) = &mut writer.cursor.position {
                loaded.insert(file.version());
            }
        }
        if let Some(newest) = newest.filter(|_| writer.cursor.first_load.is_some() && mode < LoadMode::Compare) {
            writer.cursor.arrival_delay = Some(ports.now() - (newest - dated.delay));
        }
        writer.finish(refusal.is_ok()).and(refusal)
    }
}
