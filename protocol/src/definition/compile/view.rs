//! Resolves the names of a view: keys, filters, and the measures that its features share.
//!
//! A measure is a filter and an input value that are aggregated. Features with the same filter and input use the same
//! measure, whatever their operators and windows.
//!
//! A feature has one *result* for each of its windows. A *sequence* is a feature that keeps several fields of each
//! event, and has one result for each window and field.
//!
//! A *lookup* is a field that a derived source reads from a table or another view. A *slot* is the index of a field
//! among the values of an event.

use std::collections::{BTreeMap, BTreeSet};

use super::constant::{self, ConstantError};
use super::fields::FieldResolver;
use super::{canonical, derived_feature, sequence, wide};
use crate::definition::draft::{DefinitionsDraft, FeatureDraft, NamedWindow, ViewDraft};
use crate::definition::shape::{reject, truth};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue, TextLocation};
use crate::expression::{self, Expression, ExpressionFunction, ExpressionKind, SyntaxTree, TypeClass, ValueType};
use crate::ids::{ColumnId, SourceId, ViewId};
use crate::limits;
use crate::number::NumericDomain;
use crate::plan::{
    ConstantValue, DerivedFeature, FieldPlan, FieldSlot, JoinKey, Measure, MeasureType, MissingPolicy, Operator,
    OperatorArgument, RecordPart, RequestValue, ResultType, SequenceField,
};
use crate::time::{Span, Timestamp};

/// Maximum scale of a computed number that is aggregated; leaves nine integer digits.
const COMPUTED_SCALE_MAX: u8 = 9;

/// The measure that counts all rows of a view. The id is a placeholder, because the real one depends on the view.
const ALL_ROWS: Measure = Measure {
    id: ColumnId(0),
    filter: None,
    value: None,
    rank: None,
    exact_up_to: None,
    text_limit: None,
    marks: None,
};

/// A view, ready to be planned.
#[derive(Clone)]
pub(super) struct ResolvedView {
    pub(super) id: ViewId,
    pub(super) name: LocatedText,
    pub(super) entity: String,
    pub(super) source: SourceId,
    pub(super) keys: Vec<(String, JoinKey)>,
    pub(super) filter: Option<Expression>,
    pub(super) max_age: Option<Span>,
    pub(super) missing: MissingPolicy,
    pub(super) ttl: Option<LocatedValue<Span>>,
    /// Index 0 is the view's rows.
    pub(super) measures: Vec<Measure>,
    pub(super) results: Vec<ResolvedResult>,
    pub(super) derived: Vec<DerivedFeature>,
    pub(super) request: Vec<RequestValue>,
    pub(super) is_label: bool,
}

/// One result, ready to be planned.
#[derive(Clone)]
pub(super) struct ResolvedResult {
    pub(super) operator: Operator,
    /// Index into [`ResolvedView::measures`].
    pub(super) measure: usize,
    pub(super) default: Option<ConstantValue>,
    pub(super) named: NamedWindow,
    pub(super) field: Option<SequenceField>,
}

