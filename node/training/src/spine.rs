//! The spine: the requested rows of a training set, with join keys, `as_of`, and optionally `token` or `known_at`.
//! Other columns are passed through. `load` reads a spine from files, and `events` makes one from a source.
//!
//! A row's *cutoff* limits the events that it may see, either by a token (the next offset of each partition) or by a
//! time. The column `tokens` has a separate time and token for each view.
//!
//! Results are addressed by *read index*. The views of a plan come first, so their read index is their index in
//! `plan.views`. Joined views follow, which combine other views, and then their joins with a `key` expression.
//!
//! ```text
//! read index   what is read                           index in `plan.views`
//! 0            the feature view user_spend            0
//! 1            the table merchants                    1
//! 2            a joined view of the two               none
//! 3            the join of merchants with a `key`     1
//! ```
//!
//! A *request value* is an input that a client sends along with a read. In a spine, a column supplies it.

mod cells;
mod events;
mod lists;
mod load;
mod missing_values;
mod request_values;
mod tokens;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
pub use cells::{SpineCells, SpineColumn, parse_time};
pub use events::OwnEvent;
use featuregrid_actors::training::VisibilityCutoff;
use featuregrid_base::terminal::escaped_line;
use featuregrid_files::input::cell::TableCell;
use featuregrid_files::input::{TableNotation, names};
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::plan::{JoinedViewPlan, Plan, ReadableView, RequestValue, ServiceResult, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
pub(crate) use request_values::SmallValues;
use serde_json::Value as Json;
pub use tokens::ServedView;

use self::events::SpineEvents;
use self::lists::RewrittenLists;
use self::load::SpineOrigin;
use crate::selection::{FeatureSelection, SelectedResults};

/// The column of the evaluation time. Either of the next two columns defines the events that were visible.
pub const AS_OF: &str = SinkPlan::AS_OF;
/// The token of a reply, by source and partition: `{"payments": {"0": 17}}`.
pub const TOKEN: &str = "token";
/// A time on the node's clock.
pub const KNOWN_AT: &str = "known_at";

/// The version of the definitions that served a row.
const CONTROL_INDEX: &str = "control_index";
/// The column of a decision log that tells reads from pushes.
const CALL: &str = "call";
/// The evaluation time in the output of `get -o json`. This column is used if there is no `as_of`.
const EFFECTIVE_INSTANT: &str = "effective_instant";
/// The members of `get -o json` that collide with the output of a training set, and get the prefix `served_`.
const SERVED_RESULTS: [&str; 3] = ["features", "status", "flags"];

/// The approximate memory per offset of a token, in an ordered map.
const OFFSET_BYTES: usize = 24;

/// The spine, or the spine with its values, does not fit into memory. The text says by how much.
#[derive(Debug)]
pub struct SpineTooLarge(pub(crate) String);

impl fmt::Display for SpineTooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; split it, or increase --memory", self.0)
    }
}

/// The memory budget for loading a file.
struct Budget<'a> {
    path: &'a Path,
    left: usize,
    given: usize,
}

impl Budget<'_> {
    /// Reserves memory, so that an oversized file is rejected before it is fully loaded.
    fn take(&mut self, bytes: usize) -> anyhow::Result<()> {
        match self.left.checked_sub(bytes) {
            Some(left) => self.left = left,
            None => bail!(SpineTooLarge(format!("{}: it needs more than {} bytes", self.path.display(), self.given))),
        }
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpineRow {
    /// The evaluation time.
    pub as_of: Timestamp,
    /// The cutoff. By default, a row sees the events that had arrived at `as_of`.
    pub knowledge: VisibilityCutoff,
    /// The views of the column `tokens`. If there are any, they replace the two fields above.
    pub served: Box<[ServedView]>,
}

/// The columns that a training set adds to a spine.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddedColumns {
    /// Whether every result is `VIEW__RESULT`, and not only one whose name several views have.
    pub has_full_names: bool,
    /// Whether statuses and flags are left out.
    pub has_only_values: bool,
    /// Whether all lists are lists of Parquet, and none is JSON text.
    pub has_native_lists: bool,
    /// Whether CSV cells that a spreadsheet would run as formulas get a leading apostrophe, including spine cells.
    pub escapes_formulas: bool,
}

