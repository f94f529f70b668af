//! The draft: a syntax-checked definitions file with locations and unresolved names. Invalid parts are reported and
//! omitted. `source`, `derived_source`, `row_key`, `table`, `field`, `list`, `view`, `window`, `joined` and `sink`
//! parse their sections.
//!
//! A result is one named output of a view, such as `spend_5m`. A sequence is a feature that keeps several fields of
//! each event. `require_level` reports syntax that is newer than the cluster's format level, the version that all its
//! nodes support. Parameters named `what` and `owner` say how error messages refer to the value being parsed.

pub(super) mod derived_source;
mod field;
mod format;
mod list;
mod row_key;
pub(super) mod joined;
mod keep_before;
pub(super) mod sink;
mod source;
pub(super) mod table;
mod view;
mod window;

use super::shape::{NOT_SUPPORTED, SectionKeys, YamlSection, check_name, reject, with_metadata};
use super::text_limit::TextLimit;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue, SourceText, TextLocation};
use crate::expression::{self, ExpressionText, PatternUnit, SyntaxTree, field_name};
use crate::format_level::FormatLevel;
use crate::limits;
use crate::plan::{
    FieldKind, FieldPlan, LatePolicy, LatenessClock, MissingPolicy, Operator, PathStep, PushReturns, ReadingVersion,
    RecordFormat, RequestValue, UndatedPolicy, Window, WindowShift,
};
use crate::time::Span;
use crate::yaml::{YamlNode, YamlValue};

/// The whole file.
#[derive(Debug, Default)]
pub(super) struct DefinitionsDraft {
    pub(super) project: Option<LocatedText>,
    /// `None` if the section is invalid; unknown names are then not reported.
    pub(super) entities: Option<Vec<EntityDraft>>,
    /// The sources, followed by the tables.
    pub(super) sources: Option<Vec<SourceDraft>>,
    pub(super) views: Option<Vec<ViewDraft>>,
    pub(super) joined_views: Vec<joined::JoinedViewDraft>,
    pub(super) services: Vec<ServiceDraft>,
    pub(super) sinks: Vec<sink::SinkDraft>,
}

impl DefinitionsDraft {
    /// The names of the feature views and the tables.
    pub(super) fn view_names(&self) -> impl Iterator<Item = &str> + Clone {
        let tables = self.sources.iter().flatten().filter(|source| source.is_table()).map(|table| &table.name);
        self.views.iter().flatten().map(|view| &view.name).chain(tables).map(|name| name.value.as_str())
    }
}

#[derive(Debug)]
pub(super) struct EntityDraft {
    pub(super) name: LocatedText,
    /// `None` if the list of join keys is invalid.
    pub(super) join_keys: Option<Vec<LocatedText>>,
}

#[derive(Debug)]
pub(super) struct SourceDraft {
    pub(super) name: LocatedText,
    pub(super) topic: Option<LocatedText>,
    pub(super) format: Option<LocatedValue<RecordFormat>>,
    /// `None` where the section could not be read.
    pub(super) fields: Option<Vec<FieldDraft>>,
    /// Selects the default rules for converting values.
    pub(super) reading: LocatedValue<ReadingVersion>,
    pub(super) event_timestamp: Option<LocatedValue<FieldPlan>>,
    pub(super) event_id: Option<LocatedValue<FieldPlan>>,
    /// The path of a list whose elements each become an event.
    pub(super) explode: Option<LocatedValue<Vec<PathStep>>>,
    /// If omitted: the default, located at the source's name.
    pub(super) allowed_lateness: LocatedValue<Span>,
    pub(super) max_skew: LocatedValue<Span>,
    /// How far behind the newest event a read may be evaluated.
    pub(super) slack: LocatedValue<Span>,
    pub(super) dedup_window: Option<LocatedValue<Span>>,
    pub(super) lateness_clock: LocatedValue<LatenessClock>,
    pub(super) late_policy: LatePolicy,
    /// What happens to a record that has no timestamp in the log.
    pub(super) undated: UndatedPolicy,
    pub(super) push_returns: PushReturns,
    pub(super) kind: SourceKindDraft,
}