/// Resolves a feature view. Returns `None` after reporting an error.
pub(super) fn resolve(
    draft: &DefinitionsDraft,
    view: &ViewDraft,
    source: SourceId,
    fields: &mut FieldResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<ResolvedView> {
    // Check every part before returning early, so that all errors are reported.
    let owner = format!("feature view {}", quoted(&view.name.value));
    let keys = view.entity.as_ref().and_then(|entity| keys(draft, &owner, entity, fields, errors));
    let filter = optional_filter(view.filter.as_ref(), fields, errors);
    let features: Vec<_> =
        view.features.iter().map(|feature| (feature, resolve_feature(view, feature, fields, errors))).collect();
    check_names(view, errors);
    let derived = derived_feature::resolve(view, result_types(&features), errors);
    let request = request(draft, view, errors);

    let project = draft.project.as_ref()?;
    let entity = view.entity.as_ref()?;
    let keys = keys?;
    let filter = filter?;

    // The id of a measure is derived from its content, which includes the source, keys and filter of its view.
    let view_description = canonical::rows(&view.source.as_ref()?.value, &keys, filter.as_ref(), fields);
    let with_id =
        |measure: Measure| Measure { id: canonical::column_id(&view_description, &measure, fields), ..measure };
    let mut measures = MeasureSet::default();
    measures.index_or_add(with_id(ALL_ROWS));

    let mut results = Vec::new();
    for (feature, resolved) in features {
        let ResolvedFeature { operator, measure, fields: sequence_fields, default } = resolved?;
        let measure_index = measures.index_or_add(with_id(measure));
        let is_first_excess_measure = measure_index == limits::MEASURES_PER_VIEW_MAX;
        if is_first_excess_measure {
            let message = format!(
                "a view can have at most {} different pairs of field and `where`, the view itself included; move features to another view",
                limits::MEASURES_PER_VIEW_MAX
            );
            return reject(errors, feature.name.at, message);
        }

        // Each result has a name of its own, and the location of its window. For a sequence, the name of the window
        // becomes the name of the whole sequence.
        for ((window, field_index), name) in windows_and_fields(feature).zip(feature.result_names()) {
            let named = NamedWindow { name: LocatedText { at: window.name.at, ..name }, ..window.clone() };
            let field = sequence_fields
                .get(field_index)
                .map(|field| SequenceField { sequence: window.name.value.clone(), ..field.clone() });
            results.push(ResolvedResult { operator, measure: measure_index, default: default.clone(), named, field });
        }
    }

    let shared: Vec<FieldSlot> = keys.iter().flat_map(|(_, key)| key.slots()).chain(slots_of(&filter)).collect();
    measures.add_companions(|measure| marked_rows(measure, &shared, fields).map(with_id));
    if measures.list.len() > limits::MEASURES_PER_VIEW_MAX {
        let limit = format!("more than {} pairs of field and `where`", limits::MEASURES_PER_VIEW_MAX);
        let advice = "each set of lookups that a feature uses counts as one; move features to another view";
        return reject(errors, view.name.at, format!("{owner} has {limit}; {advice}"));
    }

    let mut derived = derived?;
    // Formulas over wide (38-digit) results must be computed with that precision too.
    let is_wide =
        |result: &ResolvedResult| matches!(measures.list[result.measure].items(), MeasureType::WideDecimals(_));
    wide::widen_derived(&mut derived, results.iter().map(is_wide).collect());

    Some(ResolvedView {
        id: canonical::view_id(&project.value, &view.name.value, &entity.value),
        name: view.name.clone(),
        entity: entity.value.clone(),
        source,
        keys,
        filter,
        max_age: view.max_age.map(|age| age.value),
        missing: view.missing,
        ttl: view.ttl,
        measures: measures.list,
        results,
        derived,
        request: request?,
        is_label: view.is_label,
    })
}

/// The type of each result of the features; `None` for the results of a feature that has an error.
fn result_types(features: &[(&FeatureDraft, Option<ResolvedFeature>)]) -> Vec<Option<ResultType>> {
    let mut types = Vec::new();
    for (feature, resolved) in features {
        for (_, field_index) in windows_and_fields(feature) {
            types.push(resolved.as_ref().map(|resolved| resolved.result_type(field_index)));
        }
    }
    types
}

/// The window and the field index of each result. A feature that is not a sequence has no fields, but still one result
/// per window.
fn windows_and_fields(feature: &FeatureDraft) -> impl Iterator<Item = (&NamedWindow, usize)> {
    let results_per_window = feature.fields.len().max(1);
    feature.results.iter().flat_map(move |window| (0..results_per_window).map(move |index| (window, index)))
}

fn slots_of<'e>(expressions: impl IntoIterator<Item = &'e Expression>) -> impl Iterator<Item = FieldSlot> {
    expressions.into_iter().flat_map(Expression::inputs).map(|(slot, _)| slot)
}

/// Builds the measure that counts the rows in which a lookup has a mark (is approximate or was found late). Covers the
/// lookups that `measure` uses and those among `shared`, the fields of the view's keys and filter. Returns `None` if
/// there are no such lookups.
fn marked_rows(measure: &Measure, shared: &[FieldSlot], fields: &FieldResolver<'_>) -> Option<Measure> {
    let expressions = measure.filter.iter().chain(&measure.rank).chain(measure.value.iter().map(|(value, _)| value));
    let mut slots: BTreeSet<FieldSlot> = slots_of(expressions).chain(shared.iter().copied()).collect();
    slots.retain(|slot| fields.field(*slot).is_some_and(|field| field.from == RecordPart::Lookups));

    // The mark of a looked-up value is in the slot after the value, and is null if the value has no mark. So the filter
    // for "some lookup is marked" is `not (mark_1 is null and mark_2 is null and ...)`.
    let call = |function, arguments| Expression::call(function, arguments, ValueType::Bool);
    let unmarked =
        slots.iter().map(|slot| call(ExpressionFunction::IsNull, vec![Expression::input(slot + 1, ValueType::Text)]));
    let filter = call(ExpressionFunction::Not, vec![call(ExpressionFunction::And, unmarked.collect())]);
    (!slots.is_empty()).then_some(Measure { filter: Some(filter), ..ALL_ROWS })
}

