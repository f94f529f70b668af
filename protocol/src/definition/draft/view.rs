//! Parses a feature view: entity, source, filter, features, request values and derived features.
//!
//! - A feature has one *result* for each of its windows.
//! - A *sequence* is a feature whose argument is a list of fields, as in `last_n: [item, price]`.
//! - A *baseline* is the window against which an anomaly operator finds outliers.
//! - The *format level* is the version that all nodes support. `require_level` reports syntax that is newer.
//!
//! The functions add their errors to `errors` and continue where they can, so that one run reports as much as possible.
//! The texts `owner` and `what` begin an error message, and name the definition or the key that is being parsed.

use super::field::one_of;
use crate::definition::shape::{
    NOT_SUPPORTED, SectionKeys, YamlSection, check_name, nonzero_duration, reject, truth, with_metadata,
};

use super::window::{self, HopSetting, WindowOptions};
use super::{DerivedDraft, ExpressionParser, FeatureDraft, NamedWindow, ViewDraft, expression, list, words};
use crate::definition::draft::DraftText;
use crate::definition::text_limit::TextLimit;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue};
use crate::expression::SyntaxTree;
use crate::format_level::FormatLevel;
use crate::limits;
use crate::plan::{AccumulatorSet, MeasureType, MissingPolicy, Operator, OperatorArgument};
use crate::time::Span;
use crate::yaml::{YamlNode, YamlValue};

pub(super) const VIEW: SectionKeys = SectionKeys {
    known: with_metadata![
        "entity",
        "source",
        "where",
        "missing",
        "max_age",
        "ttl",
        "features",
        "request",
        "derived",
        "max_text_bytes",
        "patterns"
    ],
    unsupported: &[("order_by", NOT_SUPPORTED)],
};
pub(super) const DERIVED: SectionKeys = SectionKeys { known: with_metadata!["expr", "default"], unsupported: &[] };
pub(super) const FEATURE: SectionKeys = SectionKeys {
    known: with_metadata![
        "count",
        "sum",
        "mean",
        "min",
        "max",
        "first",
        "last",
        "variance",
        "variance_sample",
        "stddev",
        "stddev_sample",
        "time_since_first",
        "time_since_last",
        "inter_arrival_mean",
        "rate",
        "decayed_count",
        "decayed_sum",
        "decayed_mean",
        "decayed_variance",
        "decayed_stddev",
        "anomaly_count",
        "anomaly_rate",
        "any",
        "all",
        "first_n",
        "last_n",
        "last_n_distinct",
        "percentile",
        "median",
        "distinct_count",
        "mode",
        "mode_share",
        "top_k",
        "top_k_share",
        "histogram",
        "entropy",
        "min_by",
        "max_by",
        "by",
        "n",
        "k",
        "p",
        "sigmas",
        "exact_up_to",
        "max_text_bytes",
        "baseline",
        "where",
        "windows",
        "window",
        "half_life",
        "hop",
        "exclude_current",
        "offset",
        "default",
    ],
    unsupported: &[
        ("order_by", NOT_SUPPORTED),
        ("avg", "is not an operator; did you mean `mean`?"),
        ("average", "is not an operator; did you mean `mean`?"),
        (
            "std",
            "is not an operator; did you mean `stddev`? The equivalent of the pandas and SQL function is `stddev_sample`",
        ),
        (
            "var",
            "is not an operator; did you mean `variance`? The equivalent of the pandas and SQL function is `variance_sample`",
        ),
        ("nunique", "is not an operator; did you mean `distinct_count`?"),
        ("count_distinct", "is not an operator; did you mean `distinct_count`?"),
        ("quantile", "is not an operator; did you mean `percentile`, with a `p` from 0 to 100?"),
        ("ewma", "is not an operator; use `decayed_mean` with a `half_life`"),
        ("z_score", "is not an operator; write, under `derived`, `z: (request.amount - mean_1h) / stddev_1h`"),
        ("ratio", "is not an operator; write, under `derived`, `share: foreign_24h / purchases_24h`"),
        ("delta", "is not an operator; write, under `derived`, `change: spend_1h - spend_24h / 24`"),
    ],
};

