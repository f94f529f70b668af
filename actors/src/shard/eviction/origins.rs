//! Records which sources the pages (the units of state) of an evicted entity come from.
//!
//! Most entities share one of a few combinations, so an entry of the eviction index stores only a two-byte id.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::SOURCE_IDS_END;
use featuregrid_protocol::time::Timestamp;

use crate::shard::frontier::max_event_time;

const WORD_BITS: usize = u64::BITS as usize;
const WORDS: usize = SOURCE_IDS_END.div_ceil(WORD_BITS);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PageOrigins {
    /// One bit per source. A source keeps its id in all later plans.
    sources: [u64; WORDS],
    /// Whether a page belongs to a prepared view, the hidden view that a backfill is building.
    pub(super) is_prepared: bool,
}

impl PageOrigins {
    /// Replaces new combinations once the ids have run out. A superset only causes extra reads and a later expiry.
    const ANY: Self = Self { sources: [u64::MAX; WORDS], is_prepared: true };

    pub(super) fn add(&mut self, source: SourceId) {
        let id = usize::from(source.0);
        self.sources[id / WORD_BITS] |= 1 << (id % WORD_BITS);
    }

    pub(super) fn contains(self, source: SourceId) -> bool {
        let id = usize::from(source.0);
        self.sources[id / WORD_BITS] & (1 << (id % WORD_BITS)) != 0
    }

    /// The event time that all of these sources have reached.
    pub(super) fn slowest_clock(self, clocks: &[Timestamp]) -> Timestamp {
        // In each word, the ids from the lowest set bit to the highest.
        let words = (0..).step_by(WORD_BITS).zip(self.sources);
        let ids =
            words.flat_map(|(first, bits)| first + bits.trailing_zeros()..first + u64::BITS - bits.leading_zeros());
        let sources = ids.map(|id| SourceId(id as u16)).filter(|source| self.contains(*source));
        sources.map(|source| max_event_time(clocks, source)).min().unwrap_or(Timestamp::MIN)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OriginsId(u16);

/// The combinations that occur in one shard.
#[derive(Debug, Default)]
pub(super) struct OriginsTable {
    by_id: Vec<PageOrigins>,
    ids: BTreeMap<PageOrigins, OriginsId>,
}

impl OriginsTable {
    pub(super) fn intern(&mut self, origins: PageOrigins) -> OriginsId {
        if let Some(id) = self.ids.get(&origins) {
            return *id;
        }
        let id = OriginsId(self.by_id.len() as u16);
        // The id `u16::MAX` is never stored, so `get` resolves it to `ANY`.
        if id.0 < u16::MAX {
            self.by_id.push(origins);
            self.ids.insert(origins, id);
        }
        id
    }

    pub(super) fn get(&self, id: OriginsId) -> PageOrigins {
        self.by_id.get(usize::from(id.0)).copied().unwrap_or(PageOrigins::ANY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origins(sources: u64) -> PageOrigins {
        let mut origins = PageOrigins::default();
        origins.sources[0] = sources;
        origins
    }

    #[test]
    fn source_with_a_high_id_has_its_own_bit() {
        let mut origins = PageOrigins::default();
        origins.add(SourceId(129));
        assert_eq!([1, 129].map(|id| origins.contains(SourceId(id))), [false, true]);
        assert_eq!(origins.slowest_clock(&Vec::from_iter((0..130).map(Timestamp))), Timestamp(129));
    }

    #[test]
    fn only_the_clocks_of_its_own_sources_delay_an_entity() {
        let clocks = [30, 10, 20].map(Timestamp);
        let slowest = [0b1, 0b101, 0b111, 0b1001].map(|sources| origins(sources).slowest_clock(&clocks));
        assert_eq!(slowest, [Timestamp(30), Timestamp(20), Timestamp(10), Timestamp::MIN]);
    }

    #[test]
    fn combinations_beyond_the_ids_include_every_source() {
        let mut table = OriginsTable::default();
        for sources in (0..70_000).chain([5]) {
            let id = table.intern(origins(sources));
            assert_eq!(table.get(id), if sources < 65_535 { origins(sources) } else { PageOrigins::ANY });
        }
    }
}