/// Resolves the request values. They are sent together with join keys, so their names must differ from those.
fn request(draft: &DefinitionsDraft, view: &ViewDraft, errors: &mut ErrorCollector) -> Option<Vec<RequestValue>> {
    let of_view = |name: &LocatedText| view.entity.as_ref().is_some_and(|entity| entity.value == name.value);
    let entity = draft.entities.iter().flatten().find(|known| of_view(&known.name));
    let join_keys: Vec<&str> =
        entity.iter().flat_map(|found| &found.join_keys).flatten().map(|key| key.value.as_str()).collect();

    let values = view.request.as_ref()?.iter().map(|sent| {
        let name = sent.name.value.clone();
        if join_keys.contains(&name.as_str()) {
            let message =
                format!("{} is a join key of the view; choose another name for the request value", quoted(&name));
            return reject(errors, sent.name.at, message);
        }
        sent.resolved()
    });
    // Collect first, so that all errors are reported.
    let values: Vec<Option<RequestValue>> = values.collect();
    values.into_iter().collect()
}

/// Measures, deduplicated by id.
#[derive(Default)]
struct MeasureSet {
    list: Vec<Measure>,
    by_id: BTreeMap<ColumnId, usize>,
}

impl MeasureSet {
    /// Adds a *companion* for each measure that uses lookups, and stores its index in `marks`. The companion is another
    /// measure, which counts the rows with inexact lookups. Appended companions get none of their own.
    fn add_companions(&mut self, companion_of: impl Fn(&Measure) -> Option<Measure>) {
        let original_count = self.list.len();
        for at in 0..original_count {
            let companion_index = companion_of(&self.list[at]).map(|companion| self.index_or_add(companion));
            self.list[at].marks = companion_index;
        }
    }

    /// Returns the index of `measure`, and adds it if it is new.
    fn index_or_add(&mut self, measure: Measure) -> usize {
        let next = self.list.len();
        let index = *self.by_id.entry(measure.id).or_insert(next);
        if index == next {
            self.list.push(measure);
        }
        index
    }
}

