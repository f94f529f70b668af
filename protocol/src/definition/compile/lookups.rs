//! Resolves the lookups and the computed fields of one derived source.
//!
//! A derived source extends the events of its parent with values from tables and views. Fields can use looked-up
//! results, and the key of a lookup can use fields. So lookups are resolved in their written order, and each field as
//! soon as all its names are known. Functions return `None` after an error has been reported.
//!
//! For example, a lookup `shop` reads a table, the field `city` is `shop.city`, and a lookup `weather` has the key
//! `city`. The order is then `shop`, `city`, `weather`. The name `shop.city` is a *use*, and becomes an *input* of the
//! derived source when its lookup is resolved.

use std::collections::BTreeMap;

use super::fields::FieldResolver;
use super::{canonical, joined, wide};
use crate::definition::draft::DefinitionsDraft;
use crate::definition::draft::derived_source::{ComputedFieldDraft, DerivedSourceDraft, LookupDraft};
use crate::definition::draft::joined::JoinDraft;
use crate::definition::meaning::result_meaning;
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::expression::{self, Expression, NameResolver, ResultType, SyntaxKind, SyntaxTree, ValueType, request_name};
use crate::ids::SourceId;
use crate::limits::LOOKUP_ROUNDS_MAX;
use crate::number::NumericDomain;
use crate::plan::{
    DerivedPlan, FieldKind, FieldPlan, FormulaInput, JoinKey, LookupInput, LookupPlan, MeasureType, RecordPart,
    SourceKind, SourcePlan, TableValue, ViewPlan,
};
use crate::time::Span;

/// The default `wait` for a table from a topic, whose row is often produced together with the event.
const TOPIC_WAIT: Span = Span::seconds(2);
/// The limit of operations in a field. Fields are inlined into each other, so a chain could grow exponentially.
const FIELD_PARTS_MAX: usize = 256;

/// The sources and views that have been compiled so far.
pub(super) struct LookupScope<'a> {
    pub(super) file: &'a DefinitionsDraft,
    pub(super) sources: &'a [Option<SourcePlan>],
    pub(super) views: &'a [ViewPlan],
}

struct LookupResolver<'a, 'd> {
    /// Resolves names in formulas. Contains every name that is known so far, including computed fields.
    fields: &'a mut FieldResolver<'d>,
    errors: &'a mut ErrorCollector,
    /// The fields that use a name which is not known yet.
    waiting: Vec<&'d ComputedFieldDraft>,
    /// Each distinct name `LOOKUP.RESULT` that the source's keys and fields use.
    uses: Vec<LocatedText>,
    /// The stored fields of the new source: the parent's, then a value and a mark (for approximate values) for each
    /// use. Computed fields are inlined where they are used, and so have no slot.
    slots: Vec<FieldPlan>,
    derived: DerivedPlan,
}

impl LookupScope<'_> {
    /// Returns a copy of the parent's plan in which only the fields and the kind are those of the derived source.
    /// `fields` must contain the parent's fields, and is extended by the new ones.
    pub(super) fn resolve<'d>(
        &self,
        draft: &'d DerivedSourceDraft,
        parent: SourceId,
        fields: &mut FieldResolver<'d>,
        errors: &mut ErrorCollector,
    ) -> Option<SourcePlan> {
        let lookups = draft.lookups.as_ref()?;
        let computed = draft.fields.as_ref()?;
        let inherited = self.sources[parent].as_ref()?;

        let errors_before = errors.len();
        for ComputedFieldDraft { name, .. } in computed.iter().filter(|field| fields.contains(&field.name.value)) {
            let [field, parent] = [name.value.as_str(), &inherited.name].map(quoted);
            let advice = "remove or rename this one, or give the parent's field a different name";
            errors.add(name.at, format!("the field {field} is inherited from {parent}; {advice}"));
        }
        let uses = find_uses(lookups, computed, errors);
        let views = self.find_views(lookups, errors)?;
        if errors.len() != errors_before {
            return None;
        }

        let derived = DerivedPlan {
            parent,
            parent_name: inherited.name.clone(),
            inherited: inherited.fields.len(),
            every: draft.every,
            lookups: Vec::new(),
            inputs: Vec::new(),
        };
        let slots = inherited.fields.to_vec();
        let mut resolver = LookupResolver { fields, errors, waiting: computed.iter().collect(), uses, slots, derived };
        for (lookup, view) in lookups.iter().zip(views.into_iter().map(|view| &self.views[view])) {
            resolver.add_ready_fields();
            resolver.add_lookup(lookup, self.sources[view.source].as_ref()?, view)?;
        }

        resolver.add_ready_fields();
        if let Some(ComputedFieldDraft { name, .. }) = resolver.waiting.first() {
            let problem = "is computed from fields that use each other, which is a cycle; write one without the others";
            return reject(resolver.errors, name.at, format!("the field {} {problem}", quoted(&name.value)));
        }
        Some(SourcePlan {
            fields: resolver.slots.into(),
            kind: SourceKind::Derived(resolver.derived),
            ..inherited.clone()
        })
    }

    /// For each lookup, the index of the table or view that it reads.
    fn find_views(&self, lookups: &[LookupDraft], errors: &mut ErrorCollector) -> Option<Vec<usize>> {
        // Collect in two steps, so that all errors are reported and not only the first.
        let found: Vec<Option<usize>> = lookups
            .iter()
            .map(|lookup| joined::find_view("lookup", &lookup.join, self.file, self.views, errors))
            .collect();
        found.into_iter().collect()
    }
}

