//! Fetches and checks listed history files, although compaction may replace them meanwhile.

use std::sync::Arc;

use featuregrid_actors::ports::StoredObject;
use featuregrid_object_store::object::ObjectStore;
use tokio::runtime::Handle;

use super::ReadAhead;
use crate::merged_file::MergedFile;
use crate::{CheckedHistoryFile, ListedHistoryFile, PastError};

/// Returns one result for each listed file, in their order. As an [`Iterator`], it blocks.
pub struct HistoryFiles<'a> {
    store: Arc<dyn ObjectStore>,
    runtime: Handle,
    files: ReadAhead<'a, ListedHistoryFile>,
    /// The merged file that had the last original which was gone. It probably has the next ones too.
    merged: Option<MergedFile>,
}

impl<'a> HistoryFiles<'a> {
    pub fn new(
        store: &Arc<dyn ObjectStore>,
        runtime: &Handle,
        files: impl Iterator<Item = ListedHistoryFile> + Send + 'a,
    ) -> Self {
        let files = ReadAhead::new(store, runtime, files);
        Self { store: Arc::clone(store), runtime: runtime.clone(), files, merged: None }
    }

    pub async fn fetch_next(&mut self) -> Option<Result<CheckedHistoryFile, PastError>> {
        let (listed, fetched) = self.files.fetch_next().await?;
        Some(match fetched {
            Ok(found) => self.check(&listed, found).await,
            Err(outage) => Err(outage.into()),
        })
    }

    async fn check(
        &mut self,
        listed: &ListedHistoryFile,
        found: Option<StoredObject>,
    ) -> Result<CheckedHistoryFile, PastError> {
        match found {
            Some(object) => listed.check_object(&*self.store, object),
            None => listed.recover(&*self.store, &mut self.merged).await,
        }
    }
}

impl Iterator for HistoryFiles<'_> {
    type Item = Result<CheckedHistoryFile, PastError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.clone().block_on(self.fetch_next())
    }
}
