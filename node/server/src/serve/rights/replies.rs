//! Removes from a reply what its caller may not see.
//!
//! A caller's rights *cover* the objects that are granted to it. The caller *sees* a little more: the features of a
//! covered service, and the name of a source behind a covered view or service.

use featuregrid_protocol::plan::ObjectKind;
use featuregrid_protocol::wire::v1;

use super::{CallerRights, HIDDEN, WITHHELD};

impl CallerRights<'_> {
    /// Restricts the reply of `Describe`. Sources are judged by `source_rights`, which include the role `push`.
    pub(in crate::serve) fn restrict_description(&self, source_rights: &Self, description: &mut v1::Description) {
        let v1::Description { project: _, sources, views, services, joined_views, entities, sinks } = description;
        views.retain_mut(|view| self.restrict_view(&view.name, &mut view.features, &mut view.metadata));
        joined_views.retain_mut(|view| self.restrict_view(&view.name, &mut view.features, &mut view.metadata));
        services.retain(|service| self.covers(ObjectKind::Service, &service.name));
        entities.retain(|entity| self.covers(ObjectKind::Entity, &entity.name));
        sinks.retain(|sink| self.covers(ObjectKind::Sink, &sink.name));

        // A source that is only visible through a view is reduced to its id, name and kind.
        sources
            .retain(|source| source_rights.covers(ObjectKind::Source, &source.name) || self.sees_source(&source.name));
        for source in sources.iter_mut().filter(|source| !source_rights.covers(ObjectKind::Source, &source.name)) {
            let v1::SourceDescription { id, name, is_table, .. } = std::mem::take(source);
            *source = v1::SourceDescription { id, name, is_table, ..Default::default() };
        }
    }

    /// Removes the hidden features of a view, and returns whether anything of the view is left.
    fn restrict_view(
        &self,
        name: &str,
        features: &mut Vec<v1::TypedName>,
        metadata: &mut Option<v1::Metadata>,
    ) -> bool {
        if self.covers(ObjectKind::View, name) {
            return true;
        }
        *metadata = None;
        features.retain(|feature| self.sees_feature(name, &feature.name));
        !features.is_empty()
    }

    pub(in crate::serve) fn restrict_status(&self, status: &mut v1::GetStatusResponse) {
        if !self.is_limited() {
            return;
        }

        status.partitions.retain(|partition| self.sees_source(&partition.source));
        for partition in
            status.partitions.iter_mut().filter(|partition| !self.covers(ObjectKind::Source, &partition.source))
        {
            withhold(&mut partition.halted);
        }
        status.views.retain(|view| self.covers(ObjectKind::View, &view.name));
        status.partial_features.retain(|partial| self.sees_feature(&partial.view, &partial.feature));
        status.truncated_sources.retain(|source| self.sees_source(source));
        status.sources_needing_upgrade.retain(|source| self.sees_source(source));
        status.stopped_sources.retain(|source| self.sees_source(source));
        status.imports.retain(|import| self.sees_source(&import.source));
        status.derived_sources.retain(|source, _| self.covers(ObjectKind::Source, source));

        let hidden = self.hidden_names();
        status.input_problems.retain(|problem| !hidden.occur_in(problem));
        status.warnings.retain(|warning| !hidden.occur_in(warning));
        status.schema_conflicts.clear();
        for obstacle in &mut status.obstacles {
            // The free text may name hidden objects, so it is replaced by the general category.
            obstacle.waiting_for.clone_from(&obstacle.cause);
            withhold(&mut obstacle.help);
        }
    }

    /// Hides the details of another owner's backfill. Every caller may see that one is running, because their own
    /// changes wait for it.
    pub(in crate::serve) fn restrict_backfill(&self, status: &mut v1::BackfillStatus, is_own: bool) {
        status.at.retain(|at| self.sees_source(&at.source));
        if !self.sees_source(&status.imported_source) {
            status.imported_source.clear();
        }

        let hidden = self.hidden_names();
        status.warnings.retain(|warning| is_own && !hidden.occur_in(warning));
        for reason in status.nodes.iter_mut().map(|node| &mut node.waiting_for).chain([&mut status.failure]) {
            *reason = if is_own || reason.is_empty() { hidden.redact(reason) } else { HIDDEN.to_owned() };
        }
    }

    /// Restricts the reply of `Apply`. The rights must be those under the definitions before the change.
    pub(in crate::serve) fn restrict_change(&self, reply: &mut v1::ApplyResponse) {
        let hidden = self.hidden_names();
        reply.at.retain(|at| !hidden.contains(&at.source));

        let change_count = reply.changes.len();
        // A subject ends with the name of its object, as in `sink alerts`.
        reply.changes.retain(|change| !change.subject.rsplit(' ').next().is_some_and(|name| hidden.contains(name)));
        if reply.changes.len() < change_count {
            reply
                .warnings
                .push("this also changes views, services or sinks of others, which are not listed".to_owned());
        }

        reply.partial_features.retain(|partial| {
            // A view that the earlier definitions lack was added by the caller's own change.
            self.plan.view(&partial.view).is_none() || self.sees_feature(&partial.view, &partial.feature)
        });
        // Drop the warnings that name only hidden objects, and redact the others.
        reply.warnings = reply
            .warnings
            .iter()
            .filter(|warning| !hidden.are_all_in(warning))
            .map(|warning| hidden.redact(warning))
            .collect();
    }
}

fn withhold(reason: &mut String) {
    if !reason.is_empty() {
        WITHHELD.clone_into(reason);
    }
}
