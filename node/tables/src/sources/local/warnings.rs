//! Warns where a source gets other records from the embedded log than it would from a Kafka topic.
//!
//! A record is stored under a source, its *holder*, which has the record's topic at that time. The record stays there
//! when the holder's topic changes. So a source can differ from Kafka in only three ways: its holder has had another
//! topic, its topic has had another holder, or its topic has two holders now.

use std::collections::BTreeSet;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourcePlan};

use super::LocalTopics;

impl LocalTopics {
    /// Returns a warning for each pair of sources that name the same topic, but do not share its records.
    #[must_use]
    pub fn unshared(&self, plan: &Plan) -> BTreeSet<String> {
        let sources = Vec::from_iter(plan.sources.with_ids().filter(|(_, source)| reads_topic(source)));

        let mut warnings = BTreeSet::new();
        for (number, (id, source)) in sources.iter().enumerate() {
            for (other_id, other) in &sources[..number] {
                if other.topic == source.topic && self.holder(plan, *other_id) != self.holder(plan, *id) {
                    warnings.insert(format!(
                        "without Kafka, `{}` and `{}` do not share their records, although both have the topic `{}`; push to each of them. If they shared records before, one of them has lost those",
                        other.name, source.name, source.topic
                    ));
                }
            }
        }
        warnings
    }

    /// The warnings for a change from `served` to `target`. `history` has all plans up to `served`.
    #[must_use]
    pub fn change_warnings(&self, history: &[&Plan], served: &Plan, target: &Plan) -> Vec<String> {
        let mut warnings = Vec::from_iter(&self.unshared(target) - &self.unshared(served));
        for (id, source) in target.sources.with_ids().filter(|(_, source)| reads_topic(source)) {
            let differences = self.differences(history, served, target, id);
            if !differences.is_empty() {
                warnings.push(format!(
                    "without Kafka, {} `{}` {}; {}",
                    source.noun(),
                    source.name,
                    differences.join(", and "),
                    remedy(source, &target.sources[self.holder(target, id)])
                ));
            }
        }
        warnings
    }

    /// Describes which records the source loses, lacks or has in excess because of the change.
    fn differences(&self, history: &[&Plan], served: &Plan, target: &Plan, source: SourceId) -> Vec<String> {
        let topic = target.sources[source].topic.as_str();
        let holder = self.holder(target, source);
        let mut former_holder = None;
        if let Some(before) = served.source(source).filter(|before| reads_topic(before)) {
            former_holder = Some(self.holder(served, source));
            if before.topic == topic && former_holder == Some(holder) {
                return Vec::new();
            }
        }

        let mut differences = Vec::new();
        for (id, filled) in target.sources.with_ids().filter(|(id, _)| self.has_records(*id)) {
            let name = &filled.name;
            let past_topics = topics_of(history, id);
            if id == holder {
                if let Some(other) = past_topics.into_iter().find(|past| *past != topic) {
                    differences
                        .push(format!("gets the records stored under `{name}`, which may be from the topic `{other}`"));
                }
            } else if former_holder == Some(id) {
                differences.push(format!("loses the records that it shared with `{name}`"));
            } else if past_topics.contains(topic) {
                differences
                    .push(format!("does not get the records stored under `{name}`, which may be from its topic"));
            }
        }
        differences
    }
}

/// A pending source reads nothing: it was removed, or the change that adds it is not served yet.
fn reads_topic(source: &SourcePlan) -> bool {
    source.has_topic() && !source.past.is_pending
}

/// Every topic that a source has had.
fn topics_of<'a>(history: &[&'a Plan], source: SourceId) -> BTreeSet<&'a str> {
    let versions = history.iter().filter_map(|plan| plan.source(source));
    versions.filter(|version| version.has_topic()).map(|version| version.topic.as_str()).collect()
}

fn remedy(source: &SourcePlan, holder: &SourcePlan) -> String {
    if !source.has_table_log() {
        "if you need them as events, push them to it".to_owned()
    } else if holder.has_table_log() {
        "afterwards push every row that it should have, even if the row is still served, and delete the others. While most rows are missing, it is refused and shows no new pushes"
            .to_owned()
    } else {
        format!("it reads the events of `{}`, so push only rows that are missing there too", holder.name)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::tests::DEFINITIONS;
    use super::*;

    /// A record's holder, and the topic to which it was pushed.
    type Record = (SourceId, String);

    /// The records that the source lacks or has in excess, compared with Kafka.
    fn wrong_records(records: &BTreeSet<Record>, topics: &LocalTopics, plan: &Plan, id: SourceId) -> BTreeSet<Record> {
        let source = &plan.sources[id];
        let mut wrong = records.clone();
        wrong.retain(|(holder, topic)| {
            reads_topic(source) && (*holder == topics.holder(plan, id)) != (*topic == source.topic)
        });
        wrong
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn source_has_the_records_of_its_topic_or_is_named_in_a_warning(
            steps in prop::collection::vec((0..8u16, 0..4u16, "[tuv]", prop::bool::weighted(0.25)), 12)
        ) {
            let mut history = vec![compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap()];
            let mut topics = LocalTopics { filled: BTreeSet::new() };
            let mut records = BTreeSet::new();
            for (pushed, changed, topic, is_removed) in steps {
                let served = history.last().unwrap();
                if let Some(source) = served.source(SourceId(pushed)).filter(|source| reads_topic(source)) {
                    let holder = topics.holder(served, SourceId(pushed));
                    topics.filled.insert(holder);
                    records.insert((holder, source.topic.clone()));
                }

                let mut target = served.clone();
                target.sources[SourceId(changed)].topic = topic;
                target.sources[SourceId(changed)].past.is_pending = is_removed;
                let warnings = topics.change_warnings(&Vec::from_iter(&history), served, &target).concat();

                for (id, source) in target.sources.with_ids() {
                    let [before, after] = [served, &target].map(|plan| wrong_records(&records, &topics, plan, id));
                    let is_named = warnings.contains(&format!("{} `{}`", source.noun(), source.name));
                    prop_assert!(after.is_subset(&before) || is_named, "{}: {after:?}", source.name);
                }
                history.push(target);
            }
        }
    }
}