/// The unresolved form of [`SourceKind`](crate::plan::SourceKind).
#[derive(Debug)]
pub(super) enum SourceKindDraft {
    Events,
    Table {
        /// `None` if the entity is missing or invalid.
        entity: Option<LocatedText>,
        table: table::TableDraft,
    },
    /// A source with `row_key`: each record replaces or deletes a row, and is loaded like the rows of a table.
    ChangingRows {
        /// The fields that identify a row.
        row_key: Vec<LocatedText>,
        table: table::TableDraft,
    },
    /// A derived source inherits its parent's settings, so those in its [`SourceDraft`] are placeholders.
    Derived(derived_source::DerivedSourceDraft),
}

impl SourceDraft {
    pub(super) fn row_key(&self) -> Option<&[LocatedText]> {
        match &self.kind {
            SourceKindDraft::ChangingRows { row_key, .. } => Some(row_key),
            SourceKindDraft::Events | SourceKindDraft::Table { .. } | SourceKindDraft::Derived(_) => None,
        }
    }

    /// Whether the source is declared under `tables`.
    pub(super) fn is_table(&self) -> bool {
        matches!(self.kind, SourceKindDraft::Table { .. })
    }

    /// Whether the source reads immutable events from a topic.
    pub(super) fn is_event_source(&self) -> bool {
        matches!(self.kind, SourceKindDraft::Events)
    }
}

#[derive(Debug)]
pub(super) struct FieldDraft {
    pub(super) name: LocatedText,
    pub(super) origin: FieldOrigin,
    pub(super) declared: DeclaredType,
}