/// Resolves the join keys of `entity` to fields of the source. `owner` names the view in error messages.
pub(super) fn keys(
    draft: &DefinitionsDraft,
    owner: &str,
    entity: &LocatedText,
    fields: &FieldResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<Vec<(String, JoinKey)>> {
    let entities = draft.entities.as_ref()?;
    let Some(found) = entities.iter().find(|known| known.name.value == entity.value) else {
        let message = format!("{owner}, `entity`: there is no entity {}", quoted(&entity.value));
        errors.add_unknown(entity.at, message, &entity.value, entities.iter().map(|known| known.name.value.as_str()));
        return None;
    };
    let parts = found.join_keys.as_ref()?.iter().map(|key| Some((key.value.clone(), fields.key(key, errors)?)));
    // Collect first, so that all errors are reported.
    let parts: Vec<Option<(String, JoinKey)>> = parts.collect();
    parts.into_iter().collect()
}

/// Checks that result names are unique and that their number is within the limit.
fn check_names(view: &ViewDraft, errors: &mut ErrorCollector) {
    let mut seen: BTreeMap<&str, TextLocation> = BTreeMap::new();
    let results = view.features.iter().flat_map(FeatureDraft::result_names);
    let results: Vec<_> = results.chain(view.derived.iter().map(|derived| derived.name.clone())).collect();

    // Expressions can refer to a whole sequence, so its name must be unique too.
    let sequences =
        view.features.iter().filter(|feature| !feature.fields.is_empty()).flat_map(|feature| &feature.results);
    for (count, name) in results.iter().chain(sequences.map(|window| &window.name)).enumerate() {
        // The names of sequences come after those of the results, and do not count towards the limit.
        let is_first_excess_result = count == limits::FEATURES_PER_VIEW_MAX && count < results.len();
        if is_first_excess_result {
            errors.add(
                name.at,
                format!("a view can have at most {} results; move some to another view", limits::FEATURES_PER_VIEW_MAX),
            );
        }
        let first = *seen.entry(name.value.as_str()).or_insert(name.at);
        if first != name.at {
            let shown = quoted(&name.value);
            let line = errors.line_name(first);
            errors.add(name.at, format!("the result {shown} already exists in {line}; rename one of the features"));
        }
    }
}

struct ResolvedFeature {
    operator: Operator,
    /// The feature's measure, still with a placeholder id.
    measure: Measure,
    /// The fields of a sequence; empty for other features.
    fields: Vec<SequenceField>,
    default: Option<ConstantValue>,
}

impl ResolvedFeature {
    fn result_type(&self, field_index: usize) -> ResultType {
        self.measure.result_type(self.operator, self.fields.get(field_index))
    }
}

/// Resolves the operator, the measure and the default of a feature.
fn resolve_feature(
    view: &ViewDraft,
    feature: &FeatureDraft,
    fields: &mut FieldResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<ResolvedFeature> {
    let filter = optional_filter(feature.filter.as_ref(), fields, errors);
    let (operator, argument) = feature.operator.as_ref()?;
    let record = sequence::resolve(feature, *operator, fields, errors)?;
    let value = match argument {
        None if record.fields.is_empty() => None,
        // The input of a sequence is its fields, packed into one record.
        None => {
            Some((Expression::call(ExpressionFunction::Record, record.packed, ValueType::Text), MeasureType::Records))
        }
        Some(tree) => Some(value(*operator, operator.argument(), tree, fields, errors)?),
    };
    let rank = match &feature.rank {
        // The parser has already reported that `by` is missing or invalid.
        None if operator.is_ranked() => return None,
        None => None,
        Some(tree) => Some(self::value(*operator, OperatorArgument::Number, tree, fields, errors)?.0),
    };

    let mut measure = Measure { value, rank, exact_up_to: feature.exact_up_to, ..ALL_ROWS };
    measure.text_limit = text_limit(view, feature, *operator, &measure, errors);
    let default = match &feature.default {
        None => None,
        Some(word) if !record.fields.is_empty() => {
            return reject(
                errors,
                word.at,
                "`default`: a list of fields cannot have a default; use coalesce(...) under `derived`",
            );
        }
        Some(word) => Some(default(word, measure.result_type(*operator, None), errors)?),
    };
    Some(ResolvedFeature {
        operator: *operator,
        measure: Measure { filter: filter?, ..measure },
        fields: record.fields,
        default,
    })
}

/// The feature's `max_text_bytes`, or else its view's, if that differs from the default and the feature keeps texts.
fn text_limit(
    view: &ViewDraft,
    feature: &FeatureDraft,
    operator: Operator,
    measure: &Measure,
    errors: &mut ErrorCollector,
) -> Option<u16> {
    if measure.items() != MeasureType::Texts {
        let why = if feature.fields.is_empty() {
            "this feature does not store text; remove it".to_owned()
        } else {
            let most = limits::TEXT_BYTES_MAX;
            format!("text in a list of fields can have at most {most} bytes; use a field with truncate(TEXT, {most})")
        };
        return reject(errors, feature.text_limit?.at, format!("`max_text_bytes`: {why}"));
    }

    let limit = feature.text_limit.map(|limit| limit.value).or(view.text_limit)?;
    let needs =
        feature.results.iter().map(|result| operator.accumulators_for_window(MeasureType::Texts, result.window));
    limit.bytes(needs, measure.exact_limits())
}

/// Parses a default, which must have the feature's result type.
pub(super) fn default(
    word: &LocatedText,
    result_type: ResultType,
    errors: &mut ErrorCollector,
) -> Option<ConstantValue> {
    if let ResultType::Vector(_) = result_type {
        return reject(errors, word.at, "`default`: a vector cannot have a default; remove `default`");
    }
    if result_type.is_native_list() {
        return reject(errors, word.at, "`default`: a list cannot have a default; remove `default`");
    }
    let ResultType::Scalar(of) = result_type else {
        return reject(errors, word.at, "`default`: this feature is never null; remove `default`");
    };
    match (of, word.value.as_str()) {
        (ValueType::Bool, text) => match truth(word, errors) {
            Some(truth) => Some(ConstantValue::Bool(truth)),
            None => reject(errors, word.at, format!("`default`: {} is not `true` or `false`", quoted(text))),
        },
        (ValueType::Timestamp, text) => match Timestamp::parse(text) {
            Ok(at) => Some(ConstantValue::Timestamp(at)),
            Err(error) => reject(errors, word.at, format!("`default`: {error}")),
        },
        (ValueType::Text, text) if text.len() > limits::TEXT_BYTES_MAX => {
            let most = limits::TEXT_BYTES_MAX;
            reject(
                errors,
                word.at,
                format!("`default`: the text is longer than {most} bytes, the limit for text in events"),
            )
        }
        (ValueType::Text, text) => Some(ConstantValue::Text(text.to_owned())),
        (ValueType::Int, _) => number(word, Some(NumericDomain::Int), errors),
        (ValueType::Decimal(scale), _) => number(word, Some(NumericDomain::Decimal(scale)), errors),
        (ValueType::Float, _) => number(word, None, errors),
    }
}

/// Parses a number in `domain`. Floats have no domain and accept any scale.
fn number(word: &LocatedText, domain: Option<NumericDomain>, errors: &mut ErrorCollector) -> Option<ConstantValue> {
    let read = match domain {
        None => constant::as_written(&word.value),
        Some(domain) => constant::exact(&word.value, domain).map(|unscaled| (unscaled, domain)),
    };
    let text = quoted(&word.value);
    let message = match read {
        Ok((unscaled, domain)) => return Some(ConstantValue::Number { unscaled, domain }),
        Err(ConstantError::NotANumber) => {
            format!("`default`: {text} is not a number; write digits and at most one `.`, for example -12.50")
        }
        Err(ConstantError::TooPrecise) => {
            format!(
                "`default`: {text} has too many digits: values of this feature have {}",
                constant::describe_scale(domain.unwrap_or(NumericDomain::Int))
            )
        }
        Err(ConstantError::OutOfRange) => format!("`default`: {text} is out of range for this feature"),
    };
    reject(errors, word.at, message)
}

/// Type-checks a filter. Returns `Some(None)` if there is no filter, and `None` if the filter is invalid.
pub(super) fn optional_filter(
    filter: Option<&SyntaxTree>,
    fields: &mut FieldResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<Option<Expression>> {
    match filter {
        None => Some(None),
        Some(filter) => expression::check(filter, Some(TypeClass::Bool), fields, errors).map(Some),
    }
}

/// Checks the expression that a feature aggregates or ranks by.
pub(super) fn value(
    operator: Operator,
    argument: OperatorArgument,
    tree: &SyntaxTree,
    fields: &mut FieldResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<(Expression, MeasureType)> {
    let wanted = match argument {
        OperatorArgument::Rows | OperatorArgument::Any => None,
        OperatorArgument::Number => Some(TypeClass::Number),
        OperatorArgument::Bool => Some(TypeClass::Bool),
    };
    let value = expression::check(tree, wanted, fields, errors)?;

    let is_wide_field = |slot| fields.field(slot).is_some_and(FieldPlan::is_wide);
    if let Some(scale) = value.of.scale()
        && wide::is_wide(&value, &is_wide_field)
    {
        if operator.takes_wide_decimals() {
            return Some((value, MeasureType::WideDecimals(scale)));
        }
        // A wide (38-digit) value that is explicitly converted counts as an ordinary number.
        if !wide::is_conversion(&value) {
            let message = format!(
                "`{}` does not take decimal(38, {scale}), only sum, mean, min and max do; convert it to at most 18 digits, for example decimal(... / 1e9, 4)",
                operator.name()
            );
            return reject(errors, tree.at, message);
        }
    }

    let items = match value.of {
        ValueType::Bool => MeasureType::Bools,
        // A distinct count needs only the hashes of texts.
        ValueType::Text if operator == Operator::DistinctCount => {
            let hash = ExpressionFunction::Hash(i64::MAX as u64);
            return Some((
                Expression::call(hash, vec![value], ValueType::Int),
                MeasureType::Numbers(NumericDomain::Int),
            ));
        }
        ValueType::Text => MeasureType::Texts,
        ValueType::Int => MeasureType::Numbers(NumericDomain::Int),
        // Such a scale leaves few integer digits in 64 bits. It is allowed only if a field declares it.
        ValueType::Decimal(scale) if scale > COMPUTED_SCALE_MAX && !matches!(value.kind, ExpressionKind::Input(_)) => {
            let message = format!(
                "this number has {scale} digits after the point, which leaves {} before it; round it, for example decimal(..., 4)",
                18 - scale
            );
            return reject(errors, tree.at, message);
        }
        ValueType::Decimal(scale) => MeasureType::Numbers(NumericDomain::Decimal(scale)),
        ValueType::Float => {
            let message = "this is a float, but aggregates are exact; round it, for example decimal(..., 4)";
            return reject(errors, tree.at, message);
        }
        ValueType::Timestamp => {
            let message = r#"this is a timestamp; convert it to a number, for example to seconds: ... - timestamp("1970-01-01T00:00:00Z")"#;
            return reject(errors, tree.at, message);
        }
    };
    Some((value, items))
}
