//! Gives a replaced source, and the sources that are derived from it, new ids (`docs/internals/protocols.md`, section M).

use std::collections::BTreeSet;

use crate::definition::draft::SourceDraft;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::TextLocation;
use crate::format_level::FormatLevel;
use crate::ids::SourceId;
use crate::plan::{Plan, SourcePlan, SourceSuccession, TopicBinding};

/// The ids of the sources with these `names`, and of those derived from them. Reports the names that cannot be replaced.
pub(super) fn replaced_ids(
    names: &BTreeSet<String>,
    drafts: &[SourceDraft],
    previous: &Plan,
    errors: &mut ErrorCollector,
) -> BTreeSet<SourceId> {
    let sources = &previous.sources;
    let mut roots = BTreeSet::new();
    for name in names {
        let Some(draft) = drafts.iter().find(|draft| draft.name.value == *name) else {
            let known = drafts.iter().filter(|draft| draft.is_event_source()).map(|draft| draft.name.value.as_str());
            errors.add_unknown(
                TextLocation::START,
                format!("--replace: there is no source {}", quoted(name)),
                name,
                known,
            );
            continue;
        };
        let at = draft.name.at;
        errors.require_level(FormatLevel::SOURCE_CHANGES, at, "replacing a source");

        let served = sources.id_of(name).filter(|id| !sources[*id].has_ended());
        let problem = match served.map(|id| &sources[id]) {
            None => "the cluster does not have; omit the flag to add it".to_owned(),
            Some(source) if source.is_derived() => format!("is derived; replace {}", quoted(source.root_name())),
            Some(source) if source.has_segments() || !draft.is_event_source() => {
                "is or would become a table, a derived source or one with `row_key`; give it a new name instead"
                    .to_owned()
            }
            Some(_) => {
                roots.extend(served);
                continue;
            }
        };
        errors.add(at, format!("--replace names {}, which {problem}", quoted(name)));
    }
    sources.followed().map(|(id, _)| id).filter(|id| roots.contains(&sources.root_source(*id))).collect()
}

/// Connects a `new` source with the earlier ones that have had its name or its topic.
pub(super) fn link(new: &mut SourcePlan, previous: &Plan) {
    let sources = &previous.sources;
    let predecessor = sources.id_of(&new.name).filter(|id| !sources[*id].has_ended());
    if predecessor.is_none() && new.past.keys.lineage.predecessors.is_empty() {
        return;
    }

    let mut log_origin = None;
    if let Some(id) = predecessor.filter(|_| !new.has_segments()) {
        let before = &sources[id];
        // What an erasure has removed under the old keys stays removed.
        new.past.keys.former.clone_from(&before.past.keys.former);
        if before.bound_topic() == new.topic {
            share_log(new, id, before);
            log_origin = Some(sources.log_origin(id));
        }
    }
    new.stream_mut().succession = Some(SourceSuccession { predecessor, log_origin, takeover: None });
}

/// Gives `new` the offsets that its predecessor has in their topic.
fn share_log(new: &mut SourcePlan, id: SourceId, before: &SourcePlan) {
    let stream = new.stream_mut();
    stream.binding.clone_from(&before.stream().binding);
    stream.topic_record = Some(before.topic_record().to_owned());

    let earlier = before.past.keys.lineage.predecessors.iter().cloned();
    new.past.keys.lineage.predecessors = earlier.chain([(id, TopicBinding::default())]).collect();
}
