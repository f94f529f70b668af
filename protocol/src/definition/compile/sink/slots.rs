//! Assigns a slot to each key, field and feature of a sink, and resolves the names in its conditions and body.
//!
//! A slot is a position in the list of values that a sink computes for one record. The first slots are the columns that
//! the sink sends. Later slots hold auxiliary values, such as the inputs of conditions and the previous values of
//! features.
//!
//! A *cache* is a sink that writes to Redis. A *read index* numbers the views of `plan.views` and then the joined
//! views, so `plan.views.get` returns `None` for a joined view.
//!
//! A view has two numbers. `ServiceResult::view` and `SinkView::view` are read indexes, whereas a parameter named
//! `view` is an index into the sink's own list, `sink.views`.

mod decision;

use crate::definition::compile::fields::FieldResolver;
use crate::definition::draft::sink::{BodyDraft, ModelDraft, RecordDraft, SinkDraft};
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::expression::{
    self, Expression, ExpressionFunction, ExpressionKind, NameResolver, TypeClass, ValueType, field_name,
};
use crate::plan::sink::{
    BodyTemplate, BodyValue, ConditionStage, EventInput, ModelPlan, SinkCondition, SinkDestination, SinkPlan, SinkSlot,
    SinkTrigger, SinkView, SlotIndex,
};
use crate::plan::{Plan, ResultType, ServiceResult};

/// The prefix of a field of the triggering event, as in `event.amount`.
const EVENT: &str = "event.";
/// The prefix of a feature's value before the event, as in `previous.spend_5m`.
const PREVIOUS: &str = "previous.";

pub(super) struct SlotResolver<'p> {
    pub(super) sink: SinkPlan,
    plan: &'p Plan,
    fields: FieldResolver<'p>,
    /// Whether feature names refer to their values before the event; see `add_conditions`.
    reads_previous: bool,
}

impl<'p> SlotResolver<'p> {
    pub(super) fn new(sink: SinkPlan, plan: &'p Plan, fields: FieldResolver<'p>) -> Self {
        Self { sink, plan, fields, reads_previous: false }
    }

    /// Adds the columns of the record in this order: join keys, fields, features, the prediction, the inexact-input
    /// flag and the event time. Then adds the auxiliary slots that the features need.
    pub(super) fn add_columns(
        &mut self,
        record: &RecordDraft,
        features: &[(TextLocation, ServiceResult)],
        errors: &mut ErrorCollector,
    ) -> Option<()> {
        let mut views = Vec::new();
        for (at, feature) in features {
            views.push(self.add_view(*at, feature.view, errors)?);
        }

        self.add_field_columns(record, errors)?;

        let first_feature = self.sink.slots.len();
        for ((at, feature), view) in features.iter().zip(&views) {
            let has_column = self.sink.views[*view].current.results.contains(&feature.result);
            if !has_column {
                let name = self.plan.reads().readable(feature.view).results().nth(feature.result)?;
                self.check_unused(*at, name, errors)?;
                self.feature_slot(*view, feature.result, /* is_previous */ false);
            }
        }

        if let Some(model) = &record.model {
            self.add_model(model, first_feature, errors);
        }
        self.add_inexact_input(features, errors);
        // The event time is the last column.
        let event_time = self.push(SinkPlan::EVENT_TIMESTAMP, ResultType::Scalar(ValueType::Timestamp));
        self.sink.columns = event_time + 1;

        for ((at, feature), view) in features.iter().zip(views) {
            self.add_request_values(*at, view, errors);
            // To detect a change, the feature's previous value is needed too.
            if self.sink.trigger == SinkTrigger::Change && !self.sink.is_cache() {
                self.feature_slot(view, feature.result, /* is_previous */ true);
            }
        }

        self.add_tokens();
        Some(())
    }

    fn add_field_columns(&mut self, record: &RecordDraft, errors: &mut ErrorCollector) -> Option<()> {
        for field in &record.fields {
            // A join key is a column already.
            if self.find(&field.value).is_none() {
                self.check_unused(field.at, &field.value, errors)?;
                let wanted = self.fields.class(&field.value).unwrap_or(TypeClass::Text);
                self.field_slot(field, &field.value, Some(wanted), errors)?;
            }
        }
        Some(())
    }

