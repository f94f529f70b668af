//! The index in force equals the naive definition: the largest activated n with A_n[p] <= offset.
use featuregrid_protocol::erasure::ErasureList;
use featuregrid_protocol::plan::{
    FieldPlan, LatePolicy, LatenessClock, ReadingVersion, SourceKind, SourcePlan, UndatedPolicy,
};
use featuregrid_protocol::shared::SharedVec;
use featuregrid_protocol::time::Span;
use proptest::prelude::*;

use super::*;

fn plan(index: u64) -> Arc<Plan> {
    let source = SourcePlan {
        name: "events".to_owned(),
        topic: "events".to_owned(),
        format: Default::default(),
        fields: SharedVec::default(),
        reading: ReadingVersion::One,
        event_timestamp: FieldPlan::plain("event_timestamp", &["ts"], None),
        event_id: None,
        allowed_lateness: Span::seconds(60),
        explode: None,
        max_skew: Span::seconds(300),
        slack: Span::seconds(300),
        lateness_clock: LatenessClock::default(),
        late_policy: LatePolicy::default(),
        undated: UndatedPolicy::default(),
        level: Default::default(),
        dedup_window: None,
        push: featuregrid_protocol::plan::PushPlan::default(),
        past: Default::default(),
        kind: SourceKind::Events,
    };
    let index = ControlIndex(index);
    Arc::new(Plan {
        index,
        project: "p".to_owned(),
        sources: vec![source].into(),
        views: SharedVec::default(),
        services: SharedVec::default(),
        coverage: Vec::new(),
        sinks: Vec::new(),
        row_views: Vec::new(),
        joined_views: SharedVec::default(),
        backfills: Default::default(),
        erasures: ErasureList::default(),
        metadata: Default::default(),
    })
}

#[test]
fn aborted_numbers_have_no_plan_and_change_nothing() {
    let mut history = ActivationHistory::new(plan(0));
    let p = PartitionId(0);
    history.activate(ControlIndex(2), OffsetVector([(p, 10)].into()), plan(2));
    history.activate(ControlIndex(1), OffsetVector([(p, 5)].into()), plan(1));
    assert_eq!(history.plan(ControlIndex(1)), None);
    assert_eq!(history.plan(ControlIndex(2)), Some(&plan(2)));
    assert_eq!(history.latest().index, ControlIndex(2));
    assert_eq!(history.index_at(p, 9), ControlIndex(0));
    assert_eq!(history.next_switch(p, 0), Some((10, ControlIndex(2))));
    assert_eq!(history.next_switch(p, 10), None);
    assert_eq!(history.index_over(p, 0, 10), Some(ControlIndex(0)));
    assert_eq!(history.index_over(p, 0, 11), None);
    assert_eq!(history.index_over(p, 10, 10), Some(ControlIndex(2)));
    // A partition that A does not name is in the new index from its first record on.
    assert_eq!(history.index_at(PartitionId(9), 0), ControlIndex(2));
}

proptest! {
    #[test]
    fn the_newest_activation_at_or_before_an_offset_is_in_force(
        steps in prop::collection::vec(prop::collection::btree_map(0u32..3, 0u64..10, 0..3), 0..6), offset in 0u64..50, p in 0u32..4,
    ) {
        let mut history = ActivationHistory::new(plan(0));
        let mut at = OffsetVector::default();
        let mut known = vec![(0, at.clone())];
        for (i, step) in steps.into_iter().enumerate() {
            for (partition, by) in step {
                *at.0.entry(PartitionId(partition)).or_default() += by;
            }
            let index = 2 * i as u64 + 1;
            history.activate(ControlIndex(index), at.clone(), plan(index));
            known.push((index, at.clone()));
        }
        let p = PartitionId(p);
        let want = |offset| known.iter().filter(|(_, at)| at.get(p) <= offset).map(|(index, _)| *index).max().unwrap_or(0);
        prop_assert_eq!(history.index_at(p, offset), ControlIndex(want(offset)));
        let switch = (offset + 1..60).find(|later| want(*later) != want(offset)).map(|later| (later, ControlIndex(want(later))));
        prop_assert_eq!(history.next_switch(p, offset), switch);
        prop_assert_eq!(&history.plan_at(p, offset).index, &history.index_at(p, offset));
    }
}