/// A spine, column by column.
#[derive(Debug)]
pub struct Spine {
    path: PathBuf,
    /// The approximate memory use.
    bytes: usize,
    origin: SpineOrigin,
    /// The time zone of times that have none.
    zone: Option<String>,
    /// The request values whose columns contain such times.
    local_times: Vec<RequestValue>,
    /// The lists of a CSV file, for the selected views.
    lists: Vec<RewrittenLists>,
    /// Set if each row is an event.
    events: Option<SpineEvents>,
    pub(crate) selected: SelectedResults,
    pub added: AddedColumns,
    /// The columns, in file order.
    pub columns: Vec<SpineColumn>,
    pub rows: Vec<SpineRow>,
}

impl Spine {
    /// Reads a spine from a file or a folder, using at most `memory` bytes.
    ///
    /// # Errors
    /// When the file cannot be read, is too large, or has no usable `as_of`: file, row and column.
    pub fn read(path: &Path, plan: &Plan, memory: usize, notation: &TableNotation) -> anyhow::Result<Self> {
        Self::load(path, plan, memory, notation, true)
    }

    /// Like [`Self::read`], but `token`, `tokens` and `known_at` are ordinary columns, and the file may be empty.
    pub fn read_without_cutoffs(
        path: &Path,
        plan: &Plan,
        memory: usize,
        notation: &TableNotation,
    ) -> anyhow::Result<Self> {
        Self::load(path, plan, memory, notation, false)
    }

    fn load(
        path: &Path,
        plan: &Plan,
        memory: usize,
        notation: &TableNotation,
        has_cutoffs: bool,
    ) -> anyhow::Result<Self> {
        let mut budget = Budget { path, left: memory, given: memory };
        let requested_time = notation.as_of_column.as_deref().unwrap_or(AS_OF);
        let (origin, columns) = load::load(plan, &mut budget, notation, requested_time)?;
        let count = origin.rows;
        if u32::try_from(count).is_err() {
            bail!("{}: the spine has {count} rows; the limit is {}: split it", path.display(), u32::MAX);
        }
        budget.take(count * size_of::<SpineRow>())?;

        let mut spine = Self { zone: notation.zone.clone(), ..Self::without_rows(path.to_owned(), origin, columns) };
        if count == 0 && spine.columns.is_empty() && !has_cutoffs {
            return Ok(spine);
        }

        let is_saved_reply =
            requested_time == AS_OF && spine.column(AS_OF).is_none() && spine.column(EFFECTIVE_INSTANT).is_some();
        if is_saved_reply {
            spine.rename_served_results();
        }

        let time = if is_saved_reply { EFFECTIVE_INSTANT } else { requested_time };
        spine.rows = spine.parse_rows(plan, time, has_cutoffs, &mut budget)?;
        if spine.zone.is_some() {
            let needs_zone =
                |name: &str| spine.column(name).is_some_and(|at| spine.columns[at].cells.needs_zone(count));
            let has_local_times = needs_zone(time) || (has_cutoffs && needs_zone(KNOWN_AT));
            spine.origin.has_local_times |= has_local_times;
        }
        let declared = plan.reads().readable_views().flat_map(ReadableView::request);
        spine.local_times = declared.filter(|value| spine.has_local_times(value)).cloned().collect();
        spine.bytes = budget.given - budget.left;
        Ok(spine)
    }

    fn without_rows(path: PathBuf, origin: SpineOrigin, columns: Vec<SpineColumn>) -> Self {
        Self {
            zone: None,
            local_times: Vec::new(),
            lists: Vec::new(),
            events: None,
            path,
            bytes: 0,
            origin,
            selected: SelectedResults::default(),
            added: AddedColumns::default(),
            columns,
            rows: Vec::new(),
        }
    }

    /// A spine with the same entities and these `rows`, for one result.
    ///
    /// # Errors
    /// This spine lacks a join key of the result's view.
    pub(crate) fn for_result(&self, plan: &Plan, result: ServiceResult, rows: Vec<SpineRow>) -> anyhow::Result<Self> {
        let keys = self.key_columns(plan.reads().readable(result.view))?;
        let columns = keys.into_iter().map(|column| self.columns[column].clone()).collect();
        Ok(Self {
            selected: SelectedResults { views: vec![result.view], ordered: Some(vec![result]) },
            bytes: size_of_val(&*rows),
            rows,
            ..Self::without_rows(self.path.clone(), self.origin.locations(), columns)
        })
    }

    /// Tells whether a row is that of a push in a decision log.
    pub(crate) fn logged_pushes(&self) -> impl Fn(usize) -> bool {
        let calls = self.column(CALL).map(|column| &self.columns[column].cells);
        move |row| {
            let is_push = |cells: &SpineCells| matches!(cells.cell(row), TableCell::Text(call) if call == "push");
            !self.rows[row].served.is_empty() && calls.is_some_and(is_push)
        }
    }

