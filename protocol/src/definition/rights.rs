//! Access control for definitions: what a caller whose grants are limited to some objects may change and see.
//!
//! A scope covers an object if it lists the object or its owner (a team). "Others" are the owners of objects outside
//! the scope. `served` is the state before a change, and `target` the state after it. The namesake of an object is the
//! object with the same name in another version of the definitions.

use super::metadata;
use super::objects::{self, ObjectReference, WrittenObject};
use super::redefinition::redefined_results;
use super::set::DefinitionSet;
use crate::diagnostics::errors::quoted;
use crate::limits::VIEWS_MAX;
use crate::plan::sink::SinkPlan;
use crate::plan::{ObjectKind, ObjectScope, PlaceRights, Plan};
use crate::yaml::{self, YamlNode};

/// The scopes of a caller that proposes a change. Each check returns a refusal that continues the sentence "IDENTITY
/// may not". A refusal mentions only names that the caller has written, so that it reveals no hidden object.
#[derive(Clone, Copy, Debug)]
pub struct ChangeRights<'s> {
    /// The objects that the caller may change, and therefore also read.
    pub define: &'s ObjectScope,
    /// `None` if the caller may read everything.
    pub read: Option<&'s ObjectScope>,
}

impl ChangeRights<'_> {
    /// Checks a change of the definitions text `served`. Must run before the compiler, whose errors may reveal names.
    pub fn check(self, served: &str, proposed: &DefinitionSet) -> Result<(), String> {
        let [before, after] = [served, proposed.text()].map(objects::tree);
        // Bound the input first, because the checks below take quadratic time.
        if after.members().any(|(_, section)| section.entries().len() > VIEWS_MAX) {
            return Err(format!("define more than the limit of {VIEWS_MAX} objects of one kind"));
        }
        // A proposal has an owner if it was sent with `--only`, and then replaces only that owner's objects. The caller
        // needs a grant for that owner, or for at least one of the proposed objects.
        if let Some(owner) = proposed.owner().filter(|owner| !self.define.owners.contains(*owner))
            && !objects::all(&after).any(|object| object.is_covered(self.define))
        {
            return Err(format!("define the objects of owner {}; its grant is for {}", quoted(owner), self.define));
        }

        self.check_added_and_changed(&before, &after)?;
        self.check_removed(proposed, &before, &after)
    }

    /// Checks that the caller may define each added or changed object, and also the object whose name it takes.
    fn check_added_and_changed(self, before: &YamlNode, after: &YamlNode) -> Result<(), String> {
        for object in objects::all(after).filter(|object| !object.is_unchanged_in(before)) {
            let earlier = object.namesake(before);
            let displaced = if earlier.is_none() && object.is(ObjectKind::Service) {
                // In a sink's `features`, a new service would shadow a view of the same name.
                objects::find(before, ObjectReference { kind: ObjectKind::View, name: &object.name.value })
            } else {
                earlier
            };
            if !object.is_covered(self.define) || displaced.is_some_and(|other| !other.is_covered(self.define)) {
                return Err(format!(
                    "define {}; its grant is for {}, and it cannot use names that belong to other owners",
                    object.label(),
                    self.define
                ));
            }
            if is_redefined(object, before) {
                self.check_references(object, before, after)?;
            }
        }
        Ok(())
    }

    /// Checks that the objects of others are still present and unchanged in the part that the proposal replaces.
    fn check_removed(self, proposed: &DefinitionSet, before: &YamlNode, after: &YamlNode) -> Result<(), String> {
        let is_replaced = |object: &WrittenObject<'_>| proposed.owner().is_none_or(|owner| owner == object.owner());
        let mut replaced = objects::all(before).filter(is_replaced);
        if replaced.any(|object| !object.is_covered(self.define) && !object.is_unchanged_in(after)) {
            let advice =
                if proposed.owner().is_some() { "" } else { "; add --only to change just the objects of their owner" };
            return Err(format!(
                "remove the objects that are missing from the files, because its grant is for {}{advice}",
                self.define
            ));
        }
        Ok(())
    }

    /// Checks the indirect effects that show only after compilation: on the features of others, and on what sinks read.
    pub fn check_effects(self, served: &Plan, target: &Plan) -> Result<(), String> {
        let mut views =
            redefined_results(served, target).into_iter().map(|result| served.reads().readable(result.view).name());
        if views.any(|view| !self.define.covers(served, ObjectKind::View, view)) {
            return Err(
                "redefine other owners' features, which use a field, a lookup or an entity that changes; add a new one instead"
                    .to_owned(),
            );
        }

        for sink in target.sinks.iter().filter(|sink| self.define.covers(target, ObjectKind::Sink, &sink.name)) {
            self.check_sink_results(served, target, sink)?;
            self.check_sink_source(served, target, sink)?;
            self.check_decision_log(served, target, sink)?;
        }
        Ok(())
    }

    /// Checks that the caller may define the service whose calls a sink logs, because the log has the request values of
    /// all its callers. An existing log of that service stays.
    fn check_decision_log(self, served: &Plan, target: &Plan, sink: &SinkPlan) -> Result<(), String> {
        let Some(log) = &sink.decision else { return Ok(()) };
        let before = served.sink(&sink.name).and_then(|before| before.decision.as_ref());
        let is_known = before.is_some_and(|before| before.service == log.service);
        if is_known || self.define.covers(target, ObjectKind::Service, &log.service) {
            return Ok(());
        }
        Err(format!("define service `{}`, whose calls sink `{}` logs", log.service, sink.name))
    }

    /// Checks that the caller may read the source of a sink that uses fields of events (`inputs`). An existing sink
    /// with the same record layout (`slots`) needs no such right.
    fn check_sink_source(self, served: &Plan, target: &Plan, sink: &SinkPlan) -> Result<(), String> {
        let source = &target.sources[sink.source].name;
        let is_unchanged = served
            .sink(&sink.name)
            .is_some_and(|before| sink.continues(before, &target.sources) && before.slots == sink.slots);
        if sink.inputs.is_empty() || is_unchanged {
            return Ok(());
        }

        let covers = |scope: &ObjectScope| scope.covers(target, ObjectKind::Source, source);
        if covers(self.define) || self.read.is_none_or(covers) {
            return Ok(());
        }
        Err(format!("read source `{source}`, whose fields sink `{}` uses", sink.name))
    }

    /// Refuses to reuse a name under which another owner's data is stored. The rows of a table, the events of a derived
    /// source and the dead letters of a sink are stored by name, and outlive their object. `history` is oldest first.
    pub fn check_former_names(self, history: &[&Plan], target: &Plan) -> Result<(), String> {
        // A row view is the hidden table of a source with `row_key`, and is checked under the name of that source.
        let tables = target.tables().map(|table| match table.is_row_view() {
            true => (ObjectKind::Source, &target.source_of(table).name),
            false => (ObjectKind::View, &table.name),
        });
        let derived = target.derivations().declared_derived().map(|(source, _)| (ObjectKind::Source, &source.name));
        let sinks = target.sinks.iter().map(|sink| (ObjectKind::Sink, &sink.name));

        for (kind, name) in tables.chain(derived).chain(sinks) {
            let last = history.iter().rev().find_map(|&plan| declaring_plan(plan, kind, name));
            let was_of_others = last.is_some_and(|last| !self.define.covers(last, kind, name));
            if was_of_others && self.define.covers(target, kind, name) {
                return Err(format!(
                    "use the name `{name}`, under which another owner's records are stored; choose another one"
                ));
            }
        }
        Ok(())
    }

    /// Checks that the caller may read each view that is new in a sink. Even an unchanged sink can gain a view: a name
    /// refers to a view after the service of that name is removed.
    fn check_sink_results(self, served: &Plan, target: &Plan, sink: &SinkPlan) -> Result<(), String> {
        let may_read = |kind, name| {
            self.define.covers(target, kind, name) || self.read.is_none_or(|read| read.covers(target, kind, name))
        };
        let services = target.services.iter().filter(|service| may_read(ObjectKind::Service, &service.name));
        let earlier_views = served.sink(&sink.name).into_iter().flat_map(|before| &before.views);
        for view in &sink.views {
            let is_new = earlier_views.clone().all(|earlier| earlier.name != view.name);
            if !is_new || may_read(ObjectKind::View, &view.name) {
                continue;
            }

            // A view is also allowed if a readable service includes one of its results.
            let mut service_results = services.clone().flat_map(|service| &service.results);
            if !service_results.any(|result| result.view == view.view) {
                return Err(format!("read all views of sink `{}`; check its `features`", sink.name));
            }
        }
        Ok(())
    }

    /// Checks that the caller may read the objects that `object` refers to.
    fn check_references(self, object: WrittenObject<'_>, before: &YamlNode, after: &YamlNode) -> Result<(), String> {
        for reference in object.references(&[before, after]) {
            // An entity has no data, so anyone may refer to it.
            if reference.kind == ObjectKind::Entity || self.read.is_none() {
                continue;
            }
            let referenced = objects::find(after, reference).or_else(|| objects::find(before, reference));
            if !referenced.is_some_and(|referenced| self.may_read(referenced)) {
                let named = format!("{} {}", reference.kind.name(), quoted(reference.name));
                return Err(format!(
                    "read {named}, which {} references, or it does not exist; check the name, or ask for a grant",
                    object.label()
                ));
            }
        }
        Ok(())
    }

    fn may_read(self, object: WrittenObject<'_>) -> bool {
        object.is_covered(self.define) || self.read.is_none_or(|read| object.is_covered(read))
    }
}

