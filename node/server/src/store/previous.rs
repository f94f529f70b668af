//! Notices that a node is started with another store than before, and so would leave its cluster's data behind.
//!
//! The data folder records the last store. A node without `--store` has its store in that folder, and is checked at
//! every start for as long as that exists.

use std::path::Path;

use featuregrid_files::stored::control_log::{StoredCluster, read_control_log};
use featuregrid_object_store::open::open;
use featuregrid_object_store::settings::{StoreLocation, StoreSettings};
use featuregrid_protocol::ids::Nonce;
use serde::{Deserialize, Serialize};

use crate::disk::OBJECTS;

const RECORD: &str = "store.json";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LastStore {
    location: String,
    cluster: Nonce,
}

/// The store of another cluster, with which the data folder was used before.
#[derive(Debug)]
pub struct PreviousStore {
    pub warning: String,
    /// Whether it is known to have imports or erasures, which the log cannot reproduce.
    pub loses_data: bool,
}

impl PreviousStore {
    /// `cluster` is the id of the cluster in `store`, or `None` if that is empty.
    pub async fn find(data: &Path, store: &StoreSettings, cluster: Option<Nonce>) -> Option<Self> {
        let own = StoreLocation::Folder(std::path::absolute(data.join(OBJECTS)).ok()?);
        if !own.overlaps(&store.location)
            && let Some(left) = read_local(&own, store).await
            && Some(left.log.cluster) != cluster
            && has_imports_or_erasures(&left)
        {
            return Some(Self::new(&own, &store.location, true));
        }

        let last = load(data).filter(|last| Some(last.cluster) != cluster)?;
        let location = StoreLocation::parse(&last.location).ok().filter(|last| !last.overlaps(&store.location))?;
        let loses_data = read_local(&location, store).await.is_some_and(|left| has_imports_or_erasures(&left));
        Some(Self::new(&location, &store.location, loses_data))
    }

    fn new(previous: &StoreLocation, present: &StoreLocation, loses_data: bool) -> Self {
        let lost = if loses_data { "Its imports and erasures do" } else { "Any imports and erasures there do" };
        let warning = format!(
            "this data folder was used with the store {previous}, and {present} is not a copy of it. {lost} not apply here, so values may differ. To keep them, stop the node, run `featuregrid store copy {previous} NEW` with an empty NEW, and start with `--store NEW`; otherwise delete {previous}"
        );
        Self { warning, loses_data }
    }

    /// Records the store for the next start.
    pub fn record(data: &Path, store: &StoreLocation, cluster: Nonce) {
        let location = match store {
            StoreLocation::Folder(path) => {
                StoreLocation::Folder(std::path::absolute(path).unwrap_or_else(|_| path.clone()))
            }
            StoreLocation::Bucket { .. } => store.clone(),
        };
        let present = LastStore { location: location.to_string(), cluster };
        if load(data).as_ref() == Some(&present) {
            return;
        }
        let written = serde_json::to_vec(&present)
            .map_err(std::io::Error::from)
            .and_then(|json| std::fs::write(data.join(RECORD), json));
        if let Err(error) = written {
            tracing::warn!(%error, "cannot record the store, so the next start will not detect a change of store");
        }
    }
}

fn load(data: &Path) -> Option<LastStore> {
    serde_json::from_slice(&std::fs::read(data.join(RECORD)).ok()?).ok()
}

/// Reads only a folder, because an earlier bucket may be gone or need other credentials.
async fn read_local(location: &StoreLocation, settings: &StoreSettings) -> Option<StoredCluster> {
    if !matches!(location, StoreLocation::Folder(path) if path.is_dir()) {
        return None;
    }
    let store = open(&StoreSettings { location: location.clone(), ..settings.clone() }).await.ok()?;
    read_control_log(&*store).await.ok()?
}

fn has_imports_or_erasures(cluster: &StoredCluster) -> bool {
    let plan = &cluster.log.history.latest().plan;
    !plan.erasures.is_empty() || plan.sources.iter().any(|source| source.past.import.is_some())
}