    /// The column of each join key of a view.
    pub(crate) fn key_columns(&self, view: ReadableView<'_>) -> anyhow::Result<Vec<usize>> {
        let advice = |key| match self.events {
            Some(_) => format!("declare the field `{key}` in the source"),
            None => format!("add the column `{key}`"),
        };
        let missing = |key| format!("{}: {}, a join key of `{}`", self.path.display(), advice(key), view.name());
        view.join_keys().into_iter().map(|key| self.column(key).with_context(|| missing(key))).collect()
    }

    /// For a spine of saved replies of `get -o json`, renames the columns that collide with the output.
    fn rename_served_results(&mut self) {
        for column in self.columns.iter_mut().filter(|column| SERVED_RESULTS.contains(&&*column.name)) {
            column.name.insert_str(0, "served_");
        }
    }

    /// Parses the evaluation time of each row from the column named `time`, and the row's cutoff.
    fn parse_rows(
        &self,
        plan: &Plan,
        time: &str,
        has_cutoffs: bool,
        budget: &mut Budget<'_>,
    ) -> anyhow::Result<Vec<SpineRow>> {
        let as_of_column = self.time_column(time)?;
        let cutoff_column = |name: &str| if has_cutoffs { self.column(name) } else { None };
        // Names usually match loosely. But if `as_of` is spelled exactly, the token columns must be too, and a column
        // such as `Token` is only passed through.
        let needs_exact_name = self.columns[as_of_column].name == time;
        let find_token_column = |name: &str| {
            let at = cutoff_column(name)?;
            if needs_exact_name && self.columns[at].name != name { None } else { Some(at) }
        };
        let token_column = find_token_column(TOKEN);
        let tokens_column = find_token_column(tokens::TOKENS);
        let known_at_column = cutoff_column(KNOWN_AT);

        let count = self.origin.rows;
        let mut rows = Vec::with_capacity(count);
        for row in 0..count {
            let timestamp = |column: usize| {
                let place = || format!("{}, column `{}`", self.location(row), self.columns[column].name);
                self.columns[column].cells.timestamp(row, self.zone.as_deref()).with_context(place)
            };
            let as_of =
                timestamp(as_of_column)?.with_context(|| format!("{}: `{time}` is missing", self.location(row)))?;
            let (served, bytes) =
                tokens::parse(plan, tokens_column.and_then(|column| self.columns[column].cells.json(row)))
                    .with_context(|| format!("{}, column `{}`", self.location(row), tokens::TOKENS))?;
            budget.take(bytes)?;

            // `tokens` takes precedence over `token`, and `token` over `known_at`.
            let token = match token_column {
                Some(column) if served.is_empty() => self.columns[column].cells.json(row),
                _ => None,
            };
            let known_at = known_at_column.map(timestamp).transpose()?.flatten();
            let knowledge = match (token, known_at) {
                (Some(token), _) => {
                    let place = || format!("{}, column `{TOKEN}`", self.location(row));
                    let token = parse_token(plan, &token).with_context(place)?;
                    budget.take(token.0.len() * OFFSET_BYTES)?;
                    VisibilityCutoff::Token(token)
                }
                (None, Some(known_at)) => VisibilityCutoff::At(known_at),
                (None, None) => VisibilityCutoff::At(as_of),
            };
            rows.push(SpineRow { as_of, knowledge, served });
        }
        Ok(rows)
    }

    /// Restricts the training set to some features, and warns about those that are deprecated or lack a request value.
    ///
    /// # Errors
    /// A name is unknown, the spine lacks a join key, or a list in CSV is ambiguous.
    pub fn select(mut self, plan: &Plan, selection: FeatureSelection<'_>) -> anyhow::Result<Self> {
        self.selected = selection.resolve(plan)?;
        for view in self.selected.views.iter().map(|view| plan.reads().readable(*view)) {
            self.key_columns(view)?;
        }

        self.rewrite_lists(plan)?;
        // A file of JSON lines without rows has no columns either.
        if !self.columns.is_empty() {
            let missing = self.missing_value_warnings(plan);
            self.origin.warnings.extend(missing);
        }

        let service = if let FeatureSelection::Service(name) = selection { name } else { "" };
        let deprecations = plan.reads().deprecations(&self.results(plan), service);
        self.origin.warnings.extend(deprecations.iter().map(|sentence| escaped_line(sentence)));
        Ok(self)
    }