/// The keys of operators' parameters.
const PARAMETERS: [&str; 4] = ["n", "k", "p", "sigmas"];

pub(super) fn read(
    name: LocatedText,
    node: &YamlNode,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<ViewDraft> {
    let owner = format!("feature view {}", quoted(&name.value));
    let section = YamlSection::with_keys(node, name.at, owner, &VIEW, errors)?;
    let mut word = |key: &str, example: &str| section.require(key, example, errors)?.word(&section.label(key), errors);
    let entity = word("entity", "entity: user");
    let source = match section.get("source") {
        Some(YamlNode { at, value: YamlValue::List(_) }) => {
            let advice = "define a view for each, and combine their results under `joined_views`";
            reject(errors, *at, format!("{}: a feature view has one source; {advice}", section.label("source")))
        }
        _ => word("source", "source: transactions"),
    };

    let filter = section.get("where").and_then(|node| filter_of(node, &section.label("where"), text, errors));
    let max_age = max_age(&section, errors);
    let ttl = ttl(&section, errors);
    let missing = one_of(&section, "missing", &MissingPolicy::ALL, MissingPolicy::name, errors);
    if let Some(missing) = &missing {
        errors.require_level(FormatLevel::THREE, missing.at, "`missing`");
    }
    let missing = missing.map(|missing| missing.value).unwrap_or_default();

    // After an error in a feature, the list of the view's results may be incomplete.
    let errors_before = errors.len();
    let features = features_of(&section, ttl.map(|ttl| ttl.value), text, errors).unwrap_or_default();
    let are_results_known = errors.len() == errors_before;

    let derived = section.get("derived").map(|node| derived(node, &section.label("derived"), expression, text, errors));
    let derived = derived.unwrap_or_default();
    let request = match section.get("request") {
        None => Some(Vec::new()),
        Some(node) => list::request(node, &section.label("request"), errors),
    };

    Some(ViewDraft {
        name,
        entity,
        source,
        filter,
        max_age,
        missing,
        text_limit: TextLimit::read(&section, errors).map(|limit| limit.value),
        ttl,
        features,
        are_results_known,
        derived,
        request,
        is_label: false,
    })
}

fn features_of(
    view: &YamlSection<'_>,
    ttl: Option<Span>,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<Vec<FeatureDraft>> {
    let node = view.require("features", "features: { purchases: { count: true, windows: [1h] } }", errors)?;
    let entries = YamlSection::open(node, node.at, view.label("features"), errors)?.entries;
    let most = limits::FEATURES_PER_VIEW_MAX;
    if let Some((extra, _)) = entries.get(most) {
        errors.add(extra.at, format!("a view can have at most {most} features; move some to another view"));
        return None;
    }
    Some(entries.iter().filter_map(|(name, node)| feature(name, node, ttl, text, errors)).collect())
}

pub(super) fn derived(
    node: &YamlNode,
    what: &str,
    parse: ExpressionParser,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Vec<DerivedDraft> {
    let section = YamlSection::open(node, node.at, what, errors);
    // One entry above the limit is enough for the compiler to report the excess later.
    let entries = section.iter().flat_map(|section| section.entries).take(limits::FEATURES_PER_VIEW_MAX + 1);
    let read = entries.map(|(name, node)| {
        check_name(name, "a derived feature", errors);
        let owner = format!("derived {}", quoted(&name.value));
        let (formula, default) = match &node.value {
            YamlValue::Map(_) => with_default(node, name, &owner, parse, text, errors),
            _ => (parse(node, &owner, text, errors), None),
        };
        DerivedDraft { name: name.clone(), formula, default }
    });
    read.collect()
}

/// Parses the long form of a derived feature, `{ expr: ..., default: ... }`. Returns the formula and the default.
fn with_default(
    node: &YamlNode,
    name: &LocatedText,
    owner: &str,
    parse: ExpressionParser,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> (Option<SyntaxTree>, Option<LocatedText>) {
    let Some(section) = YamlSection::with_keys(node, name.at, owner, &DERIVED, errors) else { return (None, None) };
    let formula = section.require("expr", "expr: spend_1h / purchases_1h", errors);
    let formula = formula.and_then(|node| parse(node, &section.label("expr"), text, errors));
    (formula, section.text("default", errors))
}

fn max_age(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<LocatedValue<Span>> {
    let word = section.text("max_age", errors)?;
    let value = nonzero_duration(&word, "a maximum age", "1h", &section.label("max_age"), errors)?;
    Some(LocatedValue { at: word.at, value })
}

fn ttl(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<LocatedValue<Span>> {
    let word = section.text("ttl", errors)?;
    let value = nonzero_duration(&word, "a time to live", "90d", &section.label("ttl"), errors)?;
    Some(LocatedValue { at: word.at, value })
}

/// Parses a `where` condition. A value that is not a text is reported under the full label `what`. Syntax errors name
/// only the key `where`, because the line number identifies the view or feature.
fn filter_of(node: &YamlNode, what: &str, text: &DraftText<'_>, errors: &mut ErrorCollector) -> Option<SyntaxTree> {
    node.word(what, errors)?;
    expression(node, "`where`", text, errors)
}

fn feature(
    name: &LocatedText,
    node: &YamlNode,
    ttl: Option<Span>,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<FeatureDraft> {
    check_name(name, "a feature", errors);
    let owner = format!("feature {}", quoted(&name.value));
    let section = YamlSection::with_keys(node, name.at, owner.clone(), &FEATURE, errors)?;

    let parsed_operator = operator_of(&section, ttl, name, &owner, text, errors);
    let fields = parsed_operator.as_ref().and_then(|(operator, _)| sequence_fields(*operator, &section, errors));
    // An invalid field list invalidates the operator too.
    let operator_and_argument = parsed_operator.filter(|_| fields.is_some());
    let operator = operator_and_argument.as_ref().map(|(operator, _)| *operator);
    let exact_up_to = operator.and_then(|operator| exact_up_to(operator, &section, errors));
    let rank = rank_of(&section, operator, text, errors);
    let filter = section.get("where").and_then(|node| filter_of(node, &section.label("where"), text, errors));

    let results = checked_results(&section, operator, ttl, name, &owner, errors);

    let default = section.text("default", errors);
    Some(FeatureDraft {
        name: name.clone(),
        operator: operator_and_argument,
        fields: fields.unwrap_or_default(),
        exact_up_to,
        text_limit: TextLimit::read(&section, errors),
        rank,
        filter,
        default,
        results,
    })
}

/// Parses a feature's windows with their options, and checks that they suit the operator.
fn checked_results(
    section: &YamlSection<'_>,
    operator: Option<Operator>,
    ttl: Option<Span>,
    name: &LocatedText,
    owner: &str,
    errors: &mut ErrorCollector,
) -> Vec<NamedWindow> {
    let hop = window::hop(section, errors).unwrap_or(HopSetting::Default);
    let options = WindowOptions { hop, ttl, shift: window::shift(section, errors) };
    let results = results_of(section, operator, options, name, owner, errors);

    if let Some(operator) = operator {
        check_window_kinds(operator, &results, owner, errors);
    }
    window::check_offset(&results, section, errors);
    if let Some(operator) = operator
        && let Some(baseline) = operator.baseline()
    {
        window::check_baseline(baseline.window, &results, options.shift, section, errors);
    }
    results
}

/// Parses the results of the feature `name`: from `half_life` for a decayed operator, and otherwise from `windows` or
/// `window`. `operator` is `None` if it was invalid.
fn results_of(
    section: &YamlSection<'_>,
    operator: Option<Operator>,
    options: WindowOptions,
    name: &LocatedText,
    owner: &str,
    errors: &mut ErrorCollector,
) -> Vec<NamedWindow> {
    if operator.is_some_and(Operator::is_decayed) {
        return window::decayed(name, section, options.shift, errors);
    }

    if let Some(operator) = operator
        && let Some(stray) = section.get("half_life")
    {
        let what = section.label("half_life");
        let name = operator.name();
        errors.add(stray.at, format!("{what}: `{name}` has a window and no half-life; remove `half_life`"));
    }
    match (section.get("windows"), section.get("window")) {
        (Some(windows), None) => window::several(name, windows, options, &section.label("windows"), errors),
        (None, Some(window)) => window::single(name, window, options, &section.label("window"), errors),
        (Some(_), Some(second)) => {
            errors.add(second.at, format!("{owner}: `windows` and `window` cannot be combined; remove one"));
            Vec::new()
        }
        (None, None) => {
            section.require("windows", "windows: [5m, 1h]", errors);
            Vec::new()
        }
    }
}

/// Reports a window of a kind that the operator does not support.
fn check_window_kinds(operator: Operator, results: &[NamedWindow], owner: &str, errors: &mut ErrorCollector) {
    if operator == Operator::Rate
        && let Some(endless) = results.iter().find(|result| result.window.span().is_none())
    {
        errors.add(
            endless.name.at,
            format!(
                "{owner}: `rate` needs a window with a fixed length; lifetime, session, last events and calendar windows have none"
            ),
        );
    }
    if operator.is_ranked()
        && let Some(last) = results.iter().find(|result| result.window.last_n().is_some())
    {
        let name = operator.name();
        errors.add(
            last.name.at,
            format!("{owner}: `{name}` does not support windows of the last events; use a duration, for example 5m"),
        );
    }
}

/// Parses the operator's argument as the field list of a sequence. Returns an empty list if the argument is not a list,
/// and `None` after an error.
fn sequence_fields(
    operator: Operator,
    section: &YamlSection<'_>,
    errors: &mut ErrorCollector,
) -> Option<Vec<LocatedText>> {
    let Some(node @ YamlNode { value: YamlValue::List(_), .. }) = section.get(operator.name()) else {
        return Some(Vec::new());
    };
    errors.require_level(FormatLevel::FOUR, node.at, "a list of fields");
    words(node, &section.label(operator.name()), "[item, price]", limits::SEQUENCE_FIELDS_MAX, errors)
        .filter(|fields| !fields.is_empty())
}

/// Parses `exact_up_to`, the number of distinct values that are counted exactly, and checks that `k` does not exceed
/// it. Returns `None` for the default value, so that writing the default explicitly does not discard the feature's
/// state.
fn exact_up_to(operator: Operator, section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<u32> {
    const KEY: &str = "exact_up_to";
    let node = section.get(KEY);
    if let Some(node) = node {
        errors.require_level(FormatLevel::FOUR, node.at, quoted(KEY));
    }

    // The limits depend on what the operator stores: a set of distinct values, or a count per value. The feature's
    // input type is not known yet, so `Texts` stands in for it.
    let [default, most] = match operator.accumulators(MeasureType::Texts) {
        AccumulatorSet::DISTINCT => [limits::DISTINCT_EXACT_MAX, limits::DISTINCT_DECLARED_MAX as usize],
        AccumulatorSet::CATEGORIES => [limits::CATEGORIES_MAX, limits::CATEGORIES_DECLARED_MAX.into()],
        _ => {
            if let Some(node) = node {
                errors.add(
                    node.at,
                    format!("{}: `{}` does not take `{KEY}`; remove it", section.label(KEY), operator.name()),
                );
            }
            return None;
        }
    };

    let limit = if node.is_some() { section.count(KEY, 1..=most, errors)? } else { default };
    if let Some(k) = operator.list_length().filter(|k| usize::from(*k) > limit) {
        let advice = format!("write `{KEY}` with the number of distinct values that an entity can have, at least {k}");
        errors.add(section.get("k")?.at, format!("{}: only {limit} values are counted; {advice}", section.label("k")));
    }
    (limit != default).then_some(limit as u32)
}

/// Finds the feature's operator, and parses its argument if that is an expression.
fn operator_of(
    section: &YamlSection<'_>,
    ttl: Option<Span>,
    name: &LocatedText,
    owner: &str,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<(Operator, Option<SyntaxTree>)> {
    let mut found = Operator::ALL.into_iter().filter_map(|operator| Some((operator, section.get(operator.name())?)));
    let Some((operator, node)) = found.next() else {
        // An unsupported or misspelled operator has already been reported.
        if section.entries.iter().all(|(key, _)| FEATURE.known.contains(&key.value.as_str())) {
            let advice = "add one of `count: true`, `sum: FIELD`, `mean: FIELD`, `min: FIELD`, `max: FIELD`";
            errors.add(name.at, format!("{owner} has no operator; {advice}"));
        }
        return None;
    };

    let key = operator.name();
    if let Some((second, node)) = found.next() {
        let second = second.name();
        return reject(
            errors,
            node.at,
            format!("{owner}: a feature has one operator, not `{key}` and `{second}`; define two features"),
        );
    }

    let operator = with_parameter(operator, section, errors)?;
    let operator = with_baseline(operator, section, ttl, errors)?;
    if operator.takes_records() && matches!(node.value, YamlValue::List(_)) {
        // The argument is the field list of a sequence, which `sequence_fields` parses.
        return Some((operator, None));
    }
    if operator.argument() != OperatorArgument::Rows {
        return Some((operator, Some(expression(node, &section.label(key), text, errors)?)));
    }

    // An operator over whole rows has no argument, and is written like `count: true`.
    let word = node.word(&section.label(key), errors)?;
    if truth(&word, errors) != Some(true) {
        let advice = format!("write `{key}: true`, and a condition as `where`");
        return reject(errors, word.at, format!("{owner}: `{key}` does not take {}; {advice}", quoted(&word.value)));
    }
    Some((operator, None))
}

/// Parses `by`, which only ranking operators accept.
fn rank_of(
    section: &YamlSection<'_>,
    operator: Option<Operator>,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<SyntaxTree> {
    let operator = operator?;
    if operator.is_ranked() {
        let node = section.require("by", "by: amount", errors)?;
        return expression(node, &section.label("by"), text, errors);
    }
    let node = section.get("by")?;
    let advice = "for a value by group, use an entity with two keys, such as `join_keys: [user_id, category]`";
    reject(
        errors,
        node.at,
        format!("{}: `{}` does not take `by`; remove it; {advice}", section.label("by"), operator.name()),
    )
}

/// Adds the `baseline` to an operator that takes one, and rejects it for other operators.
fn with_baseline(
    operator: Operator,
    section: &YamlSection<'_>,
    ttl: Option<Span>,
    errors: &mut ErrorCollector,
) -> Option<Operator> {
    match (operator.baseline(), section.get("baseline")) {
        (Some(_), _) => Some(operator.with_baseline(window::baseline(section, ttl, errors)?)),
        (None, None) => Some(operator),
        (None, Some(node)) => {
            let what = section.label("baseline");
            let name = operator.name();
            reject(errors, node.at, format!("{what}: `{name}` does not take `baseline`; remove it"))
        }
    }
}

/// Adds the operator's parameter (`n`, `k`, `p` or `sigmas`) and rejects the other parameters.
fn with_parameter(operator: Operator, section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<Operator> {
    let name = operator.name();
    // With `n`, `min_by` and `max_by` return lists. The 1 is a placeholder until `n` is parsed below.
    let operator = match (operator, section.get("n")) {
        (Operator::MinBy, Some(_)) => Operator::MinByN(1),
        (Operator::MaxBy, Some(_)) => Operator::MaxByN(1),
        _ => operator,
    };

    // The operator still has a placeholder as its parameter, which serves as the example in an error message.
    let expected = operator.parameter();
    for key in PARAMETERS {
        let is_expected = expected.as_ref().is_some_and(|(expected_key, _)| *expected_key == key);
        if !is_expected && let Some(node) = section.get(key) {
            return reject(
                errors,
                node.at,
                format!("{}: `{name}` does not take `{key}`; remove it", section.label(key)),
            );
        }
    }

    let Some((key, example)) = expected else { return Some(operator) };
    let word = section.require(key, &format!("{key}: {example}"), errors)?.word(&section.label(key), errors)?;
    match operator.with_parameter(&word.value) {
        Some(operator) => {
            // Older releases have neither `n` for `min_by` and `max_by`, nor long lists.
            let is_long_list = operator.list_length().is_some_and(|length| length > limits::SHORT_LIST_ITEMS_MAX);
            if operator.is_ranked() || is_long_list {
                errors.require_level(FormatLevel::FOUR, word.at, format!("`{name}` with `{key}: {}`", word.value));
            }
            Some(operator)
        }
        None => {
            let written = quoted(&word.value);
            let takes = operator.describe_parameter();
            reject(errors, word.at, format!("{}: {written} is not {takes}", section.label(key)))
        }
    }
}
