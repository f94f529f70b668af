//! Resolves the fields of a source. A field's type is declared, computed, or inferred from its first use.
//!
//! A field is either read from a path in the record, or computed by an expression. A *slot* is the index of a field
//! with a path. A type class is a coarse type: boolean, number, text or timestamp.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::definition::draft::{DeclaredType, FieldDraft, FieldOrigin};
use crate::definition::shape::reject;
use crate::definition::warnings::typed_declaration;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::expression::{self, Expression, NameResolver, SyntaxTree, TypeClass, ValueType};
use crate::limits::EVENT_STEPS_MAX;
use crate::number::DEFAULT_DOMAIN;
use crate::plan::{FieldKind, FieldPlan, FieldSlot, JoinKey, ReadingVersion, RecordPart};

#[derive(Clone)]
pub(super) struct FieldResolver<'d> {
    /// Fields with a path, by slot. `None` if the source's `fields` could not be parsed. Unknown names are then not
    /// reported, because they would only be consequences of that error.
    list: Option<Vec<(DeclaredType, Cow<'d, FieldPlan>)>>,
    by_name: BTreeMap<String, FieldSlot>,
    /// The expression of each computed field; `None` if it has a reported error.
    computed: BTreeMap<&'d str, Option<Expression>>,
    /// Type class and location of the first use of each field without a declared type.
    used: BTreeMap<FieldSlot, (TypeClass, TextLocation)>,
}

impl<'d> FieldResolver<'d> {
    pub(super) fn new(all: Option<&'d [FieldDraft]>, errors: &mut ErrorCollector) -> Self {
        let mut list = Vec::new();
        let mut computed = Vec::new();
        for field in all.unwrap_or_default() {
            match &field.origin {
                FieldOrigin::Path(plan) => list.push((field.declared, Cow::Borrowed(plan))),
                FieldOrigin::Computed(tree) => computed.push((field.name.value.as_str(), tree)),
            }
        }

        let by_name = list.iter().enumerate().map(|(slot, (_, field))| (field.name.clone(), slot)).collect();
        let list = all.is_some().then_some(list);
        let mut fields = Self { list, by_name, computed: BTreeMap::new(), used: BTreeMap::new() };

        let names: Vec<&str> = computed.iter().map(|(name, _)| *name).collect();
        for (name, tree) in computed {
            let expression = tree.as_ref().and_then(|tree| fields.computed_field(tree, &names, errors));
            fields.computed.insert(name, expression);
        }
        fields
    }

    /// A computed field may only use fields with a path, which rules out cycles.
    fn computed_field(
        &mut self,
        tree: &SyntaxTree,
        computed: &[&str],
        errors: &mut ErrorCollector,
    ) -> Option<Expression> {
        for name in tree.names() {
            if computed.contains(&name.value.as_str()) {
                let advice = "write its expression here instead";
                return reject(errors, name.at, format!("{} is a computed field; {advice}", quoted(&name.value)));
            }
        }
        expression::check(tree, None, self, errors)
    }

    /// Adds two fields for a looked-up result: its value, and a hidden mark that says whether the value is approximate.
    pub(super) fn add_lookup(&mut self, value: FieldPlan, mark: FieldPlan) {
        let list = self.list.get_or_insert_default();
        // Only the value gets a name, so no expression can refer to the mark.
        self.by_name.insert(value.name.clone(), list.len());
        for field in [value, mark] {
            let declared = field.kind.map_or(DeclaredType::Invalid, DeclaredType::Kind);
            list.push((declared, Cow::Owned(field)));
        }
    }

    /// Adds a computed field of a derived source. `expression` is `None` if the field has a reported error.
    pub(super) fn add_computed(&mut self, name: &'d str, expression: Option<Expression>) {
        self.computed.insert(name, expression);
    }

    fn report_unknown(&self, word: &LocatedText, errors: &mut ErrorCollector) {
        if expression::request_name(&word.value).is_some() {
            let advice = "it can only be used in `derived`";
            errors.add(
                word.at,
                format!("{} is a request value, which events do not have; {advice}", quoted(&word.value)),
            );
        } else if word.value.contains('.') {
            let has_lookups = self.list.iter().flatten().any(|(_, field)| field.from == RecordPart::Lookups);
            let what = if has_lookups { "a field for it" } else { "the path" };
            let advice = format!("define {what} under `fields` of the source, and use its name here");
            errors.add(word.at, format!("{} is not the name of a field; {advice}", quoted(&word.value)));
        } else if word.value == "event_time" {
            errors.add(
                word.at,
                "the source has no field `event_time`; write event_time(), or [event_time] in a sequence",
            );
        } else if let Some(constant) = ["true", "false"].into_iter().find(|it| it.eq_ignore_ascii_case(&word.value)) {
            let name = quoted(&word.value);
            errors.add(word.at, format!("the source has no field {name}; for the constant, write `{constant}`"));
        } else if self.list.is_some() {
            let known = self.by_name.keys().map(String::as_str).chain(self.computed.keys().copied());
            errors.add_unknown(word.at, format!("the source has no field {}", quoted(&word.value)), &word.value, known);
        }
    }

    /// The valid computed fields.
    pub(super) fn computed_fields(&self) -> Vec<(String, Expression)> {
        self.computed.iter().filter_map(|(name, value)| Some(((*name).to_owned(), value.clone()?))).collect()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.by_name.contains_key(name) || self.computed.contains_key(name)
    }

    pub(super) fn slot(&self, name: &str) -> Option<FieldSlot> {
        self.by_name.get(name).copied()
    }

    pub(super) fn field(&self, slot: FieldSlot) -> Option<&FieldPlan> {
        self.list.as_ref()?.get(slot).map(|(_, field)| &**field)
    }

