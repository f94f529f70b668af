//! Plans the replacement of sources: which are replaced without being named, whether they can be, and what the user
//! must know about their successors.

use std::collections::BTreeSet;

use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::backfill::BackfillRequest;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::time::{Span, Timestamp};

use super::past::PastEvents;
use super::{ChangePlanner, ChangeRequest, PlannedChange};

impl ChangePlanner {
    /// The sources that the change alters in keys on which state depends, but that have never accepted an event.
    pub(super) async fn implied_replacements(&self, served: &Plan, change: &ChangeRequest) -> BTreeSet<String> {
        let level = self.services.plans.format_level();
        let request = BackfillRequest { replace: change.replace.clone(), ..BackfillRequest::default() };
        if level < FormatLevel::SOURCE_CHANGES || change.definitions.plan_backfill(&request, served, level).is_ok() {
            return BTreeSet::new();
        }

        let Ok(past) = PastEvents::list(&self.services, served).await else { return BTreeSet::new() };
        let of_events = served.sources.followed().filter(|(_, source)| !source.has_segments());
        let idle = of_events.filter(|(id, _)| past.has_no_event(*id));
        change.definitions.needed_replacements(&request, served, level, idle.map(|(_, source)| source.name.clone()))
    }

    /// Refuses to replace a source that cannot be read. Its successor may share its log, and lookups of its views wait
    /// for its ends until the switch.
    pub(super) fn check_replaced(&self, served: &Plan, target: &Plan) -> Result<(), ClassifiedError> {
        for (_, predecessor) in replacements(served, target) {
            let source = &served.sources[predecessor];
            let advice = format!("run `featuregrid sources resume {}` before you replace it", source.name);
            if source.stop_offsets().is_some() {
                return Err(ClassifiedError::refused(format!("`{}` is stopped; {advice}", source.name)));
            }
            let advice = format!("{advice}; if its topic is deleted, first recreate it, or use --remove-source");
            self.services.require_readable(served, predecessor).map_err(|error| error.context(advice))?;
        }
        Ok(())
    }
}

/// The sources of events that `target` adds in the place of others, each with its predecessor.
pub(super) fn replacements<'p>(
    served: &Plan,
    target: &'p Plan,
) -> impl Iterator<Item = (SourceId, SourceId)> + use<'p> {
    let added = target.sources.with_ids().skip(served.sources.len());
    added.filter(|(_, source)| !source.is_derived()).filter_map(|(id, source)| Some((id, source.predecessor()?)))
}

/// An upper bound on the times of the events that `successor` lacks, apart from those that its topic has deleted.
pub(super) fn newest_lacked(
    past: &PastEvents<'_>,
    served: &Plan,
    target: &Plan,
    successor: SourceId,
    predecessor: SourceId,
) -> Timestamp {
    let before = &served.sources[predecessor];
    let newest_imported = before.past.import.as_ref().map_or(Timestamp::MIN, |import| import.until() - Span::TICK);
    let inherited = newest_imported.max(before.past.newest_deleted).max(before.newest_in_gaps());
    if target.sources.continues(successor, predecessor) {
        return inherited;
    }

    if past.has_no_event(predecessor) && before.predecessor().is_none() {
        // The old topic was a mistake, which has given no event.
        return Timestamp::MIN;
    }
    // Nothing shows whether another topic has any event of the old one.
    inherited.max(clock::wall() + before.max_skew)
}

/// Refuses a successor whose windows lack events that its predecessor has, even if they have partial coverage already.
pub(super) fn check_lost_events(served: &Plan, target: &Plan) -> Result<(), ClassifiedError> {
    let now = clock::wall();
    for (successor, predecessor) in replacements(served, target) {
        let before = &served.sources[predecessor];
        let newest_lost = target.sources[successor].past.newest_deleted;
        if newest_lost <= before.past.newest_deleted && before.past.import.is_none() {
            continue;
        }
        for view in target.views.iter().filter(|view| target.sources.root_source(view.source) == successor) {
            let coverage = target.feature_coverage();
            if let Some(feature) = view.features.iter().find(|feature| coverage.whole_from(view, feature) > now) {
                return Err(ClassifiedError::refused(format!(
                    "`{}:{}` would lose events and have partial coverage, because `{}` cannot read those up to {newest_lost} from its topic again; add --allow-gap, and {}",
                    view.name,
                    feature.name,
                    before.name,
                    import_advice(served, before)
                )));
            }
        }
    }
    Ok(())
}

/// How a successor gets the events that only its `predecessor`, and earlier sources of that name, have stored.
fn import_advice(served: &Plan, predecessor: &SourcePlan) -> String {
    let name = &predecessor.name;
    let stored = served.sources.iter().filter(|it| it.name == *name && !it.is_purged() && !it.awaits_takeover());
    let folders = Vec::from_iter(stored.map(|it| format!("history/source={}", it.stored_name())));
    // The histories overlap, so each must supply only its own interval.
    let folders = folders.join(", and with --append ");
    let imports =
        if predecessor.past.import.is_some() { "; import the files of its earlier imports first" } else { "" };
    format!(
        "after the switch, `featuregrid import {name}` can add the old history from the store: {folders}{imports} (docs/operate/sources.md)"
    )
}

/// Says what each successor does not take over.
pub(super) fn add_warnings(planned: &mut PlannedChange) {
    for (successor, predecessor) in replacements(&planned.served, &planned.target) {
        let before = &planned.served.sources[predecessor];
        let after = &planned.target.sources[successor];
        let name = &after.name;
        if planned.target.sources.continues(successor, predecessor) {
            planned.warnings.push(format!(
                "`{name}` reads its topic again, without the records that `dlq replay` has appended; an original that is still rejected becomes a dead letter again, which you can replay after the switch"
            ));
            if after.past.newest_deleted > Timestamp::MIN {
                planned.warnings.push(format!(
                    "`{name}` cannot read the events up to {} from its topic again, so longer windows have partial coverage; {}",
                    after.past.newest_deleted,
                    import_advice(&planned.served, before)
                ));
            }
        } else {
            planned.losses.push(format!(
                "`{name}` gets only the events from topic `{}`, and none from `{}`, and its sinks start over; to keep its history, move it instead (docs/operate/sources.md)",
                after.topic,
                before.bound_topic()
            ));
        }
    }
}