    /// The results of the output, in its order: those that the selection lists one by one (`ordered`), or else all
    /// results of the output's views.
    pub(crate) fn results(&self, plan: &Plan) -> Vec<ServiceResult> {
        let of_views = || self.outputs(plan).into_iter().flat_map(|view| plan.reads().results_of_view(view)).collect();
        self.selected.ordered.clone().unwrap_or_else(of_views)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The approximate memory use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The file and row, for messages.
    #[must_use]
    pub fn location(&self, row: usize) -> String {
        self.origin.location(row).to_string()
    }

    /// The control index under which each row was served, if the row states one.
    pub(crate) fn control_indexes(&self) -> impl Iterator<Item = Option<ControlIndex>> {
        let column = self.columns.iter().find(|column| column.name == CONTROL_INDEX);
        (0..self.rows.len()).map(move |row| column?.cells.json(row)?.as_u64().map(ControlIndex))
    }

    pub(crate) fn warnings(&self) -> &[String] {
        &self.origin.warnings
    }

    pub(crate) fn pandas_metadata(&self) -> Option<&str> {
        self.origin.pandas.as_deref()
    }

    fn names(&self) -> impl Iterator<Item = &String> + Clone {
        self.columns.iter().map(|column| &column.name)
    }

    fn column(&self, name: &str) -> Option<usize> {
        names::find(self.names(), name)
    }

    /// The index of the column with the evaluation times. If there is none, the error describes the first case that
    /// applies: an empty file, a wrong `--as-of-column`, a column with Feast's name for the time, or no known name at
    /// all.
    fn time_column(&self, name: &str) -> anyhow::Result<usize> {
        let path = self.path.display();
        let columns = || names::listed(self.names());
        self.column(name).with_context(|| match self.column("event_timestamp") {
            _ if self.columns.is_empty() => format!("{path}: it is empty; add `{name}` and the join keys"),
            _ if name != AS_OF => format!("{path}: there is no column `{name}` for the times; the columns are {}", columns()),
            Some(_) => format!("{path}: `event_timestamp` is called `{AS_OF}` in a spine; rename the column, or add `--as-of-column event_timestamp`"),
            None => format!(
                "{path}: add `{AS_OF}`, a time such as 2026-01-01T12:00:00Z; the columns are {}; if one of them has the times, name it with `--as-of-column`",
                columns()
            ),
        })
    }

    /// The views that are not computed although no selection excludes them, with the join keys that the spine lacks.
    pub(crate) fn left_out(&self, plan: &Plan) -> Vec<(String, Vec<String>)> {
        if !self.selected.views.is_empty() {
            return Vec::new();
        }

        let views = plan.reads().readable_views().map(|view| {
            let missing = view.join_keys().into_iter().filter(|key| self.column(key).is_none());
            (view.name().to_owned(), missing.map(str::to_owned).collect::<Vec<_>>())
        });
        views.filter(|(_, missing)| !missing.is_empty()).collect()
    }

    /// The read indexes of the selected views whose join keys are columns. The output has their results.
    pub(crate) fn outputs(&self, plan: &Plan) -> Vec<usize> {
        let selected = &self.selected.views;
        let views =
            plan.reads().readable_views().enumerate().filter(|(at, _)| selected.is_empty() || selected.contains(at));
        views
            .filter(|(_, view)| view.join_keys().iter().all(|name| self.column(name).is_some()))
            .map(|(at, _)| at)
            .collect()
    }

    /// The joined views among the outputs, with their read indexes.
    pub(crate) fn joined_views<'p>(&self, plan: &'p Plan) -> Vec<(usize, &'p JoinedViewPlan)> {
        self.outputs(plan).into_iter().filter_map(|read| Some((read, plan.reads().joined_view(read)?))).collect()
    }

    /// Maps each read index that is computed from events to the index of its view in `plan.views`. The map covers the
    /// feature views among the outputs, and the joins of the joined views.
    pub(crate) fn reads(&self, plan: &Plan) -> BTreeMap<usize, usize> {
        let feature_views =
            self.outputs(plan).into_iter().filter(|read| *read < plan.views.len()).map(|view| (view, view));
        let joins = self.joined_views(plan).into_iter().flat_map(|(_, view)| &view.joins);
        feature_views.chain(joins.map(|join| (join.read, join.view))).collect()
    }