    /// Adds a slot for the *tokens*, the offsets at which each view was read. Only a sink with a table or a joined view
    /// needs them, because otherwise the event's offset determines the values.
    fn add_tokens(&mut self) {
        let is_table_or_joined = |view: &SinkView| {
            self.plan.views.get(view.view).is_none_or(|stored| self.plan.sources.has_table_log(stored.source))
        };
        if self.has_events() && self.sink.views.iter().any(is_table_or_joined) {
            self.sink.tokens = Some(self.push(SinkPlan::TOKENS, ResultType::Scalar(ValueType::Text)));
        }
    }

    /// Adds the conditions `where` and `becomes`. `becomes` selects the events that make a condition true, and so is
    /// added twice: it must hold for the current values, and must not hold for the previous ones.
    pub(super) fn add_conditions(&mut self, draft: &SinkDraft, errors: &mut ErrorCollector) {
        for (tree, reads_previous) in [(&draft.filter, false), (&draft.becomes, false), (&draft.becomes, true)] {
            let Some(tree) = tree else { continue };
            self.reads_previous = reads_previous;
            let Some(condition) = expression::check(tree, Some(TypeClass::Bool), self, errors) else { return };
            self.add_condition(condition);
        }
    }

    /// Resolves the values in the body template of an HTTP sink. Each value comes as its text (`word`) and as the
    /// expression parsed from that text (`tree`).
    pub(super) fn add_body(&mut self, draft: &BodyDraft, errors: &mut ErrorCollector) {
        self.reads_previous = false;
        let body = draft.map(&mut |(word, tree)| {
            let feature = word.value.strip_prefix(PREVIOUS).unwrap_or(&word.value);
            let is_field = word.value.strip_prefix(EVENT).is_some_and(|field| self.fields.contains(field));
            // A bare name bypasses the type check of expressions, because it may be a list, or a field without a type.
            let value = if is_field || self.find_feature(feature).is_some() {
                self.slot_of(word, Some(self.class(&word.value).unwrap_or(TypeClass::Text)), errors)
                    .map(BodyValue::Slot)
            } else {
                expression::check(tree, None, self, errors).map(BodyValue::Computed)
            };
            value.map_or(BodyTemplate::Null, BodyTemplate::Value)
        });
        if let SinkDestination::Http(http) = &mut self.sink.destination {
            http.body = Some(body);
        }
    }

    /// Adds a condition. A conjunction is split into its parts, so that a record that an early part drops causes no
    /// feature read and no model call.
    fn add_condition(&mut self, expression: Expression) {
        match expression.kind {
            // A condition on previous values is negated, so it cannot be split.
            ExpressionKind::Call(ExpressionFunction::And, parts) if !self.reads_previous => {
                for part in parts {
                    self.add_condition(part);
                }
            }
            _ => {
                let stages = expression.inputs().into_iter().map(|(slot, _)| self.stage(slot));
                let stage = stages.max().unwrap_or(ConditionStage::Event);
                self.sink.conditions.push(SinkCondition { expression, must_hold: !self.reads_previous, stage });
            }
        }
    }

    /// The stage of evaluation at which the value of `slot` becomes available.
    fn stage(&self, slot: SlotIndex) -> ConditionStage {
        let fills_slot = |view: &SinkView| view.current.slots.contains(&slot) || view.previous.slots.contains(&slot);
        if self.sink.model.as_ref().is_some_and(|model| model.prediction == slot) {
            ConditionStage::Prediction
        } else if self.sink.inexact_input == Some(slot) || self.sink.views.iter().any(fills_slot) {
            ConditionStage::Features
        } else {
            ConditionStage::Event
        }
    }

    fn find(&self, name: &str) -> Option<SlotIndex> {
        self.sink.slots.iter().position(|slot| slot.name == name)
    }