/// The distinct names `LOOKUP.RESULT` in keys and fields.
fn find_uses(lookups: &[LookupDraft], fields: &[ComputedFieldDraft], errors: &mut ErrorCollector) -> Vec<LocatedText> {
    let keys = lookups.iter().flat_map(|lookup| lookup.join.key.iter().flatten()).map(|(_, formula)| formula);
    let known = || lookups.iter().map(|lookup| lookup.join.name.value.as_str());
    let mut uses: Vec<LocatedText> = Vec::new();
    for used in keys.chain(fields.iter().map(|field| &field.formula)).flat_map(SyntaxTree::names) {
        // The name of a request value has a dot too, but refers to no lookup.
        if request_name(&used.value).is_some() {
            continue;
        }
        let Some((name, _)) = used.value.split_once('.') else { continue };
        if known().all(|lookup| lookup != name) {
            errors.add_unknown(used.at, format!("this source has no lookup {}", quoted(name)), name, known());
        } else if uses.iter().all(|other| other.value != used.value) {
            uses.push(used);
        }
    }
    uses
}

impl LookupResolver<'_, '_> {
    /// Whether a name refers to a looked-up result or a field that is not resolved yet.
    fn is_later(&self, name: &str) -> bool {
        let mut declared = self.uses.iter().chain(self.waiting.iter().map(|field| &field.name));
        declared.any(|other| other.value == name) && !self.fields.contains(name)
    }

    fn is_ready(&self, field: &ComputedFieldDraft) -> bool {
        field.formula.names().iter().all(|name| !self.is_later(&name.value))
    }

    fn add_ready_fields(&mut self) {
        while let Some(at) = self.waiting.iter().position(|field| self.is_ready(field)) {
            let ComputedFieldDraft { name, formula } = self.waiting.remove(at);
            let mut checked = expression::check(formula, None, self.fields, self.errors);
            let mut operations = 0;
            if let Some(checked) = &checked {
                // Count the operations, which are the nodes that have arguments.
                checked.visit(&mut |part| operations += usize::from(!part.arguments().is_empty()));
            }
            if operations > FIELD_PARTS_MAX {
                let problem = format!("has more than {FIELD_PARTS_MAX} operations including the fields that it uses");
                checked = reject(self.errors, name.at, format!("{} {problem}; simplify it", quoted(&name.value)));
            }
            self.fields.add_computed(&name.value, checked);
        }
    }