    /// The views that are read with join keys from the spine, each with the indexes of its key columns.
    pub(crate) fn views(&self, plan: &Plan) -> anyhow::Result<Vec<(usize, Vec<usize>)>> {
        // A join with a `key` expression computes its own key. Such a read index lies beyond `plan.views`, and is
        // skipped.
        let direct = self.reads(plan).into_keys().filter_map(|read| Some((read, plan.views.get(read)?)));
        let columns = |view: &ViewPlan| view.keys.iter().filter_map(|(name, _)| self.column(name)).collect();
        let keyed: Vec<(usize, Vec<usize>)> = direct.map(|(read, view)| (read, columns(view))).collect();

        if keyed.is_empty() && !self.rows.is_empty() {
            let wanted = plan
                .views
                .iter()
                .map(|view| view.keys.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", "));
            let wanted = wanted.collect::<Vec<_>>().join("; ");
            bail!(
                "{}: its columns ({}) do not contain the join keys of a view; available: {wanted}",
                self.path.display(),
                names::listed(self.names())
            );
        }
        Ok(keyed)
    }

    /// Whether the zone of the command applies to a time of the spine.
    pub(crate) fn has_used_zone(&self) -> bool {
        self.zone.is_some() && (self.origin.has_local_times || !self.local_times.is_empty())
    }

    /// Whether the column of a request value has times without a zone. A value `RECORDS.FIELD` may be a field of a
    /// column of records.
    fn has_local_times(&self, RequestValue { name, records, .. }: &RequestValue) -> bool {
        let column = self.column(name).or_else(|| self.column(records.as_ref()?));
        // FIELD of `RECORDS.FIELD`, or empty for a plain value.
        let field = records.as_ref().map_or("", |records| &name[records.len() + ".".len()..]);
        column.is_some_and(|at| self.columns[at].cells.has_local_times(field))
    }

    /// Calls `take` with one part of a view's key, normalized like the keys of events. Returns `None` if the part is
    /// null.
    pub(crate) fn with_key<T>(
        &self,
        plan: &Plan,
        view: &ViewPlan,
        part: usize,
        column: usize,
        row: usize,
        take: impl FnOnce(&str) -> T,
    ) -> anyhow::Result<Option<T>> {
        let SpineColumn { name, cells } = &self.columns[column];
        let key = cells.key(row).with_context(|| format!("{}, column `{name}`", self.location(row)))?;
        // The source's `reading` setting determines how a number is spelled in a key.
        let reading = plan.source_of(view).reading;
        Ok(key.and_then(|(text, is_number)| {
            let text = if is_number { reading.number_key(&text) } else { text.as_ref().into() };
            plan.key_encoder().read_key(view, part, &text).map(|text| take(&text))
        }))
    }
}

/// Parses a token such as `{"payments": {"0": 17}}`: the next offset of each partition of each source.
fn parse_token(plan: &Plan, token: &Json) -> anyhow::Result<OffsetVector> {
    const FORM: &str = r#"write it as {"SOURCE": {"PARTITION": NEXT_OFFSET}}"#;
    let mut vector = OffsetVector::default();
    let parsed: Json;
    let token = match token {
        Json::String(text) => {
            parsed = serde_json::from_str(text).context(FORM)?;
            &parsed
        }
        other => other,
    };

    for (source, partitions) in token.as_object().context(FORM)? {
        let id = plan.sources.id_of(source);
        let id = id.with_context(|| match source.parse::<u32>() {
            Ok(_) => "this is the token for `at_least`, which merges the offsets of all views; log the rows of the reply's spine() instead".to_owned(),
            Err(_) => format!("there is no source `{source}`; available: {}", plan.sources.names()),
        })?;
        for (number, next) in partitions.as_object().context(FORM)? {
            let partition = number.parse().ok().and_then(|number| PartitionId::of(id, number));
            vector.0.insert(partition.context(FORM)?, next.as_u64().context(FORM)?);
        }
    }
    Ok(vector)
}

/// An offset vector as [`parse_token`] reads it.
#[must_use]
pub fn token_json(plan: &Plan, vector: &OffsetVector) -> Json {
    let mut token = serde_json::Map::new();
    for (partition, next) in &vector.0 {
        let Some(source) = plan.source(partition.source()) else { continue };
        let partitions = token.entry(source.name.clone()).or_insert_with(|| Json::Object(serde_json::Map::new()));
        if let Some(partitions) = partitions.as_object_mut() {
            partitions.insert(partition.number().to_string(), Json::from(*next));
        }
    }
    Json::Object(token)
}