#[derive(Debug)]
pub(super) enum FieldOrigin {
    /// A path in the record.
    Path(FieldPlan),
    /// An expression over other fields; `None` if the expression is invalid.
    Computed(Option<SyntaxTree>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeclaredType {
    Undeclared,
    Kind(FieldKind),
    /// The declaration is invalid; uses of the field are then not checked.
    Invalid,
}

#[derive(Debug)]
pub(super) struct ViewDraft {
    pub(super) name: LocatedText,
    pub(super) entity: Option<LocatedText>,
    pub(super) source: Option<LocatedText>,
    pub(super) filter: Option<SyntaxTree>,
    pub(super) max_age: Option<LocatedValue<Span>>,
    pub(super) missing: MissingPolicy,
    /// The default for the features.
    pub(super) text_limit: Option<TextLimit>,
    /// How long state is kept after an entity's last event.
    pub(super) ttl: Option<LocatedValue<Span>>,
    pub(super) features: Vec<FeatureDraft>,
    /// Whether all features are valid. Only then are unknown result names reported.
    pub(super) are_results_known: bool,
    pub(super) derived: Vec<DerivedDraft>,
    /// `None` where the section could not be read.
    pub(super) request: Option<Vec<RequestValueDraft>>,
    /// See [`ViewPlan::is_label`](crate::plan::ViewPlan::is_label).
    pub(super) is_label: bool,
}

/// A line of `request`.
#[derive(Debug)]
pub(super) struct RequestValueDraft {
    pub(super) name: LocatedText,
    /// `None` if the type is invalid; the name is still defined.
    pub(super) kind: Option<FieldKind>,
    /// If the value is a field of a list of records, the name of that list.
    pub(super) records: Option<LocatedText>,
}

impl RequestValueDraft {
    pub(super) fn resolved(&self) -> Option<RequestValue> {
        let records = self.records.as_ref().map(|records| records.value.clone());
        Some(RequestValue { name: self.name.value.clone(), kind: self.kind?, records })
    }
}

/// A line of `derived`.
#[derive(Debug)]
pub(super) struct DerivedDraft {
    pub(super) name: LocatedText,
    /// `None` if the expression is invalid; the name is still defined.
    pub(super) formula: Option<SyntaxTree>,
    /// Unparsed, because parsing needs the formula's type.
    pub(super) default: Option<LocatedText>,
}

/// A line of `features`: one operator over several windows.
#[derive(Debug)]
pub(super) struct FeatureDraft {
    pub(super) name: LocatedText,
    /// The operator and its argument, if it takes one.
    pub(super) operator: Option<(Operator, Option<SyntaxTree>)>,
    /// The fields of a sequence, which has no other argument.
    pub(super) fields: Vec<LocatedText>,
    /// The size up to which the result is exact rather than estimated; `None` for the operator's default.
    pub(super) exact_up_to: Option<u32>,
    /// The feature's own `max_text_bytes`.
    pub(super) text_limit: Option<LocatedValue<TextLimit>>,
    /// The `by` expression of operators that rank rows.
    pub(super) rank: Option<SyntaxTree>,
    pub(super) filter: Option<SyntaxTree>,
    /// Unparsed, because parsing needs the result type.
    pub(super) default: Option<LocatedText>,
    pub(super) results: Vec<NamedWindow>,
}

impl FeatureDraft {
    /// The names of the feature's results: one per window, or for a sequence one per window and field.
    pub(super) fn result_names(&self) -> impl Iterator<Item = LocatedText> {
        self.results.iter().flat_map(|NamedWindow { name, .. }| {
            let of_fields = self
                .fields
                .iter()
                .map(|field| LocatedText { at: field.at, value: field_name(&name.value, &field.value) });
            let of_window = self.fields.is_empty().then(|| name.clone());
            of_window.into_iter().chain(of_fields)
        })
    }
}

/// One result of a feature.
#[derive(Clone, Debug)]
pub(super) struct NamedWindow {
    /// The result's name, for example `spend_5m`, located at the window.
    pub(super) name: LocatedText,
    pub(super) window: Window,
    pub(super) shift: WindowShift,
    /// The location of `hop`, the step in which the window's old end moves; `None` for the default hop.
    pub(super) hop_at: Option<TextLocation>,
    /// Whether the window was declared as `lifetime`, even if the view's `ttl` limits it.
    pub(super) is_lifetime: bool,
}

/// An ordered list of `view` and `view:result` under one name.
#[derive(Debug)]
pub(super) struct ServiceDraft {
    pub(super) entries: Vec<LocatedText>,
    pub(super) name: LocatedText,
}

const FILE: SectionKeys = SectionKeys {
    known: &[
        "version",
        "project",
        "entities",
        "sources",
        "feature_views",
        "tables",
        "joined_views",
        "feature_services",
        "sinks",
        "variables",
        "owner",
    ],
    unsupported: &[
        ("reference_tables", "is not a key; write `tables`"),
        ("outputs", "is not a key; write `sinks`"),
        ("enrichments", NOT_SUPPORTED),
        ("access", NOT_SUPPORTED),
        ("quotas", NOT_SUPPORTED),
    ],
};

const ENTITY: SectionKeys = SectionKeys { known: with_metadata!["join_keys"], unsupported: &[] };

const SERVICE: SectionKeys = SectionKeys { known: with_metadata!["features"], unsupported: &[] };

/// All sections with fixed keys, by their name in the schema.
#[cfg(test)]
pub(super) const SECTIONS: [(&str, &SectionKeys); 35] = [
    ("file", &FILE),
    ("entity", &ENTITY),
    ("service", &SERVICE),
    ("source", &source::SOURCE),
    ("kafka", &source::KAFKA),
    ("derived_source", &derived_source::DERIVED_SOURCE),
    ("lookup", &derived_source::LOOKUP),
    ("derived_field", &derived_source::FIELD),
    ("csv", &format::CSV),
    ("avro", &format::AVRO),
    ("protobuf", &format::PROTOBUF),
    ("field", &field::FIELD),
    ("list_type", &list::LIST_TYPE),
    ("event_timestamp", &field::EVENT_TIMESTAMP),
    ("event_id", &field::EVENT_ID),
    ("view", &view::VIEW),
    ("derived", &view::DERIVED),
    ("table", &table::TABLE),
    ("table_files", &table::FILES),
    ("joined_view", &joined::JOINED_VIEW),
    ("join", &joined::JOIN),
    ("feature", &view::FEATURE),
    ("rolling", &window::ROLLING),
    ("tumbling", &window::TUMBLING),
    ("hopping", &window::HOPPING),
    ("series", &window::SERIES),
    ("calendar", &window::CALENDAR),
    ("session", &window::SESSION),
    ("last", &window::LAST),
    ("sink", &sink::SINK),
    ("sink_model", &sink::MODEL),
    ("sink_kafka", &sink::KAFKA),
    ("sink_http", &sink::HTTP),
    ("sink_redis", &sink::REDIS),
    ("sink_parquet", &sink::PARQUET),
];

/// Parses the file and reports all malformed parts. `is_part` means that the text is an excerpt of the definitions, in
/// which any section may be missing.
pub(super) fn read(
    root: &YamlNode,
    source: &SourceText<'_>,
    is_part: bool,
    errors: &mut ErrorCollector,
) -> DefinitionsDraft {
    let Some(file) = YamlSection::with_keys(root, root.at, "the file", &FILE, errors) else {
        return DefinitionsDraft::default();
    };

    let text = &DraftText { source, patterns: PatternUnit::default() };
    refuse_merge_keys(&file, errors);
    let project = read_project(&file, errors);

    let entities = match is_part {
        true => file.get("entities"),
        false => file.require("entities", "entities: { user: { join_keys: [user_id] } }", errors),
    };
    let entities = entities.and_then(|node| section(node, "entities", "an entity", errors, entity));

    // A file with tables needs neither sources nor feature views.
    let has_tables = file.get("tables").is_some();
    let mut require_unless_tables = |key, example| match is_part || has_tables {
        true => file.get(key),
        false => file.require(key, example, errors),
    };
    let sources_node =
        require_unless_tables("sources", "sources: { transactions: { kafka: { topic: transactions }, ... } }");
    let views_node = require_unless_tables("feature_views", "feature_views: { user_spend: { entity: user, ... } }");

    // With tables, an omitted section is empty. Without tables it is `None`, like an invalid section.
    let mut sources = match sources_node {
        Some(node) => read_sources(node, text, errors),
        None => has_tables.then(Vec::new),
    };
    let views = match views_node {
        Some(node) => section(node, "feature_views", "a feature view", errors, |name, node, errors| {
            view::read(name, node, &text.of_object(node, errors), errors)
        }),
        None => has_tables.then(Vec::new),
    };

    if let Some(node) = file.get("tables") {
        errors.require_level(FormatLevel::THREE, node.at, "`tables`");
        let tables = read_tables(
            node,
            sources.as_deref().unwrap_or_default(),
            views.as_deref().unwrap_or_default(),
            text,
            errors,
        );
        if let Some(sources) = &mut sources {
            sources.extend(tables);
        }
    }

    let joined_views = file.get("joined_views").and_then(|node| read_joined_views(node, text, errors));
    let services = file.get("feature_services");
    let services = services.and_then(|node| section(node, "feature_services", "a feature service", errors, service));
    let sinks = file.get("sinks").and_then(|node| read_sinks(node, text, errors));

    DefinitionsDraft {
        project,
        entities,
        sources,
        views,
        joined_views: joined_views.unwrap_or_default(),
        services: services.unwrap_or_default(),
        sinks: sinks.unwrap_or_default(),
    }
}

/// Reports the keys that are resolved and removed when the files are merged, before definitions are stored.
fn refuse_merge_keys(file: &YamlSection<'_>, errors: &mut ErrorCollector) {
    for (key, _) in file.entries.iter().filter(|(key, _)| ["variables", "owner"].contains(&&*key.value)) {
        errors
            .add(key.at, format!("stored definitions have no `{}`; give this file to `featuregrid apply`", key.value));
    }
}

fn read_project(file: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<LocatedText> {
    let name = file.require("project", "project: payments", errors)?.word("`project`", errors)?;
    let is_valid = check_name(&name, "a project", errors);
    is_valid.then_some(name)
}

fn read_sources(node: &YamlNode, text: &DraftText<'_>, errors: &mut ErrorCollector) -> Option<Vec<SourceDraft>> {
    section(node, "sources", "a source", errors, |name, node, errors| {
        let text = &text.of_object(node, errors);
        // Only a derived source has a parent (`from`) or lookups (`with`).
        match node.member("from").or(node.member("with")) {
            Some(_) => derived_source::read(name, node, text, errors),
            None => source::read(name, node, text, errors),
        }
    })
}

fn read_joined_views(
    node: &YamlNode,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<Vec<joined::JoinedViewDraft>> {
    errors.require_level(FormatLevel::THREE, node.at, "`joined_views`");
    section(node, "joined_views", "a joined view", errors, |name, node, errors| {
        joined::read(name, node, &text.of_object(node, errors), errors)
    })
}

fn read_sinks(node: &YamlNode, text: &DraftText<'_>, errors: &mut ErrorCollector) -> Option<Vec<sink::SinkDraft>> {
    errors.require_level(FormatLevel::TWO, node.at, "`sinks`");
    section(node, "sinks", "a sink", errors, |name, node, errors| {
        sink::read(name, node, &text.of_object(node, errors), errors)
    })
}

/// Parses the section `tables`. A table is both a source and a view, so its name must be free among both.
fn read_tables(
    node: &YamlNode,
    sources: &[SourceDraft],
    views: &[ViewDraft],
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Vec<SourceDraft> {
    let read_table = |name: LocatedText, node: &YamlNode, errors: &mut ErrorCollector| {
        let source_names = sources.iter().map(|source| &source.name);
        let view_names = views.iter().map(|view| &view.name);
        if let Some(other) = source_names.chain(view_names).find(|other| other.value == name.value) {
            let message = format!("the name {} is also used in {}", quoted(&name.value), errors.line_name(other.at));
            return reject(errors, name.at, format!("{message}; rename one of them"));
        }
        table::read(name, node, &text.of_object(node, errors), errors)
    };
    section(node, "tables", "a table", errors, read_table).unwrap_or_default()
}

/// What the expressions of an object are parsed with.
pub(super) struct DraftText<'t> {
    source: &'t SourceText<'t>,
    patterns: PatternUnit,
}

impl DraftText<'_> {
    /// Applies the setting `patterns` of an object.
    fn of_object(&self, object: &YamlNode, errors: &mut ErrorCollector) -> Self {
        let section =
            object.member("patterns").and_then(|_| YamlSection::open(object, object.at, "expressions", errors));
        let setting = section
            .and_then(|section| field::one_of(&section, "patterns", &PatternUnit::ALL, PatternUnit::name, errors));
        let Some(setting) = setting else { return Self { ..*self } };
        errors.require_level(FormatLevel::FIVE, setting.at, "`patterns`");
        Self { patterns: setting.value, ..*self }
    }
}

/// A function that parses an expression. The `&str` names the expression's context in error messages.
type ExpressionParser = fn(&YamlNode, &str, &DraftText<'_>, &mut ErrorCollector) -> Option<SyntaxTree>;

fn expression(node: &YamlNode, owner: &str, text: &DraftText<'_>, errors: &mut ErrorCollector) -> Option<SyntaxTree> {
    parse(node, owner, false, text, errors)
}

/// Parses an expression in which names may have the form `JOIN.RESULT`.
fn joined_expression(
    node: &YamlNode,
    owner: &str,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<SyntaxTree> {
    parse(node, owner, true, text, errors)
}

fn parse(
    node: &YamlNode,
    owner: &str,
    has_joins: bool,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<SyntaxTree> {
    let word = node.word(owner, errors)?;
    let YamlValue::Scalar(scalar) = &node.value else { return None };
    // YAML's quotes, escapes and line breaks shift the characters, so errors need the place of each one in the file.
    let character_locations = text.source.marks(&word.value, scalar.style, node.at, scalar.end);
    let patterns = text.patterns;
    expression::parse(
        ExpressionText { text: &word.value, marks: &character_locations, owner, has_joins, patterns },
        errors,
    )
}

/// Parses each named entry of a top-level section with `read_entry`. The limit on views applies to every section.
fn section<T>(
    node: &YamlNode,
    key: &str,
    what: &str,
    errors: &mut ErrorCollector,
    mut read_entry: impl FnMut(LocatedText, &YamlNode, &mut ErrorCollector) -> Option<T>,
) -> Option<Vec<T>> {
    let section = YamlSection::open(node, node.at, format!("`{key}`"), errors)?;
    if let Some((extra, _)) = section.entries.get(limits::VIEWS_MAX) {
        return reject(errors, extra.at, format!("`{key}` can have at most {} names; remove some", limits::VIEWS_MAX));
    }

    let mut parts = Vec::new();
    for (name, node) in section.entries {
        check_name(name, what, errors);
        parts.extend(read_entry(name.clone(), node, errors));
    }
    Some(parts)
}

fn entity(name: LocatedText, node: &YamlNode, errors: &mut ErrorCollector) -> Option<EntityDraft> {
    let owner = format!("entity {}", quoted(&name.value));
    let section = YamlSection::with_keys(node, name.at, owner, &ENTITY, errors);
    let join_keys = section.and_then(|section| {
        let keys = section.require("join_keys", "join_keys: [user_id]", errors)?;
        if matches!(&keys.value, YamlValue::List(names) if names.is_empty()) {
            errors.require_level(FormatLevel::FOUR, keys.at, "an entity without join keys");
            return Some(Vec::new());
        }
        words(keys, &section.label("join_keys"), "[user_id]", limits::JOIN_KEYS_MAX, errors)
            .filter(|names| !names.is_empty())
    });

    Some(EntityDraft { name, join_keys })
}

fn service(name: LocatedText, node: &YamlNode, errors: &mut ErrorCollector) -> Option<ServiceDraft> {
    let owner = format!("feature service {}", quoted(&name.value));
    let node = match &node.value {
        YamlValue::Map(_) => {
            errors.require_level(FormatLevel::FOUR, node.at, "a feature service as a map");
            let section = YamlSection::with_keys(node, name.at, &owner, &SERVICE, errors)?;
            section.require("features", "features: [user_spend]", errors)?
        }
        _ => node,
    };
    let entries = words(node, &owner, "[user_spend, card:count_1h]", limits::SERVICE_ENTRIES_MAX, errors)?;
    Some(ServiceDraft { entries, name })
}

/// Parses a list of at most `most` distinct names.
fn words(
    node: &YamlNode,
    what: &str,
    example: &str,
    most: usize,
    errors: &mut ErrorCollector,
) -> Option<Vec<LocatedText>> {
    let mut words: Vec<LocatedText> = Vec::new();
    for node in node.list(what, example, errors)? {
        if words.len() == most {
            return reject(errors, node.at, format!("{what}: the limit is {most} names; remove some"));
        }
        let Some(word) = node.word(what, errors) else { continue };
        if words.iter().any(|other| other.value == word.value) {
            return reject(errors, word.at, format!("{what}: {} is listed twice; remove one", quoted(&word.value)));
        }
        words.push(word);
    }
    Some(words)
}