    fn add_lookup(&mut self, draft: &LookupDraft, source: &SourcePlan, view: &ViewPlan) -> Option<()> {
        let LocatedText { at, value: name } = &draft.join.name;
        let follows_topic = view.table.is_some() && source.files().is_none();
        let mut lookup = LookupPlan {
            name: name.clone(),
            view: view.name.clone(),
            key: self.key(&draft.join, view)?,
            request: BTreeMap::new(),
            wait: draft.wait.unwrap_or(if follows_topic { TOPIC_WAIT } else { Span(0) }),
            backdate: draft.backdate.unwrap_or(true),
        };
        if draft.backdate.is_some() && (!follows_topic || source.has_own_times()) {
            let advice = "only applies to a table from a topic without `timestamp`; remove it";
            self.errors.add(*at, format!("lookup {}: `backdate` {advice}", quoted(name)));
        }

        let mut uses = self.uses.clone();
        uses.retain(|used| used.value.split_once('.').is_some_and(|(prefix, _)| prefix == name));
        if uses.is_empty() {
            let example = view.results().next().unwrap_or_default();
            let advice = format!("add one such as `{example}: {name}.{example}`, or remove the lookup");
            return reject(self.errors, *at, format!("no field uses lookup {}; {advice}", quoted(name)));
        }

        // Try all uses before failing, so that each reports its errors.
        let added: Vec<_> = uses.iter().map(|used| self.add_input(used, &mut lookup, source, view)).collect();
        added.into_iter().collect::<Option<()>>()?;
        self.derived.lookups.push(lookup);
        if self.round(self.derived.lookups.len() - 1) > LOOKUP_ROUNDS_MAX {
            let problem = format!("needs more than the limit of {LOOKUP_ROUNDS_MAX} rounds of lookups for its key");
            let advice = "put the key into an earlier table, or use a second derived source";
            return reject(self.errors, *at, format!("lookup {} {problem}; {advice}", quoted(name)));
        }
        Some(())
    }

    /// The round in which a lookup can run: one after the latest lookup that it depends on, counted from 1.
    fn round(&self, lookup: usize) -> usize {
        let earlier = self.derived.needs(lookup).into_iter().map(|input| self.derived.inputs[input].lookup);
        1 + earlier.map(|lookup| self.round(lookup)).max().unwrap_or(0)
    }

    /// Resolves each join key of `view`: from the lookup's `key`, or else from the field of the same name.
    fn key(&mut self, join: &JoinDraft, view: &ViewPlan) -> Option<Vec<JoinKey>> {
        let owner = format!("lookup {}", quoted(&join.name.value));
        let written = join.key.as_deref().unwrap_or_default();
        joined::check_key_names(&format!("{owner}, `key`"), written, view, self.errors)?;

        let parts = view.keys.iter().map(|(name, _)| {
            if let Some((_, formula)) = written.iter().find(|(part, _)| part.value == *name) {
                return self.written_key(&owner, formula);
            }
            let field = LocatedText { at: join.view.at, value: name.clone() };
            let problem = format!("a join key of {}; add `key: {{ {name}: FIELD }}`", quoted(&view.name));
            self.require_field(&owner, &field, &problem)?;
            self.fields.key(&field, self.errors)
        });
        // Resolve all parts before failing, so that each reports its errors.
        let resolved: Vec<Option<JoinKey>> = parts.collect();
        resolved.into_iter().collect()
    }

    /// Resolves a formula in a lookup's `key`. `owner` names the lookup in error messages.
    fn written_key(&mut self, owner: &str, formula: &SyntaxTree) -> Option<JoinKey> {
        let names = formula.names();
        for name in &names {
            self.require_earlier(owner, name)?;
        }

        if let (SyntaxKind::Name(_), [name]) = (&formula.shape, &names[..]) {
            return self.fields.key(name, self.errors);
        }
        let checked = expression::check(formula, None, self.fields, self.errors)?;
        joined::check_key_type(owner, formula, checked, self.errors).map(JoinKey::Computed)
    }

    fn require_earlier(&mut self, owner: &str, name: &LocatedText) -> Option<()> {
        if !self.is_later(&name.value) {
            return Some(());
        }
        let advice = "a lookup can use only those above it, so that there is no cycle; change their order";
        reject(self.errors, name.at, format!("{owner}: {} is not available here; {advice}", quoted(&name.value)))
    }

    /// Checks that a field is available. `purpose` ends the error message with the field's role and a remedy.
    fn require_field(&mut self, owner: &str, name: &LocatedText, purpose: &str) -> Option<()> {
        self.require_earlier(owner, name)?;
        if self.fields.contains(&name.value) {
            return Some(());
        }
        reject(self.errors, name.at, format!("{owner}: the source has no field {}, {purpose}", quoted(&name.value)))
    }

