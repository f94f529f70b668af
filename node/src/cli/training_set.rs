//! `featuregrid training-set`: adds point-in-time features to the rows of a spine.

mod history_checks;
mod parent;
mod summary;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::ValueEnum;
use featuregrid_actors::training::TrainingMode;
use featuregrid_base::say;
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_server::files;
use featuregrid_server::history::HistoryReader;
use featuregrid_server::training::compare::{TrainingComparison, compare};
use featuregrid_server::training::events::EventInput;
use featuregrid_server::training::events::replaced_tables;
use featuregrid_server::training::spine::AddedColumns;
use featuregrid_server::training::spine::Spine;
use featuregrid_server::training::table_loads::TableLoads;
use featuregrid_server::training::versions::with_stored_past;
use featuregrid_server::training::{TrainingSet, build_with_progress, table};
use serde_json::json;

use self::history_checks::{HistoryCheckArguments, HistoryFindings};
use self::parent::{ParentProcessArguments, error_report};
use super::ReportFormat;
use super::event_files::EventFileArguments;
use super::output::print_warnings;

/// `featuregrid training-set`
#[derive(Debug, clap::Args)]
pub(super) struct TrainingSetArguments {
    /// Definitions file (YAML).
    definitions: PathBuf,
    /// Event files (JSON, CSV or Parquet) or folders, or the object store of a cluster with its event history.
    ///
    /// With several sources write SOURCE=FILE. An object store is s3://BUCKET/PREFIX or file:///FOLDER and has the
    /// events of all sources; TABLE=FILE then takes the place of the history of that table.
    #[arg(long, required = true, num_args = 1..)]
    events: Vec<String>,
    /// Spine: a file or folder with the entities and times to compute features for.
    ///
    /// Columns are the join keys, `as_of`, optionally `tokens`, `token` or `known_at`, request values, and any others,
    /// which are copied.
    #[arg(long)]
    spine: PathBuf,
    /// File to write: the rows of the spine with their features.
    ///
    /// Its ending selects the format: .parquet, .csv, .tsv or .jsonl. Note that `-o json` writes JSON lines to a file
    /// called `json`; for a result in JSON on stdout use `--report json`.
    #[arg(short, long)]
    output: PathBuf,
    /// Feature views to compute, with commas [default: all whose join keys the spine has].
    #[arg(long, value_delimiter = ',')]
    views: Vec<String>,
    /// Leave out the statuses and the flags, so that only values follow the columns of the spine.
    #[arg(long)]
    no_status: bool,
    /// Events that count.
    #[arg(long, value_enum, default_value = "as-known")]
    known: KnownArgument,
    #[command(flatten)]
    files: EventFileArguments,
    /// Compare every value, status and flag with served ones (JSON lines in the order of the spine).
    #[arg(long)]
    compare: Option<PathBuf>,
    /// Output format of the summary on stdout.
    #[arg(long, value_enum, default_value = "text")]
    report: ReportFormat,
    #[command(flatten)]
    history: HistoryCheckArguments,
    #[command(flatten)]
    parent: ParentProcessArguments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum KnownArgument {
    /// Events that were visible at the time of the read: the features that were served, or would have been.
    AsKnown,
    /// All events before `as_of`, late ones included.
    AsHappened,
}

pub(super) fn run(arguments: &TrainingSetArguments) -> anyhow::Result<ExitCode> {
    write_training_set(arguments).inspect_err(|error| {
        if arguments.report == ReportFormat::Json {
            say!("{}", error_report(error));
        }
    })
}

fn write_training_set(arguments: &TrainingSetArguments) -> anyhow::Result<ExitCode> {
    let progress = arguments.parent.start()?;
    let plan = Arc::new(files::plan(&arguments.definitions)?);
    let known = match arguments.known {
        KnownArgument::AsKnown => TrainingMode::AsKnown,
        KnownArgument::AsHappened => TrainingMode::AsHappened,
    };
    let options = arguments.files.options(&plan, known)?;
    let mut spine =
        Spine::read(&arguments.spine, &plan, options.memory, &options.notation)?.with_views(&plan, &arguments.views)?;
    spine.added = AddedColumns { has_full_names: arguments.files.full_names, has_only_values: arguments.no_status };
    table::check(&plan, &spine, &arguments.output)?;
    let events = arguments.events.iter().map(|given| events(given)).collect::<anyhow::Result<Vec<_>>>()?;
    let inputs = [&arguments.definitions, &arguments.spine].into_iter().chain(&arguments.compare).map(PathBuf::as_path);
    table::check_is_no_input(&arguments.output, inputs.chain(events.iter().filter_map(|events| events.path(&plan))))?;
    let findings = arguments.history.check(&plan, &spine, &events, known)?;
    let mut plan = plan;
    for input in &events {
        if let EventInput::History(reader) = input {
            let loads = TableLoads::read(&plan, reader, &replaced_tables(&plan, &events))?;
            arguments.history.check_tables(&plan, &spine, &loads)?;
            let mut with_past = with_stored_past(&plan, reader)?;
            loads.add_to(&mut with_past);
            plan = Arc::new(with_past);
        }
    }
    let set = build_with_progress(&plan, spine, &events, options, &progress)?;
    print_warnings(&set.warnings);
    table::write(&set, &arguments.output)?;
    let found = arguments.compare.as_deref().map(|path| compare(&set, path)).transpose()?;
    print(arguments.report, &set, found.as_ref(), findings.as_ref());
    let holds = found.is_none_or(|found| found.differing == 0);
    Ok(if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn events(given: &str) -> anyhow::Result<EventInput> {
    if given.starts_with("s3://") || given.starts_with("file://") {
        return HistoryReader::open(&super::store::settings_from_url(given, "--events")?).map(EventInput::History);
    }
    Ok(EventInput::File(given.to_owned()))
}

fn print(
    report: ReportFormat,
    set: &TrainingSet,
    found: Option<&TrainingComparison>,
    findings: Option<&HistoryFindings>,
) {
    let TrainingSet { answers, counters, applied, duplicate, parts, .. } = set;
    let PartitionCounters { records, late, dead_lettered, tombstones, unmatched, routed, .. } = counters;
    for line in found.iter().flat_map(|found| &found.shown) {
        eprintln!("{line}");
    }
    if report == ReportFormat::Text {
        say!("{} rows with {} results", answers.rows(), answers.columns.len());
        say!(
            "records {records} = late {late} + dead_lettered {dead_lettered} + tombstones {tombstones} + unmatched \
             {unmatched} + routed {routed}"
        );
        say!("events of the requested keys: {applied} rows, {duplicate} duplicates");
        summary::show(&set.summary, answers.rows());
        if *parts > 1 {
            say!("the events were read {parts} times, because they do not fit into memory; increase --memory");
        }
        if let Some(found) = found {
            say!("{} values compared, {} differ", found.compared, found.differing);
        }
        return;
    }
    let mut result = json!({
        "rows": answers.rows(), "results": answers.columns.len(), "records": records, "late": late,
        "dead_lettered": dead_lettered, "tombstones": tombstones, "unmatched": unmatched, "routed": routed,
        "applied": applied, "duplicate": duplicate, "parts": parts, "warnings": set.warnings,
    });
    summary::add_to(&mut result, &set.summary);
    if let Some(found) = found {
        result["compared"] = found.compared.into();
        result["differing"] = found.differing.into();
    }
    if let Some(findings) = findings {
        findings.add_to(&mut result);
    }
    say!("{result}");
}