    fn push(&mut self, name: &str, of: ResultType) -> SlotIndex {
        self.sink.slots.push(SinkSlot { name: name.to_owned(), of });
        self.sink.slots.len() - 1
    }

    /// Whether each record is triggered by an event, whose fields are then available.
    fn has_events(&self) -> bool {
        matches!(self.sink.trigger, SinkTrigger::Event | SinkTrigger::Change)
    }

    /// Reports an error and returns `None` if a column already has this name.
    fn check_unused(&self, at: TextLocation, name: &str, errors: &mut ErrorCollector) -> Option<()> {
        let added = [SinkPlan::EVENT_TIMESTAMP, SinkPlan::CREATED_TIMESTAMP, SinkPlan::AS_OF, SinkPlan::PREDICTION];
        // The stage tells what has the name already: keys and fields come with the event, and features later.
        let why = match self.find(name).map(|slot| self.stage(slot)) {
            Some(ConditionStage::Event) => "is both a field and a feature",
            Some(_) => "is a feature of two views",
            None if added.contains(&name) => "is also a column that sinks add",
            None => return Some(()),
        };
        reject(errors, at, format!("{} {why}, and records are flat; rename it, or do not list it", quoted(name)))
    }

    /// Adds a view and the columns of its join keys, unless the sink has the view already. Returns the view's index in
    /// `sink.views`.
    fn add_view(&mut self, at: TextLocation, read_index: usize, errors: &mut ErrorCollector) -> Option<usize> {
        if let Some(known) = self.sink.views.iter().position(|known| known.view == read_index) {
            return Some(known);
        }

        let readable = self.plan.reads().readable(read_index);
        // For a sink, any view of another entity or source counts as joined.
        let is_joined = match self.plan.views.get(read_index) {
            Some(stored) => stored.source != self.sink.source || stored.entity != self.sink.entity,
            None => true,
        };
        let may_join = matches!(self.sink.trigger, SinkTrigger::Event | SinkTrigger::Read | SinkTrigger::Decision)
            && self.sink.interval.is_none()
            && !self.sink.is_cache();
        if is_joined && !may_join {
            let why = "has a different entity or source from the first view, which `change`, `every` and `redis` do not allow";
            return reject(errors, at, format!("{} {why}; add a sink for it", quoted(readable.name())));
        }

        let mut keys = Vec::new();
        for name in readable.join_keys() {
            if self.find(name).is_none() {
                self.check_unused(at, name, errors)?;
                let slot = self.push(name, ResultType::Scalar(ValueType::Text));
                // The key of the sink's own entity comes with each record. Any other key is computed from the event.
                if is_joined && self.has_events() {
                    let key = self.fields.key(&LocatedText { at, value: name.to_owned() }, errors)?;
                    self.sink.inputs.push((slot, EventInput::Key(key)));
                }
            }
            keys.extend(self.find(name));
        }

        self.sink.views.push(SinkView {
            view: read_index,
            name: readable.name().to_owned(),
            is_joined,
            keys,
            ..SinkView::default()
        });
        Some(self.sink.views.len() - 1)
    }

    /// Returns a slot for a field of the triggering event. `name` is the field's own name for a column, which always
    /// gets a new slot, or `event.FIELD` for a reference, which may reuse one.
    fn field_slot(
        &mut self,
        field: &LocatedText,
        name: &str,
        wanted: Option<TypeClass>,
        errors: &mut ErrorCollector,
    ) -> Option<SlotIndex> {
        if !self.has_events() {
            return reject(
                errors,
                field.at,
                format!("{} needs an event; write `trigger: event`, or remove it", quoted(name)),
            );
        }

        let value = self.fields.resolve(field, wanted, errors)?;
        let of = ResultType::Scalar(value.of);
        let input = EventInput::Value(value);
        let is_reference = name != field.value;
        if is_reference && let Some((slot, _)) = self.sink.inputs.iter().find(|(_, known)| *known == input) {
            return Some(*slot);
        }
        let slot = self.push(name, of);
        self.sink.inputs.push((slot, input));
        Some(slot)
    }

