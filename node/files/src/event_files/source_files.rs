//! Reads all columns of the files of one source, on the calling thread.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use featuregrid_actors::training::{EventOrder, TrainingMode};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;

use super::EventFile;
use super::block::{RecordBlock, SharedSchemas};
use super::feed::{EventFeed, InputPiece};
use crate::input::{TableNotation, list_files};

pub struct SourceFiles<'a> {
    pub plan: &'a Plan,
    pub source: SourceId,
    pub notation: &'a TableNotation,
    pub schemas: SharedSchemas,
}

impl SourceFiles<'_> {
    /// Reads files and folders in this order, and each file once. Returns the warnings about them.
    pub fn read(
        self,
        paths: &[PathBuf],
        mut take: impl FnMut(&RecordBlock<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<String>> {
        let Self { plan, source, notation, schemas } = self;
        let notation = &notation.for_files(paths.iter().map(PathBuf::as_path));
        // Each distinct warning, with the first file that caused it.
        let mut warnings = BTreeMap::new();
        let send = &mut |piece: InputPiece<'_>| {
            match piece {
                InputPiece::Records(block) => take(&block)?,
                InputPiece::Warning { path, text } => _ = warnings.entry(text).or_insert(path),
                InputPiece::Order(_)
                | InputPiece::Partition(..)
                | InputPiece::Missing(..)
                | InputPiece::LeftOut(..) => {}
            }
            Ok(())
        };

        let order = Some(EventOrder::Time);
        let feed = &mut EventFeed {
            plan,
            mode: TrainingMode::AsHappened,
            reads_all_columns: true,
            order,
            notation,
            schemas,
            send,
        };

        let mut seen = BTreeSet::new();
        for path in paths {
            for file in list_files(path)? {
                // A pipe has no canonical path.
                let is_new = seen.insert(file.path.canonicalize().unwrap_or_else(|_| file.path.clone()));
                if is_new {
                    EventFile::new(plan, source, file).read(feed)?;
                }
            }
        }
        Ok(warnings.iter().map(|(text, path)| format!("{}: {text}", path.display())).collect())
    }
}
