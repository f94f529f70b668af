//! Finds definitions that are valid but probably do not mean what was intended.
//!
//! A slot is the index of a field in its source. In a source with `row_key`, each record replaces a row, and a hidden
//! table, the row view, holds the current rows.

use std::collections::BTreeSet;

use super::omitted_values::{
    custom_placeholder, omitted_arrays, omitted_from_events, reads_debezium_fields, row_topics,
};
use crate::expression::{CompareOp, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, ValueType};
use crate::plan::sink::SinkDestination;
use crate::plan::{
    ConstantValue, ErrorPolicy, FeaturePlan, FieldPlan, FieldSlot, JoinKey, MissingPolicy, ObjectKind, Operator,
    PathStep, Plan, RecordPart, ServiceResult, SourcePlan, TimeUnit, ViewPlan, copy_warnings,
};

/// The fields in which Debezium, a change data capture tool, writes the time of a change or snapshot.
const DEBEZIUM_TIMES: [&str; 3] = ["ts_ms", "ts_us", "ts_ns"];

/// Returns all warnings about a plan, one sentence each, sorted and without duplicates.
#[must_use]
pub fn warnings(plan: &Plan) -> Vec<String> {
    let mut found = BTreeSet::new();
    for view in &plan.views {
        let source = plan.source_of(view);
        if !source.has_row_key() {
            found.extend(counted_snapshot(source, view));
        }
        found.extend(view.features.iter().filter_map(|feature| unused_default(view, feature)));
        found.extend(view.features.iter().filter_map(|feature| fraction_as_percentile(view, feature)));
        add_untyped_numbers(source, view, &mut found);
    }

    found.extend(deprecated_uses(plan));
    found.extend(plan.row_views.iter().flat_map(|rows| row_key_warnings(plan.source_of(rows), rows)));
    found.extend(plan.tables().filter_map(|table| undeletable(plan.source_of(table), table)));
    add_json_paths(plan, &mut found);
    add_ignored_zones(plan, &mut found);
    add_skipped_events(plan, &mut found);
    found.extend(row_topics(plan).filter(|source| reads_debezium_fields(source)).flat_map(omitted_arrays));
    found.into_iter().collect()
}

/// Returns the warnings that applying `new` introduces, and those about deprecated objects. `old` is `None` for the
/// first definitions of a cluster.
///
/// Some risks depend on a topic's producer, which the definitions do not show. These are mentioned only here, and
/// therefore only once.
#[must_use]
pub fn change_warnings(old: Option<&Plan>, new: &Plan) -> Vec<String> {
    let all = |plan: &Plan| -> BTreeSet<String> {
        let of_producers = row_topics(plan).flat_map(|source| omitted_arrays(source).chain(custom_placeholder(source)));
        warnings(plan)
            .into_iter()
            .chain(copy_warnings(plan))
            .chain(of_producers)
            .chain(omitted_from_events(plan))
            .collect()
    };
    let mut found = &all(new) - &old.map(all).unwrap_or_default();
    found.extend(deprecated_uses(new));
    found.into_iter().collect()
}

/// The sources and tables that the definitions declare, without the derived sources. A plan also keeps removed ones.
pub(super) fn declared_sources(plan: &Plan) -> impl Iterator<Item = &SourcePlan> {
    let is_of_events = |source: &&SourcePlan| !source.has_table_log() && !source.is_derived();
    let of_rows = plan.tables().map(|table| plan.source_of(table));
    plan.sources.iter().filter(is_of_events).chain(of_rows).filter(|source| !source.has_ended())
}

/// Warns about the fields that a view uses as numbers although they have no declared type.
fn add_untyped_numbers(source: &SourcePlan, view: &ViewPlan, found: &mut BTreeSet<String>) {
    for (slot, used_as) in expressions(view).flat_map(Expression::inputs) {
        let field = &source.fields[slot];
        let is_used_as_number = used_as.domain().is_some();
        if field.kind.is_none() && is_used_as_number {
            found.insert(format!(
                "source `{}`: `{}` is used as a number and has no type, so it is decimal(6): 0.0000003 is read as 0 and 9.3e12 is left out; write {} to keep that, or another type",
                source.root_name(),
                field.name,
                typed_declaration(field, "decimal(6)")
            ));
        }
    }
}