/// Checks the topic or the files of each object that `proposed` adds or redefines. Otherwise a table could read the
/// events of others, and a sink could write them. Must follow [`ChangeRights::check`], which bounds the input.
pub fn check_places(rights: PlaceRights<'_>, served: &str, proposed: &DefinitionSet) -> Result<(), String> {
    let [before, after] = [served, proposed.text()].map(objects::tree);
    for object in objects::all(&after).filter(|object| is_redefined(*object, &before)) {
        match object.place() {
            Some(place) if object.is(ObjectKind::Sink) => rights.check_writer(&place, object.label())?,
            Some(place) => rights.check_reader(&place, object.label())?,
            None => {}
        }
    }
    Ok(())
}

/// Whether the object is new, or differs from its namesake in more than its metadata.
fn is_redefined(object: WrittenObject<'_>, before: &YamlNode) -> bool {
    object.namesake(before).is_none_or(|earlier| metadata::parts(earlier) != metadata::parts(object))
}

/// The plan from which to take the owner of a sink, source or table, or `None` if `plan` does not declare the object.
fn declaring_plan<'p>(plan: &'p Plan, kind: ObjectKind, name: &str) -> Option<&'p Plan> {
    match kind {
        ObjectKind::Sink => plan.sink(name).map(|_| plan),
        ObjectKind::Source => {
            // A removed source stays in `sources`, so a source is declared only if its table or its derivation is.
            let id = plan.sources.id_of(name)?;
            if plan.sources.has_row_key(id) {
                plan.table_of(id).map(|_| plan)
            } else {
                plan.derivations().declaring(id).next()
            }
        }
        _ => plan.has_table(name).then_some(plan),
    }
}

