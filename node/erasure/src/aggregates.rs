//! Searches for keys in snapshot parts and health profiles, the two kinds of objects that an erasure does not rewrite.
//!
//! A snapshot *part* is a file of *pages*, each with some state of one entity in one view. New snapshots supersede the
//! old parts.
//!
//! A health *profile* summarizes the served values of a feature, and contains no entities. A profile keeps only a
//! 32-bit hash of each served text, which reveals less than the key digest stored with the erasure itself.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use featuregrid_actors::health::{FeatureProfile, ProfileRecord};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::ListedObject;
use featuregrid_actors::shard::PageOwners;
use featuregrid_archive::PastError;
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_files::stored::DamagedObject;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::snapshot::{FOOTER_BYTES, PartFooter, PartIndex, SnapshotPage};

use crate::mentions::MentionSearch;
use crate::store::{ObjectReport, PassStore};

/// The number of snapshot blocks fetched per request, which amounts to a few MiB.
const BLOCKS_PER_REQUEST: usize = 128;

/// How many entities belong to the searched keys, and how many other entities contain the text of a key.
#[derive(Default)]
pub struct EntityCounts {
    pub found: u64,
    pub mentions: u64,
}

impl EntityCounts {
    /// Counts each entity one time, however many pages of state it has. The pages of an entity must be adjacent.
    pub fn of<'p>(
        pages: impl Iterator<Item = &'p SnapshotPage>,
        mentions: &MentionSearch,
        mut is_of_keys: impl FnMut(&SnapshotPage) -> anyhow::Result<bool>,
    ) -> anyhow::Result<Self> {
        let mut counts = Self::default();
        for entity in Vec::from_iter(pages).chunk_by(|one, other| one.view == other.view && one.key == other.key) {
            if is_of_keys(entity[0])? {
                counts.found += 1;
            } else if entity.iter().any(|page| mentions.is_in(&page.key) || mentions.is_in(&page.bytes)) {
                counts.mentions += 1;
            }
        }
        Ok(counts)
    }
}

pub(crate) struct AggregateSearch<'a> {
    pub(crate) mentions: MentionSearch,
    history: &'a ActivationHistory,
    keys: &'a [ErasureKey],
    /// A cache, by plan, of the matchers that decide whether a page belongs to the keys.
    owners: RefCell<BTreeMap<ControlIndex, PageOwners>>,
    text_hashes: BTreeSet<u32>,
}

impl<'a> AggregateSearch<'a> {
    pub(crate) fn new(history: &'a ActivationHistory, keys: &'a [ErasureKey]) -> Self {
        Self {
            mentions: MentionSearch::new(keys),
            history,
            keys,
            owners: RefCell::default(),
            text_hashes: keys.iter().map(|key| FeatureProfile::text_hash(&key.value)).collect(),
        }
    }

    /// Searches one snapshot part. A part that is deleted during the search yields an empty report.
    pub(crate) fn part(
        &self,
        store: PassStore<'_>,
        schemas: &SharedSchemas,
        part: &ListedObject,
    ) -> anyhow::Result<ObjectReport> {
        let get = |bytes| store.get(&part.key, Some(bytes));
        let mut report = ObjectReport::default();
        // The footer locates the index, which locates the blocks of pages.
        let Some(footer_bytes) = get(part.bytes.saturating_sub(FOOTER_BYTES)..part.bytes)? else { return Ok(report) };
        let footer = PartFooter::read(&footer_bytes, part.bytes)?;
        let Some(index_bytes) = get(footer.index())? else { return Ok(report) };
        let index = PartIndex::read(&footer, &index_bytes)?;

        // `head.index` is the version of the definitions under which the part was written.
        if index.head.index > self.history.latest().index {
            let problem = "was written after a change that came during the search".to_owned();
            return Err(
                PastError::Damaged(DamagedObject::new(store.objects, &part.key, problem, "search again")).into()
            );
        }
        let plan = self.history.plan(index.head.index).context("the control log lacks its definitions")?;
        let mut owners_by_plan = self.owners.borrow_mut();
        let owners = owners_by_plan.entry(plan.index).or_insert_with(|| PageOwners::new(plan, self.keys));

        for (request, blocks) in index.blocks.chunks(BLOCKS_PER_REQUEST).enumerate() {
            let first_block = request * BLOCKS_PER_REQUEST;
            let start = blocks[0].stored.start;
            let Some(bytes) = get(start..blocks[blocks.len() - 1].stored.end)? else {
                return Ok(ObjectReport::default());
            };
            for (number, block) in (first_block..).zip(blocks) {
                let within = (block.stored.start - start) as usize..(block.stored.end - start) as usize;
                let pages = index.read_block(number, bytes.get(within).unwrap_or_default())?;
                let counts = EntityCounts::of(pages.iter(), &self.mentions, |page| {
                    owners.is_of_keys(index.head.range, page, |needed| schemas.get(needed))
                })?;
                report.found += counts.found;
                report.mentions += counts.mentions;
            }
        }
        Ok(report)
    }

    /// Counts the features that have had a key as their value.
    pub(crate) fn profiles<T: ProfileRecord>(&self, content: &[u8]) -> anyhow::Result<ObjectReport> {
        let mut record = T::decode(content)?;
        let mentions = record
            .profiles()
            .filter(|profile| profile.text_hashes().any(|hash| self.text_hashes.contains(&hash)))
            .count();
        Ok(ObjectReport { mentions: mentions as u64, ..ObjectReport::default() })
    }
}
