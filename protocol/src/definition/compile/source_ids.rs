//! Assigns the sources of a file to ids. A source keeps its id in all later plans, and no id is used twice.
//!
//! Every second block of 64 ids names the partitions of backfills (see `PartitionId`). The plan fills these ids with
//! placeholders, so that an id stays the index of its source.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::successors;
use crate::backfill::BackfillRequest;
use crate::definition::draft::{DefinitionsDraft, SourceDraft};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, SourceId};
use crate::limits::{SOURCE_IDS_END, SOURCES_EVER_MAX, SOURCES_MAX};
use crate::plan::{Plan, SourceKind, SourcePast, SourcePlan, SourceStream, StreamState};
use crate::shared::SharedVec;

/// Orders sources by id: existing sources keep their index, and new ones follow by name. An entry is `None` if the file
/// lacks the source, or if the id is reserved.
pub(super) fn sources_by_id<'d>(
    draft: &'d DefinitionsDraft,
    previous: Option<&Plan>,
    backfill: Option<&BackfillRequest>,
    errors: &mut ErrorCollector,
) -> Vec<Option<&'d SourceDraft>> {
    let Some(drafts) = &draft.sources else { return Vec::new() };
    let known = previous.map_or(&[][..], |plan| &plan.sources);
    let replaced = previous
        .zip(backfill)
        .map(|(previous, request)| successors::replaced_ids(&request.replace, drafts, previous, errors))
        .unwrap_or_default();
    let continued_id = |draft: &SourceDraft| {
        let id = previous?.sources.id_of(&draft.name.value)?;
        (!known[id].has_ended() && !replaced.contains(&id)).then_some(id)
    };

    let mut sources: Vec<Option<&SourceDraft>> = vec![None; known.len()];
    let mut new = Vec::new();
    for draft in drafts {
        match continued_id(draft) {
            Some(id) => sources[id] = sources[id].or(Some(draft)),
            None => new.push(draft),
        }
    }
    new.sort_by(|left, right| left.name.value.cmp(&right.name.value));
    for source in new {
        if !has_room(&sources, source, errors) {
            break;
        }
        while SourceId(sources.len() as u16).is_reserved() {
            sources.push(None);
        }
        sources.push(Some(source));
    }

    if let Some(extra) = sources.iter().flatten().nth(SOURCES_MAX) {
        errors.add(extra.name.at, too_many());
    }
    check_topics(known, &sources, errors);
    sources
}

fn too_many() -> String {
    format!("a project can have at most {SOURCES_MAX} sources and tables together")
}

/// Whether an id is left for `new`. Reports the reason if not.
fn has_room(sources: &[Option<&SourceDraft>], new: &SourceDraft, errors: &mut ErrorCollector) -> bool {
    if sources.iter().flatten().count() >= SOURCES_MAX {
        errors.add(new.name.at, too_many());
        return false;
    }
    if sources.len() >= SOURCE_IDS_END {
        let limit = format!("a cluster can have at most {SOURCES_EVER_MAX} sources and tables over its lifetime");
        errors
            .add(new.name.at, format!("{limit}, including the removed ones; see docs/start/limits.md#lifetime-limits"));
        return false;
    }
    if sources.len() >= SOURCES_MAX {
        let what = format!("having more than {SOURCES_MAX} sources and tables, including the removed ones,");
        errors.require_level(FormatLevel::SOURCE_CHANGES, new.name.at, what);
    }
    true
}

/// The plan of a known source that the definitions omit. The source counts as removed only if it was ever served.
pub(super) fn absent(source: &SourcePlan) -> SourcePlan {
    let was_removed = source.past.was_removed || !source.past.is_pending;
    SourcePlan { past: SourcePast { is_pending: true, was_removed, ..source.past.clone() }, ..source.clone() }
}

/// What a reserved id holds: a purged source without a name. `like` supplies the settings that nothing reads.
pub(super) fn placeholder(like: &SourcePlan) -> SourcePlan {
    let stream = Arc::new(SourceStream { state: StreamState::Purged, ..SourceStream::default() });
    SourcePlan {
        name: String::new(),
        topic: String::new(),
        fields: SharedVec::default(),
        event_id: None,
        explode: None,
        kind: SourceKind::Events,
        past: SourcePast { is_pending: true, was_removed: true, stream, ..SourcePast::default() },
        ..like.clone()
    }
}

/// Separates what a new source stores from the objects of the earlier sources with its name or its topic.
pub(super) fn name_stored_objects(new: &mut SourcePlan, previous: &Plan, index: ControlIndex) {
    if previous.sources.iter().any(|earlier| earlier.name == new.name) {
        new.stream_mut().stored_name = Some(format!("{}.{}", new.name, index.0));
    }

    let topic = new.topic.clone();
    let has_read = |earlier: &SourcePlan| !earlier.has_segments() && earlier.has_read(&topic);
    if !new.has_segments() && previous.sources.iter().any(has_read) {
        new.stream_mut().topic_record = Some(format!("{topic}@{}", index.0));
        let last_readers = previous.sources.with_ids().filter(|(_, it)| has_read(it) && it.bound_topic() == topic);
        let with_bindings = last_readers.map(|(id, it)| (id, it.stream().binding.clone().unwrap_or_default()));
        new.past.keys.lineage.predecessors = with_bindings.collect();
    }
}

/// A topic belongs to one source, so that its records are decoded once and have one lateness rule.
fn check_topics(known: &[SourcePlan], sources: &[Option<&SourceDraft>], errors: &mut ErrorCollector) {
    // A source occupies the topic that it reads until it has ended, even if the file omits it or names another topic.
    let mut readers: BTreeMap<&str, (&str, &str)> = BTreeMap::new();
    for (source, draft) in known.iter().zip(sources).filter(|(source, _)| !source.has_segments() && !source.has_ended())
    {
        let advice = match draft {
            Some(_) if source.stop_offsets().is_some() => "resume that source on its new topic first",
            Some(_) => continue,
            None if source.past.is_pending => "purge that source first (`featuregrid sources purge`)",
            None => "remove that source first, and add this one with a second change",
        };
        readers.insert(source.bound_topic(), (&source.name, advice));
    }

    for source in sources.iter().flatten().filter(|source| source.is_event_source()) {
        let Some(topic) = &source.topic else { continue };
        let advice = "define the views on that source, or use another topic";
        let earlier_reader = readers.insert(&topic.value, (&source.name.value, advice));
        if let Some((other, advice)) = earlier_reader.filter(|(other, _)| *other != source.name.value) {
            let [topic_name, other] = [&*topic.value, other].map(quoted);
            errors.add(topic.at, format!("topic {topic_name} is already read by source {other}; {advice}"));
        }
    }
}