    fn declared(&self, slot: FieldSlot) -> DeclaredType {
        self.list.as_ref().and_then(|list| list.get(slot)).map_or(DeclaredType::Invalid, |(declared, _)| *declared)
    }

    /// Like [`Self::key`], for a field that need not exist or be usable.
    pub(super) fn possible_key(&self, name: &str) -> Option<JoinKey> {
        match self.computed.get(name) {
            Some(computed) => {
                computed.clone().filter(|key| matches!(key.of, ValueType::Text | ValueType::Int)).map(JoinKey::Computed)
            }
            None => self.slot(name).map(JoinKey::Field),
        }
    }

    /// Resolves a field used as a join key.
    pub(super) fn key(&self, word: &LocatedText, errors: &mut ErrorCollector) -> Option<JoinKey> {
        let name = quoted(&word.value);
        if let Some(computed) = self.computed.get(word.value.as_str()) {
            let computed = computed.clone()?;
            return match computed.of {
                ValueType::Text | ValueType::Int => Some(JoinKey::Computed(computed)),
                of => reject(
                    errors,
                    word.at,
                    format!("{name} is {of}, but a join key must be text or a whole number; write text(...)"),
                ),
            };
        }

        let Some(slot) = self.by_name.get(word.value.as_str()).copied() else {
            self.report_unknown(word, errors);
            return None;
        };
        if self.declared(slot) == DeclaredType::Kind(FieldKind::Bool) {
            return reject(errors, word.at, format!("{name} is a boolean and cannot be a join key"));
        }
        if matches!(
            self.declared(slot),
            DeclaredType::Kind(FieldKind::Float | FieldKind::Vector(_) | FieldKind::List(_))
        ) {
            return reject(
                errors,
                word.at,
                format!("{name} is a join key, which must be text or an exact number; change its `type`"),
            );
        }
        Some(JoinKey::Field(slot))
    }

    /// Infers the type of an undeclared field. The first use determines the type, and later uses must agree.
    fn infer(
        &mut self,
        slot: FieldSlot,
        word: &LocatedText,
        wanted: Option<TypeClass>,
        errors: &mut ErrorCollector,
    ) -> Option<ValueType> {
        if let Some(&(first_class, first_at)) = self.used.get(&slot) {
            if let Some(wanted_class) = wanted
                && wanted_class != first_class
            {
                let name = quoted(&word.value);
                let first = first_class.name();
                let class = wanted_class.name();
                let line = errors.line_name(first_at);
                let message =
                    format!("{name} is used as {class} here and as {first} in {line}; declare the field with a `type`");
                return reject(errors, word.at, message);
            }
            return Some(inferred_type(first_class));
        }

        let name = quoted(&word.value);
        let Some(class) = wanted else {
            let message = format!("the type of {name} is unknown here; declare the field with a `type`");
            return reject(errors, word.at, message);
        };
        self.used.insert(slot, (class, word.at));

        // If the source has the stricter setting `reading: 2`, a number must declare its type.
        if class == TypeClass::Number
            && let Some(field) = self.field(slot)
            && field.rules.reading == ReadingVersion::Two
        {
            let line = typed_declaration(field, "decimal(2)");
            let advice = format!("write {line} with its number of decimal places, or `type: int`");
            errors.add(word.at, format!("{name} is used as a number and has no type; {advice}"));
        }
        Some(inferred_type(class))
    }
}

/// The type inferred for an undeclared field from its use.
fn inferred_type(wanted: TypeClass) -> ValueType {
    match wanted {
        TypeClass::Bool => ValueType::Bool,
        TypeClass::Number => DEFAULT_DOMAIN.into(),
        TypeClass::Text => ValueType::Text,
        TypeClass::Timestamp => ValueType::Timestamp,
    }
}

impl NameResolver for FieldResolver<'_> {
    fn class(&self, name: &str) -> Option<TypeClass> {
        if let Some(computed) = self.computed.get(name) {
            return computed.as_ref().map(|computed| computed.of.class());
        }
        let slot = *self.by_name.get(name)?;
        match self.declared(slot) {
            DeclaredType::Invalid => None,
            DeclaredType::Kind(kind) => Some(ValueType::from(kind).class()),
            DeclaredType::Undeclared => self.used.get(&slot).map(|(first, _)| *first),
        }
    }

    fn resolve(
        &mut self,
        word: &LocatedText,
        wanted: Option<TypeClass>,
        errors: &mut ErrorCollector,
    ) -> Option<Expression> {
        if let Some(computed) = self.computed.get(word.value.as_str()) {
            return computed.clone();
        }
        let Some(slot) = self.by_name.get(word.value.as_str()).copied() else {
            self.report_unknown(word, errors);
            return None;
        };

        let name = quoted(&word.value);
        let of = match self.declared(slot) {
            DeclaredType::Invalid => return None,
            DeclaredType::Kind(kind @ (FieldKind::Vector(_) | FieldKind::List(_))) => {
                let kind = if let FieldKind::List(_) = kind { "list" } else { "vector" };
                let advice = "an expression needs a single value here, so compute with it in a joined view";
                return reject(errors, word.at, format!("{name} is a {kind}; {advice}"));
            }
            DeclaredType::Kind(kind) => kind.into(),
            DeclaredType::Undeclared => self.infer(slot, word, wanted, errors)?,
        };

        match wanted {
            Some(wanted) if of.class() != wanted => {
                let actual = of.class().name();
                let wanted = wanted.name();
                let advice = "change its `type` or its use";
                reject(errors, word.at, format!("{name} is {actual} and cannot be used as {wanted}; {advice}"))
            }
            _ => Some(Expression::input(slot, of)),
        }
    }

    fn steps_max(&self) -> u64 {
        EVENT_STEPS_MAX
    }

    fn has_event(&self) -> bool {
        true
    }
}