/// Warns about paths such as `$.user.id`, in which `$` is taken as the name of a member.
fn add_json_paths(plan: &Plan, found: &mut BTreeSet<String>) {
    for source in declared_sources(plan) {
        for field in source.slots() {
            if let [PathStep::Name(root), rest @ ..] = field.path.as_slice()
                && root == "$"
                && !rest.is_empty()
            {
                found.insert(format!(
                    "source `{}`: the path of `{}` looks for a member named `$`; paths are not JSONPath, write `{}`",
                    source.name,
                    field.name,
                    PathStep::join(rest)
                ));
            }
        }
    }
}

/// Warns about a `zone` on a field whose times are probably numbers. Without `local`, numbers are in UTC.
fn add_ignored_zones(plan: &Plan, found: &mut BTreeSet<String>) {
    for source in declared_sources(plan) {
        for FieldPlan { name, rules, .. } in source.slots() {
            let Some(zone) = rules.zone.filter(|zone| zone.name() != "UTC" && !rules.is_local) else { continue };
            let has_numbers = match rules.unit {
                Some(unit) => unit != TimeUnit::Excel,
                None => source.format.is_binary() && rules.pattern.is_none(),
            };
            let remedy = if source.files().is_some() { "export them as text" } else { "add `local: true`" };
            if has_numbers {
                found.insert(format!(
                    "source `{}`: the `zone` of `{name}` applies only to text, and numbers are read as UTC; if they hold the wall-clock time of {}, as Debezium's do for DATETIME and TIMESTAMP WITHOUT TIME ZONE, {remedy}",
                    source.name,
                    zone.name()
                ));
            }
        }
    }
}

/// Warns about sinks that skip late events which their source accepts.
fn add_skipped_events(plan: &Plan, found: &mut BTreeSet<String>) {
    // Only sinks that events trigger can skip an event. A Redis sink is a cache, which gets the newest values instead.
    for sink in plan.sinks.iter().filter(|sink| sink.follows_log()) {
        let source = &plan.sources[sink.source];
        if source.slack < source.allowed_lateness && !matches!(sink.destination, SinkDestination::Redis(_)) {
            found.insert(format!(
                "sink `{}`: an event that is more than `slack` ({}) late is included in the features, but the sink skips it, because there are no values at its time",
                sink.name, source.slack
            ));
        }
    }
}

/// Warns about a default that is never used. A default replaces only null, and some operators never return null.
fn unused_default(view: &ViewPlan, feature: &FeaturePlan) -> Option<String> {
    use Operator::{Count, DecayedCount, DecayedSum, DistinctCount, Rate, Sum};
    let is_zero = matches!(feature.default.as_ref()?, ConstantValue::Number { unscaled: 0, .. });
    let advice = match (view.missing, is_zero) {
        (MissingPolicy::Empty, true) => return None,
        (MissingPolicy::NotFound, true) => "for 0 in place of NOT_FOUND, write `missing: empty` in the view",
        (_, false) => "remove it",
    };
    matches!(feature.operator, Count | Sum | Rate | DecayedCount | DecayedSum | DistinctCount).then(|| {
        format!(
            "feature view `{}`: the `default` of `{}` is never used, because `{}` is 0 for an empty window; {advice}",
            view.name,
            feature.name,
            feature.operator.name()
        )
    })
}

/// Warns about `p: 0.95`, which is how pandas and Polars write the 95th percentile.
fn fraction_as_percentile(view: &ViewPlan, feature: &FeaturePlan) -> Option<String> {
    let Operator::Percentile(level) = feature.operator else { return None };
    let meant = level.as_fraction()?;
    Some(format!(
        "feature view `{}`: `{}` is almost the minimum, because `p: {level}` is a percentage; for the upper end, write `p: {meant}`",
        view.name, feature.name
    ))
}