    /// Returns the slot for the current or previous value of a result, and adds the slot on first use.
    fn feature_slot(&mut self, view: usize, result: usize, is_previous: bool) -> SlotIndex {
        let readable = self.plan.reads().readable(self.sink.views[view].view);
        let name =
            [if is_previous { PREVIOUS } else { "" }, readable.results().nth(result).unwrap_or_default()].concat();
        let SinkView { current, previous, .. } = &mut self.sink.views[view];
        let read = if is_previous { previous } else { current };
        if let Some(known) = read.results.iter().position(|known| *known == result) {
            return read.slots[known];
        }

        read.results.push(result);
        read.slots.push(self.sink.slots.len());
        self.push(&name, readable.result_type(result))
    }

    /// Finds a result by name, and returns the index of its view in the sink and its index in that view. Features that
    /// the sink lists take precedence over other results of their views.
    fn find_feature(&self, name: &str) -> Option<(usize, usize)> {
        let mut first_unlisted = None;
        for (index, view) in self.sink.views.iter().enumerate() {
            let readable = self.plan.reads().readable(view.view);
            let Some(result) = readable.results().position(|result| result == name) else { continue };
            if view.current.results.contains(&result) {
                return Some((index, result));
            }
            first_unlisted = first_unlisted.or(Some((index, result)));
        }
        first_unlisted
    }

    /// Binds each request value of a view to the event field of the same name, if there is one.
    fn add_request_values(&mut self, at: TextLocation, view: usize, errors: &mut ErrorCollector) {
        // This method runs for each feature of the view. The first call binds all values, and leaves none for the
        // others.
        let already_bound = self.sink.views[view].request.len();
        for value in &self.plan.reads().readable(self.sink.views[view].view).request()[already_bound..] {
            let field = LocatedText { at, value: value.name.clone() };
            let wanted = self.fields.class(&value.name).unwrap_or(TypeClass::Text);
            let exists = self.has_events() && self.fields.contains(&value.name);
            let slot = if exists {
                self.field_slot(&field, &[EVENT, &value.name].concat(), Some(wanted), errors)
            } else {
                None
            };
            self.sink.views[view].request.push(slot);
        }
    }

    /// Adds the column that flags approximate looked-up values, if a view of the features uses lookups.
    fn add_inexact_input(&mut self, features: &[(TextLocation, ServiceResult)], errors: &mut ErrorCollector) {
        let has_lookups = |view| self.plan.reads().stored_views(view).any(|stored| stored.uses_lookups());
        let Some((at, _)) = features.iter().find(|(_, feature)| has_lookups(feature.view)) else { return };

        let name = SinkPlan::INEXACT_INPUT;
        if self.find(name).is_some() {
            errors.add(
                *at,
                format!("`{name}` is also a column that sinks add for lookups; rename it, or do not list it"),
            );
        }
        self.sink.inexact_input = Some(self.push(name, ResultType::Scalar(ValueType::Bool)));
    }

    fn add_model(&mut self, model: &ModelDraft, first_feature: SlotIndex, errors: &mut ErrorCollector) {
        let column = |input: &LocatedText| {
            let slot = self.find(&input.value);
            if slot.is_none() {
                let message = format!("the sink lists no field or feature {}", quoted(&input.value));
                let known = self.sink.slots.iter().map(|slot| slot.name.as_str());
                errors.add_unknown(input.at, message, &input.value, known);
            }
            slot
        };
        let inputs = match &model.inputs {
            Some(inputs) => inputs.iter().filter_map(column).collect(),
            None => (first_feature..self.sink.slots.len()).collect(),
        };

        let prediction = self.push(SinkPlan::PREDICTION, ResultType::Scalar(ValueType::Float));
        self.sink.model = Some(ModelPlan { inputs, prediction, ..model.plan.clone() });
    }

