//! The store that receives a copy: checks that it may be overwritten, and maintains the record of whether the copy is
//! complete.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{bail, ensure};
use featuregrid_actors::ports::{ListedObject, ObjectKey};
use featuregrid_archive::catalog::folders::{DATED, list_undated};
use featuregrid_object_store::bulk::list_page;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_object_store::record::get_stored;
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::Nonce;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::store_copy::CopyRecord;

use super::divergence::find_divergence;
use super::transfer::put;
use crate::store::restores::{self, new_lease};

const ADVICE: &str = "nothing was copied; check the order of FROM and TO, or choose an empty prefix or folder";

pub(super) struct CopyTarget {
    pub(super) store: Arc<dyn ObjectStore>,
    record: CopyRecord,
}

impl CopyTarget {
    /// Accepts an empty store, or an earlier copy of `source` on which no node has run. Also returns its *undated*
    /// objects: all except history files and sink files, which are under the `DATED` prefixes.
    pub(super) async fn open(
        store: Arc<dyn ObjectStore>,
        source: &Arc<dyn ObjectStore>,
        cluster: Nonce,
        plan: &Plan,
    ) -> anyhow::Result<(Self, Vec<ListedObject>)> {
        // A restore that cannot be read is reported as damage when it is copied.
        let is_drill = restores::read(&**source).await.is_ok_and(|restores| restores.is_drill());
        ensure!(!is_drill, "a drill has run on {}, so no cluster can be restored from it; {ADVICE}", source.location());

        let place = store.location();
        let mut present = list_undated(&*store).await?;
        present.retain(|listed| listed.key != ObjectKey::CopyRecord);

        let Some(record) = get_stored::<CopyRecord>(&*store, &ObjectKey::CopyRecord).await? else {
            // The store is not an earlier copy, so it must be empty.
            for dated in &DATED {
                present.extend(list_page(&*store, dated, None).await?.objects);
            }
            if let Some(key) = present.iter().map(|listed| &listed.key).min() {
                bail!("{place} contains {key} from a cluster, and is not a copy made by this command; {ADVICE}");
            }
            let target = Self { store, record: CopyRecord { cluster, is_complete: false, leases: BTreeSet::new() } };
            target.write_record().await?;
            return Ok((target, present));
        };

        ensure!(record.cluster == cluster, "{place} is a copy of another cluster; {ADVICE}");
        let target = Self { store, record };
        target.require_unused().await?;

        // The source must have the copy's last control log entry. Otherwise the source is older, or has diverged.
        if let Some(last) = present.iter().map(|listed| &listed.key).rfind(|key| matches!(key, ObjectKey::Control(_))) {
            let copied = get(&*target.store, last, None).await?.map(|object| object.bytes);
            let original = get(&**source, last, None).await?.map(|object| object.bytes);
            ensure!(
                copied == original,
                "{place} has {last}, which is missing or different in {}; {ADVICE}",
                source.location()
            );
        }
        if let Some(key) = find_divergence(source, &target.store, &present, plan).await? {
            bail!(
                "{place} has {key}, which is missing or different in {}, for example after a restore from an older copy or the loss of that file; {ADVICE}",
                source.location()
            );
        }
        Ok((target, present))
    }

    /// Marks the copy as incomplete, and records the `leases` that are about to be copied. Must precede every write
    /// except those of snapshot parts, which are harmless until a manifest refers to them.
    pub(super) async fn mark_incomplete(&mut self, leases: impl Iterator<Item = &ObjectKey>) -> anyhow::Result<()> {
        self.require_unused().await?;
        self.record.is_complete = false;
        self.record.leases.extend(leases.filter_map(ObjectKey::holder));
        self.write_record().await
    }

    pub(super) async fn mark_complete(&mut self) -> anyhow::Result<()> {
        self.record.is_complete = true;
        self.write_record().await
    }

    /// Fails if a node has run on this store. Every start creates a lease, which the copy record would not list.
    async fn require_unused(&self) -> anyhow::Result<()> {
        match new_lease(&*self.store, &self.record).await? {
            Some(key) => bail!("a node runs or has run on {}, as {key} shows; {ADVICE}", self.store.location()),
            None => Ok(()),
        }
    }

    async fn write_record(&self) -> anyhow::Result<()> {
        put(&*self.store, &ObjectKey::CopyRecord, codec::encode(&self.record)?.into()).await
    }
}