/// Whether the running backfill of `served`, whose definitions are `text`, concerns only objects in `scope`.
#[must_use]
pub fn is_backfill_within(served: &Plan, text: &str, scope: &ObjectScope) -> bool {
    let Some(backfill) = served.backfill() else { return true };
    if let Some(source) = served.imports().running_import() {
        return scope.covers(served, ObjectKind::Source, &source.name);
    }

    // The scope must cover the objects that are added or changed, the objects that are removed, the views that are
    // rebuilt, and the derived sources whose lookups are recomputed (`fill`).
    let fill = &backfill.request.fill;
    let [before, after] = [text, &backfill.request.definitions].map(objects::tree);
    objects::all(&after).all(|object| object.is_covered(scope) || object.is_unchanged_in(&before))
        && objects::all(&before).all(|object| object.is_covered(scope) || object.namesake(&after).is_some())
        && backfill.request.rebuild.iter().all(|view| scope.covers(&backfill.target, ObjectKind::View, view))
        && fill.refill.union(&fill.repair).all(|source| scope.covers(&backfill.target, ObjectKind::Source, source))
}

/// The definitions text reduced to the objects in `scope` and the entities that they use.
#[must_use]
pub fn visible_text(text: &str, scope: &ObjectScope) -> String {
    let root = objects::tree(text);
    let used = objects::all(&root).filter(|object| object.is_covered(scope)).flat_map(|object| object.references(&[]));
    let entities: Vec<&str> =
        used.filter(|reference| reference.kind == ObjectKind::Entity).map(|reference| reference.name).collect();
    let is_used = |object: WrittenObject<'_>| object.is(ObjectKind::Entity) && entities.contains(&&*object.name.value);
    let mut visible = objects::select(&root, |object| object.is_covered(scope) || is_used(object));

    // The entities of other owners show only their join keys.
    let sections = visible.entries_mut().into_iter().flatten().filter(|(key, _)| key.value == "entities");
    for (_, entity) in sections.filter_map(|(_, section)| section.entries_mut()).flatten() {
        let is_own = entity.member("owner").and_then(YamlNode::text).is_some_and(|owner| scope.owners.contains(owner));
        if !is_own && let Some(entries) = entity.entries_mut() {
            entries.retain(|(key, _)| key.value == "join_keys");
        }
    }
    yaml::write(&visible)
}

/// Repeatedly removes the objects of a [`visible_text`] that refer to missing objects, until no such object is left.
pub(super) fn complete_part(text: &str) -> String {
    let mut root = objects::tree(text);
    loop {
        let complete = objects::select(&root, |object| {
            object.references(&[&root]).iter().all(|reference| objects::find(&root, *reference).is_some())
        });
        if objects::all(&complete).count() == objects::all(&root).count() {
            return yaml::write(&root);
        }
        root = complete;
    }
}
