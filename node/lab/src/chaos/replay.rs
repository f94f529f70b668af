//! Compares the replies of a chaos run with a fault-free replay of the same records.
//!
//! Each reply states its evaluation time and the offsets that it includes (its token). These become one row of a spine,
//! the input of `training-set`, whose code then computes the expected values. The comparison does blocking I/O.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use featuregrid_actors::training::{EventOrder, TrainingMode};
use featuregrid_archive::HistoryReader;
use featuregrid_base::convert::encode;
use featuregrid_files::input::TableNotation;
use featuregrid_files::schemas::RegistryClient;
use featuregrid_object_store::settings::StoreSettings;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{FeatureColumn, GetFeaturesResponse};
use featuregrid_server::machine::{cores, memory_budget};
use featuregrid_simulations::timeline::{EVENTS_SHOWN, MarkedViolation};
use featuregrid_training::events::EventInput;
use featuregrid_training::spine::{Spine, token_json};
use featuregrid_training::{StoredPast, TrainingOptions};
use serde_json::{Map, Value as Json, json};

use super::sample::{ChaosSample, PlacedRecord, write_log};

/// The value of each join key.
pub(super) type EntityKeys = BTreeMap<String, String>;

#[derive(Clone)]
pub(super) struct ViewEntity {
    /// The view's read index, which is its number in replies and training sets.
    pub(super) view: usize,
    pub(super) keys: EntityKeys,
}

/// The part of a reply that concerns one entity.
pub(super) struct ServedRow {
    entity: ViewEntity,
    as_of: Timestamp,
    /// For the view and each of its joins, the read index and the offsets of its source.
    tokens: Vec<(usize, OffsetVector)>,
    /// One line for each result, formatted by [`describe`].
    values: String,
    /// The time of the read, in milliseconds since the run began.
    at_ms: u64,
}

fn describe(value: &dyn std::fmt::Display, status: &str, flags: impl Iterator<Item = &'static str>) -> String {
    flags.fold(format!("{value} {status}"), |text, flag| format!("{text} {flag}"))
}

/// Whether looked-up fields of a derived source determine which entity of the view an event belongs to.
pub(super) fn is_placed_by_lookups(view: &ViewPlan) -> bool {
    view.ladders.iter().any(|ladder| view.doubt_counters(ladder).is_some())
}

fn source_of_read(plan: &Plan, read: usize) -> Option<SourceId> {
    let join = plan.joined_views.iter().flat_map(|view| &view.joins).find(|join| join.read == read);
    Some(plan.views.get(join.map_or(read, |join| join.view))?.source)
}

impl ServedRow {
    /// `at` is the index of the entity in the reply, and `elapsed` the time of the read in the run.
    pub(super) fn new(
        plan: &Plan,
        entity: ViewEntity,
        as_of: Timestamp,
        reply: &GetFeaturesResponse,
        at: usize,
        elapsed: Duration,
    ) -> Self {
        let tokens = reply.views.iter().filter_map(|column| {
            let read = plan.reads().read_index(&column.view)?;
            let mut token = encode::offsets(reply.tokens.get(*column.tokens.get(at)? as usize).cloned());
            token.0.retain(|partition, next| *next > 0 && Some(partition.source()) == source_of_read(plan, read));
            Some((read, token))
        });

        let mut values = String::new();
        for column in &reply.features {
            let flags = FeatureColumn::flag_names(column.flags_of(at));
            let _ = writeln!(values, "{}", describe(&column.value(at), column.status(at).as_str_name(), flags));
        }
        Self { entity, as_of, tokens: tokens.collect(), values, at_ms: elapsed.as_millis() as u64 }
    }

    /// The maximum offsets over the view and all its joins.
    pub(super) fn token(&self) -> OffsetVector {
        let mut all = OffsetVector::default();
        for (_, token) in &self.tokens {
            all.raise(token);
        }
        all
    }