    /// Adds the fields for one name `LOOKUP.RESULT`, which must be a single value.
    fn add_input(
        &mut self,
        used: &LocatedText,
        lookup: &mut LookupPlan,
        source: &SourcePlan,
        view: &ViewPlan,
    ) -> Option<()> {
        let (_, name) = used.value.split_once('.')?;
        let not_scalar = |of: &str| {
            let advice = match view.table {
                Some(_) => "a lookup returns single values, so read this in a joined view instead",
                None => "a lookup returns single values, so compute one in its view, or read this in a joined view",
            };
            format!("{} is {of}; {advice}", quoted(&used.value))
        };
        let Some(result) = view.result_index(name) else {
            // A sequence is a known name, but has no result index.
            if !view.sequence_fields(name).is_empty() {
                return reject(self.errors, used.at, not_scalar("a list of records"));
            }
            let message = format!("there is no result {} in {}", quoted(name), quoted(&view.name));
            self.errors.add_unknown(used.at, message, name, view.results());
            return None;
        };
        let of = match view.result_type(result) {
            ResultType::Scalar(of) => of,
            other => return reject(self.errors, used.at, not_scalar(&other.to_string())),
        };

        let request = self.request_values(used, lookup, view, result)?;
        let id = canonical::lookup_id(lookup, &result_meaning(source, view, result), &request, self.fields);
        lookup.request.extend(request);

        // Stored aggregates are identified by the paths of their fields. With `id` in the path, a lookup that changes
        // its meaning starts new aggregates.
        let field = |name: &str, part: &str, kind| FieldPlan {
            from: RecordPart::Lookups,
            ..FieldPlan::plain(name, &[&format!("{:016x}", id.0), part], Some(kind))
        };
        let value = field(&used.value, "value", field_kind(of, is_wide(source, view, result)));
        let mark = field(&format!("{}.mark", used.value), "mark", FieldKind::Text);
        let lookup_index = self.derived.lookups.len();
        self.derived.inputs.push(LookupInput {
            id,
            lookup: lookup_index,
            result: name.to_owned(),
            slot: self.slots.len(),
        });
        self.slots.extend([value.clone(), mark.clone()]);
        self.fields.add_lookup(value, mark);
        Some(())
    }

    /// A result can depend on *request values*, which a client sends with its read. A lookup has no client, so each
    /// such value is taken from the event's field of the same name.
    fn request_values(
        &mut self,
        used: &LocatedText,
        lookup: &LookupPlan,
        view: &ViewPlan,
        result: usize,
    ) -> Option<BTreeMap<String, Expression>> {
        let owner = format!("lookup {}", quoted(&lookup.name));
        let mut values = BTreeMap::new();
        for input in view.formula_inputs(result) {
            let FormulaInput::Request(sent) = input else { continue };
            let name = LocatedText { at: used.at, value: view.request[sent].name.clone() };
            let ResultType::Scalar(of) = view.request[sent].kind.into() else {
                let problem = "is a list, which events cannot contain; look up a result that does not use it";
                return reject(
                    self.errors,
                    used.at,
                    format!("{owner}: request value {} {problem}", quoted(&name.value)),
                );
            };
            self.require_field(&owner, &name, &format!("a request value of {}; add it", quoted(&view.name)))?;
            let value = self.fields.resolve(&name, Some(of.class()), self.errors)?;
            values.insert(name.value, value);
        }
        Some(values)
    }
}

fn field_kind(of: ValueType, is_wide: bool) -> FieldKind {
    match of {
        ValueType::Bool => FieldKind::Bool,
        ValueType::Int => FieldKind::Number(NumericDomain::Int),
        ValueType::Decimal(scale) if is_wide => FieldKind::WideDecimal(scale),
        ValueType::Decimal(scale) => FieldKind::Number(NumericDomain::Decimal(scale)),
        ValueType::Float => FieldKind::Float,
        ValueType::Text => FieldKind::Text,
        ValueType::Timestamp => FieldKind::Timestamp,
    }
}

/// Whether a result is computed from a `decimal(38, s)`. For a table, that depends on the fields in the result's
/// expression. For a view, it depends on the aggregated inputs (measures) behind the result.
fn is_wide(source: &SourcePlan, view: &ViewPlan, result: usize) -> bool {
    if let Some(TableValue::Scalar(value)) = view.table.as_ref().map(|row| &row.fields[result].value) {
        return wide::is_wide(value, &|slot| source.fields[slot].is_wide());
    }
    let mut measures =
        view.features_behind(result).map(|feature| view.ladders[feature.ladder].columns[feature.column].measure);
    measures.any(|measure| matches!(view.measures[measure].items(), MeasureType::WideDecimals(_)))
}