    /// Resolves a name in a condition or a body: `event.FIELD`, `previous.FEATURE`, a feature or another column.
    fn slot_of(
        &mut self,
        word: &LocatedText,
        wanted: Option<TypeClass>,
        errors: &mut ErrorCollector,
    ) -> Option<SlotIndex> {
        if let Some(field) = word.value.strip_prefix(EVENT) {
            return self.field_slot(&LocatedText { at: word.at, value: field.to_owned() }, &word.value, wanted, errors);
        }

        let name = word.value.strip_prefix(PREVIOUS).unwrap_or(&word.value);
        let is_previous = self.reads_previous || name != word.value;
        let refuse = |why: &str, errors: &mut ErrorCollector| -> Option<SlotIndex> {
            reject(errors, word.at, format!("{} {why}", quoted(name)))
        };

        if name == SinkPlan::PREDICTION {
            if self.sink.model.is_none() {
                return refuse("needs a model; add `model` to the sink", errors);
            }
            if is_previous {
                return refuse("has no previous value; use it in `where`", errors);
            }
            return self.find(name);
        }

        if let Some((view, result)) = self.find_feature(name) {
            let has_previous = self.has_events()
                && self.sink.interval.is_none()
                && !self.sink.is_cache()
                && !self.sink.views[view].is_joined;
            if is_previous && !has_previous {
                let why = "has a previous value only for an event of its own entity and source, and not with `every` or `redis`; use its current value in `where`";
                return refuse(why, errors);
            }
            return Some(self.feature_slot(view, result, is_previous));
        }

        if let Some(slot) = self.find(&word.value) {
            return Some(slot);
        }
        if self.fields.contains(name) {
            return refuse(&format!("is a field; write {EVENT}{name}"), errors);
        }
        let known = self.sink.views.iter().flat_map(|view| self.plan.reads().readable(view.view).results());
        errors.add_unknown(word.at, format!("the views of the sink have no result {}", quoted(name)), name, known);
        None
    }
}

impl NameResolver for SlotResolver<'_> {
    fn class(&self, name: &str) -> Option<TypeClass> {
        if let Some(field) = name.strip_prefix(EVENT) {
            return self.fields.class(field);
        }
        let of = match self.find_feature(name.strip_prefix(PREVIOUS).unwrap_or(name)) {
            Some((view, result)) => self.plan.reads().readable(self.sink.views[view].view).result_type(result),
            None => self.sink.slots[self.find(name)?].of,
        };
        if let ResultType::Scalar(of) = of { Some(of.class()) } else { None }
    }

    fn resolve(
        &mut self,
        word: &LocatedText,
        wanted: Option<TypeClass>,
        errors: &mut ErrorCollector,
    ) -> Option<Expression> {
        let slot = self.slot_of(word, wanted, errors)?;
        Some(Expression::input(slot, self.sink.slots[slot].of.item()))
    }

    fn collection_type(&self, name: &str) -> Option<ResultType> {
        let (view, result) = self.find_feature(name.strip_prefix(PREVIOUS).unwrap_or(name))?;
        Some(self.plan.reads().readable(self.sink.views[view].view).result_type(result)).filter(|of| !of.is_scalar())
    }

    fn resolve_collection(&mut self, word: &LocatedText, errors: &mut ErrorCollector) -> Option<usize> {
        self.slot_of(word, None, errors)
    }

    /// The fields of the sequence `name`, a feature such as `last_n: [item, price]` that has one list for each field.
    fn record_fields(&self, name: &str) -> Vec<String> {
        let name = name.strip_prefix(PREVIOUS).unwrap_or(name);
        let views = self.sink.views.iter().filter_map(|view| self.plan.views.get(view.view));
        let mut fields =
            views.map(|view| view.sequence_fields(name)).find(|names| !names.is_empty()).unwrap_or_default();
        // A result of another view may hide the sequence, or one of its lists.
        fields.retain(|field| {
            self.find_feature(name).is_none() && self.collection_type(&field_name(name, field)).is_some()
        });
        fields
    }

    /// Expressions may call `event_time()` in every sink, even if no event triggers its records.
    fn has_event(&self) -> bool {
        true
    }
}
