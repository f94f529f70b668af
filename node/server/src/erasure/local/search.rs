//! Searches this node for keys, to verify an erasure: in the state, the dead-letter file, the embedded log and the
//! snapshot cache.
//!
//! A record or an entity is *found* if it belongs to one of the keys. A *mention* is the text of a key in data that
//! belongs to another key, which an erasure does not remove.
//!
//! Records are found with the same code that erases them: `searching` builds a plan that would erase the keys, and a
//! record belongs to them if an eraser with that plan would change it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::{Context as _, ensure};
use featuregrid_actors::shard::{PageOwners, RangeSnapshot};
use featuregrid_base::background;
use featuregrid_erasure::{EntityCounts, ErasureFindings, MentionSearch};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::SnapshotPage;

use super::log::LogEraser;
use super::{LocalData, check};
use crate::ingest::dead_letters::erasure::DeadLetterEraser;
use crate::ingest::dead_letters::{DeadLetter, DeadLetterStore as _};

const DEAD_LETTERS: &str = "dead letters";
const LOG: &str = "log";
const CACHE: &str = "snapshot cache";

struct LocalSearch<'a> {
    local: &'a LocalData,
    keys: &'a [ErasureKey],
    is_cancelled: &'a AtomicBool,
    plan: Arc<Plan>,
    mentions: MentionSearch,
    schemas: OfflineSchemas,
    findings: ErasureFindings,
}

impl LocalData {
    /// Counts all data that the keys have on this node now, including data that arrived after an erasure.
    pub(crate) async fn search(&self, keys: &[ErasureKey]) -> ErasureFindings {
        let local = self.clone();
        let keys = keys.to_vec();
        let searched =
            background::run_cancellable(move |is_cancelled| LocalSearch::new(&local, &keys, is_cancelled).run());
        searched.await.unwrap_or_else(|error| ErasureFindings {
            problems: vec![self.place(&format!("the search failed: {error}"))],
            ..ErasureFindings::default()
        })
    }

    fn place(&self, what: &str) -> String {
        // A node without a cluster has no name.
        let name = self.services.cluster_members.as_ref().map_or("0", |members| members.name());
        format!("node {name}: {what}")
    }
}

impl<'a> LocalSearch<'a> {
    fn new(local: &'a LocalData, keys: &'a [ErasureKey], is_cancelled: &'a AtomicBool) -> Self {
        Self {
            local,
            keys,
            is_cancelled,
            plan: local.services.plans.latest(),
            mentions: MentionSearch::new(keys),
            schemas: OfflineSchemas::new(Some(Arc::clone(&local.services.objects)), None),
            findings: ErasureFindings::default(),
        }
    }

    fn run(mut self) -> ErasureFindings {
        let results =
            [("state", self.state()), (DEAD_LETTERS, self.dead_letters()), (LOG, self.log()), (CACHE, self.cache())];
        for (what, result) in results {
            if let Err(error) = result {
                self.findings.problems.push(format!("{}: {error:#}", self.local.place(what)));
            }
        }
        self.findings
    }

    fn count(&mut self, what: &str, is_found: bool, is_mentioned: impl FnOnce(&MentionSearch) -> bool) {
        if is_found {
            self.findings.add_found(self.local.place(what), 1);
        } else if is_mentioned(&self.mentions) {
            self.findings.add_mentions(self.local.place(what), 1);
        }
    }

    /// Counts the findings among pages, which are the stored states of entities. `owners` decides whether a page
    /// belongs to one of the keys.
    fn count_pages<'p>(
        &mut self,
        what: &str,
        owners: &mut PageOwners,
        range: RangeId,
        pages: impl Iterator<Item = &'p SnapshotPage>,
    ) -> anyhow::Result<()> {
        check(self.is_cancelled)?;
        let counts = EntityCounts::of(pages, &self.mentions, |page| {
            owners.is_of_keys(range, page, |needed| self.schemas.get(needed))
        })?;
        self.findings.add_found(self.local.place(what), counts.found);
        self.findings.add_mentions(self.local.place(what), counts.mentions);
        Ok(())
    }

    fn state(&mut self) -> anyhow::Result<()> {
        let services = &self.local.services;
        ensure!(services.router.replicas().view().is_restored(), "it is still being restored; try again");

        let plan = Arc::clone(&self.plan);
        let mut owners = PageOwners::new(&plan, self.keys);
        for shard in services.router.handles() {
            for range in services.runtime.block_on(shard.status())?.ranges.into_keys() {
                let pages = services.runtime.block_on(shard.all_pages(range))?;
                let is_known = |page: &SnapshotPage| plan.all_views().any(|view| view.id == page.view);
                ensure!(pages.iter().all(is_known), "the definitions have changed during the search; try again");

                for view in plan.all_views() {
                    let view_pages = pages.iter().filter(|page| page.view == view.id);
                    self.count_pages(&format!("state of {}", view.name), &mut owners, range, view_pages)?;
                }
            }
        }
        Ok(())
    }

    fn dead_letters(&mut self) -> anyhow::Result<()> {
        let LocalData { services, dead_letter_file, .. } = self.local;
        let mut eraser = DeadLetterEraser::new(
            &self.plan.erasure_rules().searching(self.keys),
            &services.plans.history(),
            &services.objects,
        );
        let mut count = |dead_letter: DeadLetter| {
            let is_found = eraser.has_erased_data(&dead_letter)?;
            self.count(DEAD_LETTERS, is_found, |mentions| mentions.is_in_record(&dead_letter.as_record()));
            check(self.is_cancelled)
        };

        // The callback cannot return an error, so it saves the error and stops the iteration with `false`.
        let mut counted = Ok(());
        dead_letter_file.for_each(&mut |dead_letter| {
            counted = count(dead_letter);
            counted.is_ok()
        })?;
        counted
    }

    fn log(&mut self) -> anyhow::Result<()> {
        let services = &self.local.services;
        let Some(log) = services.log.local() else { return Ok(()) };
        let mut eraser = LogEraser::new(services, &self.plan.erasure_rules().searching(self.keys), self.is_cancelled)?;

        for source in self.plan.sources.ids() {
            log.for_each(source, &mut |stored, record| {
                let mut is_found = false;
                for partition in eraser.readers(stored) {
                    is_found |= eraser.prepare(partition, record)?.is_some_and(|topic_eraser| {
                        topic_eraser.is_erased(partition, record) || topic_eraser.has_erased_image(partition, record)
                    });
                }
                self.count(LOG, is_found, |mentions| mentions.is_in_record(record));
                Ok(())
            })?;
        }
        Ok(())
    }

    fn cache(&mut self) -> anyhow::Result<()> {
        let services = &self.local.services;
        // Each cached snapshot file is read under the definitions that it was written with, identified by `head.index`.
        let mut owners_by_plan = BTreeMap::new();
        for part in services.objects.snapshot_cache().into_iter().flat_map(|cache| cache.parts()) {
            let RangeSnapshot { head, pages } = RangeSnapshot::decode(&part)?;
            let history = services.plans.history();
            let plan = history
                .plan(head.index)
                .context("it contains a snapshot part from another cluster; delete parts.redb")?;
            let owners = owners_by_plan.entry(head.index).or_insert_with(|| PageOwners::new(plan, self.keys));
            self.count_pages(CACHE, owners, head.range, pages.iter())?;
        }
        Ok(())
    }
}