/// Warns about a table whose key is in the payload. A tombstone has only a record key, so it cannot delete such a row.
fn undeletable(source: &SourcePlan, table: &ViewPlan) -> Option<String> {
    // A table of files has no topic, and so no tombstones. `row_key_warnings` covers the row views.
    if source.topic.is_empty() || table.is_row_view() || deletes_with_payloads(source, table) {
        return None;
    }
    let is_in_payload = |key: &JoinKey| key.slots().iter().any(|slot| source.fields[*slot].from == RecordPart::Payload);
    let (name, _) = table.keys.iter().find(|(_, key)| is_in_payload(key))?;
    Some(format!(
        "table `{}`: a tombstone has no payload, so it cannot delete a row; write `{name}: {{ from: key }}`",
        table.name
    ))
}

/// Whether the deletes have the whole row, so that the key can be read from the payload.
fn deletes_with_payloads(source: &SourcePlan, rows: &ViewPlan) -> bool {
    let of_table = rows.table.as_ref().is_some_and(|table| table.delete_if.is_some());
    source.has_implied_deletes() && (of_table || source.row_key().is_some_and(|row_key| row_key.delete_if.is_some()))
}

fn row_key_warnings(source: &SourcePlan, rows: &ViewPlan) -> impl Iterator<Item = String> {
    let is_outside_record_key =
        |key: &JoinKey| key.slots().iter().any(|slot| source.fields[*slot].from != RecordPart::Key);
    let outside = rows.keys.iter().find(|(_, key)| is_outside_record_key(key));
    let key_warning = outside.filter(|_| !deletes_with_payloads(source, rows)).map(|(name, _)| format!(
        "`{name}` of `row_key` is not in the record key, so a tombstone may not find its row, and changes in different partitions are not ordered; read it with `from: key`"
    ));

    let time_field = source.event_timestamp.path.last().and_then(PathStep::name);
    let debezium_time = time_field.filter(|name| DEBEZIUM_TIMES.iter().any(|suffix| name.ends_with(suffix)));
    let time_warning = debezium_time.map(|name| format!(
        "`{name}` is the time of the change or snapshot, so with `row_key` each of them moves the row to the present; use a column such as `created_at` as `event_timestamp`"
    ));
    key_warning.into_iter().chain(time_warning).map(|doubt| format!("source `{}`: {doubt}", source.name))
}

/// Warns about a view that counts the rows of Debezium snapshots (`op` is `r`). Debezium dates these rows with the time
/// of the snapshot, and each snapshot repeats them.
fn counted_snapshot(source: &SourcePlan, view: &ViewPlan) -> Option<String> {
    let [.., PathStep::Name(parent), PathStep::Name(time)] = source.event_timestamp.path.as_slice() else {
        return None;
    };
    if parent != "source" || !DEBEZIUM_TIMES.contains(&time.as_str()) {
        return None;
    }

    let op = source.fields.iter().position(|field| field.path.last().and_then(PathStep::name) == Some("op"))?;
    let excludes_snapshots = view.filter.as_ref().and_then(|filter| truth_for_snapshot(filter, op)) == Some(false);
    (!excludes_snapshots).then(|| format!(
        "feature view `{}` counts the rows of Debezium's snapshot as new events, at the time of each snapshot; follow the changes of rows with `row_key`, or write `where: {} == \"c\"` to count only new inserts, without their updates and deletes",
        view.name, source.fields[op].name
    ))
}

/// Evaluates a condition for `op == "r"`. Returns `None` if the result also depends on other fields.
fn truth_for_snapshot(condition: &Expression, op: FieldSlot) -> Option<bool> {
    let ExpressionKind::Call(function, arguments) = &condition.kind else { return None };
    let truths = || arguments.iter().map(|argument| truth_for_snapshot(argument, op));
    // One `decisive` argument settles the result: false for `&&`, true for `||`. Otherwise all must be known.
    let decided_by = |decisive: bool| match truths().any(|truth| truth == Some(decisive)) {
        true => Some(decisive),
        false => truths().all(|truth| truth.is_some()).then_some(!decisive),
    };
    // Whether the first argument equals any of the others.
    let is_among = || {
        let texts = arguments.iter().map(|argument| match &argument.kind {
            ExpressionKind::Input(slot) if *slot == op => Some("r"),
            ExpressionKind::Literal(ExpressionLiteral::Text(text)) => Some(text.as_str()),
            _ => None,
        });
        texts.collect::<Option<Vec<_>>>()?.split_first().map(|(first, others)| others.contains(first))
    };

    match function {
        ExpressionFunction::And => decided_by(false),
        ExpressionFunction::Or => decided_by(true),
        ExpressionFunction::Not => truths().next()?.map(|truth| !truth),
        ExpressionFunction::In | ExpressionFunction::Compare(CompareOp::Eq) => is_among(),
        ExpressionFunction::Compare(CompareOp::Ne) => is_among().map(|truth| !truth),
        _ => None,
    }
}

