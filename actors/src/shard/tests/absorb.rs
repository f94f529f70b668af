//! Checks that a page that absorbs another equals the page of all their rows.

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::position::t_max;
use featuregrid_protocol::range::RangeId;
use proptest::prelude::*;

use super::support::{FrameSchedule, ShardTestEvent, ShardTestLog, events, plans, shard};
use crate::entity::{EntityPage, decode, encode};
use crate::window::{LadderBounds, LadderShape};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(200)))]

    #[test]
    fn absorbing_a_page_equals_applying_its_rows(plan in plans(), list in events()) {
        // Records without a key still advance T.
        let snapshot = |has_row: fn(&ShardTestEvent) -> bool| {
            let own = |it: &ShardTestEvent| ShardTestEvent { key: it.key.filter(|_| has_row(it)), id: None, ..it.clone() };
            let log = ShardTestLog::new(&list.iter().map(own).collect::<Vec<_>>());
            let (mut shard, ranges) = shard(&plan, 1);
            for (partition, from, to) in FrameSchedule(vec![]).cuts(&log) {
                shard.apply(&log.frame(&plan, partition, from, to), &ranges);
            }
            shard.snapshot(RangeId::WHOLE).unwrap()
        };
        let [all, one, other] = [snapshot(|_| true), snapshot(|it| it.partition == 0), snapshot(|it| it.partition != 0)];
        for whole in &all.pages {
            let pages = [&one, &other].map(|it| it.pages.iter().find(|it| (it.ladder, &it.key) == (whole.ladder, &whole.key)));
            let [Some(one), Some(other)] = pages else { continue };
            let shape = LadderShape::new(&plan.sources[0], &plan.views[0], whole.ladder.into());
            let bounds = LadderBounds::at(&shape, t_max(&all.head.positions, SourceId(0)));
            let [mut one, mut other] = [one, other].map(|page| decode(&shape, &page.key, &page.bytes).unwrap());
            let mut page = EntityPage::open(&shape, &mut one);
            page.absorb(&mut EntityPage::open(&shape, &mut other), &bounds, &mut Vec::new());
            page.fold(&bounds, &mut Vec::new());
            let mut bytes = Vec::new();
            encode(&page, &mut bytes);
            prop_assert_eq!(&bytes, &whole.bytes);
        }
    }
}