    fn spine_row(&self, plan: &Plan, known: TrainingMode) -> Json {
        let as_of = self.as_of.to_string();
        let position = |(read, token): &(usize, OffsetVector)| {
            (plan.reads().read_name(*read), json!({ "as_of": as_of, "offsets": token_json(plan, token) }))
        };

        let mut row: Map<String, Json> =
            self.entity.keys.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
        if known == TrainingMode::AsKnown {
            row.insert("tokens".to_owned(), self.tokens.iter().map(position).collect());
        }
        row.insert("as_of".to_owned(), as_of.into());
        row.into()
    }
}

#[derive(Default)]
pub(super) struct ReplayOutcome {
    pub(super) compared: u64,
    /// The number of compared values that are not null.
    pub(super) present: u64,
    pub(super) differing: u64,
    /// The earliest difference.
    pub(super) violation: Option<MarkedViolation>,
}

pub(super) struct ChaosReplay<'a> {
    pub(super) plan: &'a Arc<Plan>,
    pub(super) sample: &'a ChaosSample,
    pub(super) store: &'a StoreSettings,
    pub(super) registry: Option<RegistryClient>,
    /// The folder for the replay's temporary files.
    pub(super) folder: &'a Path,
}

impl ChaosReplay<'_> {
    /// Compares served rows with a replay. The input of the replay depends on the source:
    ///
    /// - Plain event sources are replayed from the sample.
    /// - A table's offsets refer to its log in the store, so `replies` are compared with that log. `table_rows`,
    ///   which were read after the last record, are compared with the sample.
    /// - Derived sources are replayed from the event history, because lookups depend on the order of arrival.
    /// - Sources with a row key are also replayed from the history. The history contains the versions that the loader
    ///   has replaced, so only `table_rows` show whether the loader replaced the right ones.
    pub(super) fn compare(&self, replies: &[ServedRow], table_rows: &[ServedRow]) -> anyhow::Result<ReplayOutcome> {
        let plan = self.plan;
        let reader = HistoryReader::open(self.store)?;

        let mut sampled = Vec::new();
        let mut logged = Vec::new();
        for (id, source) in plan.sources.with_ids().filter(|(_, source)| !source.is_derived()) {
            let input = |path: &Path| EventInput::File(format!("{}={}", source.name, path.display()));
            let path = self.folder.join(format!("{}.parquet", source.name));
            write_log(&self.sample.of_source(id), &path)?;
            if !source.has_table_log() {
                logged.push(input(&path));
                continue;
            }

            sampled.push(input(&path));
            let folder = path.with_extension("log");
            std::fs::create_dir_all(&folder)?;
            for file in reader.files(&source.name)? {
                let fetched = reader.fetch(&file)?;
                if fetched.footer.events > 0 {
                    std::fs::write(folder.join(format!("{:020}.parquet", file.name.from)), fetched.content)?;
                }
            }
            logged.push(input(&folder));
        }

        let history = [EventInput::History(reader)];
        let served_plan = Arc::new(StoredPast::read(plan, &history)?.apply(plan, &history)?);
        let needs_history = |view: &ViewPlan| plan.source_of(view).has_enriched_records();
        let (of_history, others): (Vec<_>, Vec<_>) =
            replies.iter().partition(|row| plan.reads().stored_views(row.entity.view).any(needs_history));

        let mut outcome = ReplayOutcome::default();
        self.compare_rows(&served_plan, &of_history, &history, TrainingMode::AsKnown, &mut outcome)?;
        self.compare_rows(&served_plan, &others, &logged, TrainingMode::AsKnown, &mut outcome)?;
        self.compare_rows(plan, &Vec::from_iter(table_rows), &sampled, TrainingMode::AsHappened, &mut outcome)?;
        Ok(outcome)
    }

    fn compare_rows(
        &self,
        plan: &Arc<Plan>,
        rows: &[&ServedRow],
        events: &[EventInput],
        known: TrainingMode,
        outcome: &mut ReplayOutcome,
    ) -> anyhow::Result<()> {
        if rows.is_empty() {
            return Ok(());
        }

        let path = self.folder.join("spine.jsonl");
        std::fs::write(
            &path,
            rows.iter().map(|row| row.spine_row(plan, known).to_string() + "\n").collect::<String>(),
        )?;
        let options = TrainingOptions {
            known,
            order: Some(EventOrder::Arrival),
            memory: memory_budget(None),
            threads: cores(),
            registry: self.registry.clone(),
            notation: TableNotation::default(),
        };
        let spine = Spine::read(&path, plan, options.memory, &options.notation)?;
        let set = featuregrid_training::evaluate(plan, spine, events, options).context("the replay failed")?;

        for (at, row) in rows.iter().enumerate() {
            let view = plan.reads().readable(row.entity.view);
            let mut lines = row.values.lines();
            let may_be_in_doubt = plan.reads().stored_views(row.entity.view).any(is_placed_by_lookups);
            for (result, column) in view.results().zip(set.answers.of_view(row.entity.view)) {
                let mark = column.mark(at);
                let served = lines.next().unwrap_or_default();
                // The replay also sets `inexact_input` for an approximate lookup that came after the reply. So in a
                // view that is placed by lookups, the reply may lack this flag.
                let flags =
                    mark.flags().filter(|flag| !may_be_in_doubt || *flag != "inexact_input" || served.contains(flag));
                let expected = describe(&column.value(at), mark.status().map_or("", |status| status.name()), flags);

                outcome.compared += 1;
                outcome.present += u64::from(mark.is_value());
                outcome.differing += u64::from(served != expected);
                if served != expected && outcome.violation.as_ref().is_none_or(|first| row.at_ms < first.at_ms) {
                    let keys: Vec<String> =
                        row.entity.keys.iter().map(|(name, value)| format!("{name}={value}")).collect();
                    let offsets = token_json(plan, &row.token());
                    outcome.violation = Some(MarkedViolation {
                        at_ms: row.at_ms,
                        description: format!(
                            "{}:{result} of {} as of {}, at the offsets {offsets}",
                            view.name(),
                            keys.join(" "),
                            row.as_of
                        ),
                        expected: Some(expected),
                        served: Some(served.to_owned()),
                        events: self.events_before(row),
                    });
                }
            }
        }
        Ok(())
    }

    /// Describes the entity's last records that the reply includes, as context for a violation. Table records are
    /// listed regardless of their offsets.
    fn events_before(&self, row: &ServedRow) -> Vec<String> {
        let token = OffsetVector(
            row.token()
                .0
                .into_iter()
                .map(|(partition, next)| (self.plan.sources.root_partition(partition), next))
                .collect(),
        );
        let is_of_entity = |(view, key): &(usize, Vec<u8>)| {
            let names = self.plan.reads().readable(*view).join_keys().into_iter();
            row.tokens.iter().any(|(read, _)| read == view)
                && names.zip(key::parts(key)).all(|(name, part)| row.entity.keys.get(name) == Some(&part))
        };
        let is_included = |placed: &PlacedRecord| {
            placed.offset < token.get(placed.partition) || self.plan.sources.has_table_log(placed.record.source)
        };
        let records =
            self.sample.records.iter().filter(|placed| is_included(placed) && placed.rows.iter().any(is_of_entity));

        let line = |placed: &PlacedRecord| {
            let source = &self.plan.sources[placed.record.source].name;
            let payload = String::from_utf8_lossy(placed.record.payload.as_deref().unwrap_or(b"null"));
            format!("{source} partition {} offset {}: {payload:.300}", placed.partition.number(), placed.offset)
        };
        let mut lines: Vec<String> = records.rev().take(EVENTS_SHOWN).map(line).collect();
        lines.reverse();
        lines
    }
}