/// The line that declares an untyped field with a type.
pub(super) fn typed_declaration(field: &FieldPlan, kind: &str) -> String {
    format!("`{}: {{ {}, type: {kind}{} }}`", field.name, field.place_settings(), field.rules.settings())
}

/// One sentence for each use of something deprecated by another object.
#[must_use]
pub fn deprecated_uses(plan: &Plan) -> Vec<String> {
    // `deprecations` also accepts the name of a requested service, which only reads have.
    const NO_SERVICE: &str = "";
    let mut found = Vec::new();
    // An object that is itself deprecated gets no warnings.
    let mut add = |kind: ObjectKind, name: &str, deprecations: Vec<String>| {
        if plan.metadata.deprecation(kind, name).is_none() {
            found.extend(deprecations.iter().map(|sentence| format!("{} `{name}`: {sentence}", kind.name())));
        }
    };

    for view in &plan.views {
        let source = plan.metadata.deprecation(ObjectKind::Source, &plan.source_of(view).name);
        let entity = plan.metadata.deprecation(ObjectKind::Entity, &view.entity);
        add(ObjectKind::View, &view.name, source.into_iter().chain(entity).collect());
    }

    for (source, derived) in plan.derivations().declared_derived() {
        let parent = plan.metadata.deprecation(ObjectKind::Source, &derived.parent_name);
        let looked_up =
            plan.reads().deprecations(&plan.lineage().looked_up_results(derived, &derived.inputs), NO_SERVICE);
        add(
            ObjectKind::Source,
            &source.name,
            BTreeSet::from_iter(parent.into_iter().chain(looked_up)).into_iter().collect(),
        );
    }

    for view in &plan.joined_views {
        let inputs =
            view.inputs.iter().map(|input| ServiceResult { view: view.joins[input.join].view, result: input.result });
        add(ObjectKind::View, &view.name, plan.reads().deprecations(&inputs.collect::<Vec<_>>(), NO_SERVICE));
    }
    for service in &plan.services {
        add(ObjectKind::Service, &service.name, plan.reads().deprecations(&service.results, NO_SERVICE));
    }
    for sink in &plan.sinks {
        add(ObjectKind::Sink, &sink.name, plan.reads().deprecations(&sink.results().collect::<Vec<_>>(), NO_SERVICE));
    }
    found
}

/// Whether `view`, a view of `new`, may accept events that it rejected under `old`. This happens if the view stops
/// using a field with `on_error: reject`, or reads that field differently.
#[must_use]
pub fn may_accept_more(old: &Plan, new: &Plan, view: &ViewPlan) -> bool {
    let Some(before) = old.view(&view.name) else { return false };
    let uses: Vec<_> = field_uses(new, view).collect();
    field_uses(old, before).any(|used| used.0.rules.on_error == ErrorPolicy::Reject && !uses.contains(&used))
}

fn field_uses<'p>(plan: &'p Plan, view: &'p ViewPlan) -> impl Iterator<Item = (&'p FieldPlan, ValueType)> {
    expressions(view).flat_map(Expression::inputs).map(move |(slot, of)| (&plan.source_of(view).fields[slot], of))
}

fn expressions(view: &ViewPlan) -> impl Iterator<Item = &Expression> {
    let keys = view.keys.iter().filter_map(|(_, key)| match key {
        JoinKey::Computed(key) => Some(key),
        JoinKey::Field(_) => None,
    });
    let measures = view.measures.iter().flat_map(|measure| {
        measure.filter.iter().chain(measure.value.as_ref().map(|(value, _)| value)).chain(&measure.rank)
    });
    view.filter.iter().chain(keys).chain(measures)
}
