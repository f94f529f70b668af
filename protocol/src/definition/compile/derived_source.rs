//! Finds the parents of derived sources, and sorts these sources topologically.
//!
//! A derived source extends the events of its parent with values that are looked up in views. If such a view belongs to
//! another derived source, that source must be compiled first.

use crate::definition::draft::derived_source::{DerivedSourceDraft, LookupDraft};
use crate::definition::draft::{SourceDraft, SourceKindDraft, ViewDraft};
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::ids::SourceId;

#[derive(Clone, Copy)]
pub(super) struct DerivedEntry<'d> {
    /// The index of the derived source among all sources.
    pub(super) at: usize,
    pub(super) parent: SourceId,
    pub(super) name: &'d str,
    pub(super) draft: &'d DerivedSourceDraft,
}

/// The derived sources in dependency order, without those that have an error. `views` pairs each view with the index of
/// its source.
pub(super) fn in_order<'d>(
    sources: &[Option<&'d SourceDraft>],
    views: &[(usize, &ViewDraft)],
    errors: &mut ErrorCollector,
) -> Vec<DerivedEntry<'d>> {
    let entries = sources.iter().enumerate().filter_map(|(at, source)| {
        let SourceDraft { name, kind: SourceKindDraft::Derived(draft), .. } = (*source)? else { return None };
        let parent = find_parent(&name.value, draft.parent.as_ref()?, sources, errors)?;
        Some(DerivedEntry { at, parent, name: &name.value, draft })
    });
    let mut remaining: Vec<DerivedEntry<'d>> = entries.collect();

    let mut ordered = Vec::new();
    while let Some(next) = remaining.iter().position(|entry| entry.waits_for(&remaining, views).is_none()) {
        ordered.push(remaining.remove(next));
    }

    if let Some((entry, LookupDraft { join, .. })) = find_cycle(&remaining, views) {
        let [name, lookup, view] = [entry.name, &join.name.value, &join.view.value].map(quoted);
        let advice = "look up a view of the parent, or move this lookup to a second derived source";
        errors.add(
            join.view.at,
            format!("lookup {lookup}: {view} depends on source {name} itself, which is a cycle; {advice}"),
        );
    }
    ordered
}

/// Finds a source on a dependency cycle, and the lookup by which it waits. `None` if no source is `blocked`.
fn find_cycle<'d>(
    blocked: &[DerivedEntry<'d>],
    views: &[(usize, &ViewDraft)],
) -> Option<(DerivedEntry<'d>, &'d LookupDraft)> {
    // Each blocked source waits for a blocked one. So a path with as many steps as there are sources ends in a cycle.
    let mut entry = *blocked.first()?;
    for _ in 0..blocked.len() {
        let (_, awaited) = entry.waits_for(blocked, views)?;
        entry = awaited;
    }
    let (lookup, _) = entry.waits_for(blocked, views)?;
    Some((entry, lookup))
}

impl<'d> DerivedEntry<'d> {
    /// The first lookup that reads a view of one of the `others`, together with that source.
    fn waits_for(&self, others: &[Self], views: &[(usize, &ViewDraft)]) -> Option<(&'d LookupDraft, Self)> {
        self.draft.lookups.iter().flatten().find_map(|lookup| {
            let (source, _) = views.iter().find(|(_, view)| view.name.value == lookup.join.view.value)?;
            Some((lookup, *others.iter().find(|other| other.at == *source)?))
        })
    }
}

fn find_parent(
    name: &str,
    parent: &LocatedText,
    sources: &[Option<&SourceDraft>],
    errors: &mut ErrorCollector,
) -> Option<SourceId> {
    let owner = format!("source {}, `from`", quoted(name));
    let shown = quoted(&parent.value);
    let Some(at) = sources.iter().position(|source| source.is_some_and(|source| source.name.value == parent.value))
    else {
        let known = sources.iter().flatten().filter(|source| source.is_event_source());
        let message = format!("{owner}: there is no source {shown}");
        errors.add_unknown(parent.at, message, &parent.value, known.map(|source| source.name.value.as_str()));
        return None;
    };

    let problem = match sources[at]?.kind {
        _ if parent.value == name => "is this source itself, which is a cycle; name a source that reads a topic",
        SourceKindDraft::ChangingRows { .. } => {
            "has `row_key`, so it has no events; name an event source, and put its views under `with`"
        }
        SourceKindDraft::Table { .. } => "is a table; name a source that reads a topic, and put the table under `with`",
        SourceKindDraft::Derived(_) => "is itself derived; name its parent, and put its views under `with`",
        SourceKindDraft::Events => return Some(SourceId(at as u16)),
    };
    reject(errors, parent.at, format!("{owner}: {shown} {problem}"))
}
