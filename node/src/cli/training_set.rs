//! `featuregrid training-set`: adds point-in-time features to a spine, which is a table of entity keys and times.

mod parent;
mod steps;
mod summary;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::ValueEnum;
use featuregrid_actors::training::TrainingMode;
use featuregrid_archive::HistoryReader;
use featuregrid_base::{remark, say};
use featuregrid_files::definition_file::{DefinitionInput, files_below};
use featuregrid_object_store::settings::BucketName;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_training::checks::{HistoryChecks, HistoryFindings, IncompletePolicy};
use featuregrid_training::compare::{TrainingComparison, compare};
use featuregrid_training::events::EventInput;
use featuregrid_training::labels::LabelJob;
use featuregrid_training::progress::TrainingProgress;
use featuregrid_training::report::TrainingReport;
use featuregrid_training::served_imports::PASSES_MAX;
use featuregrid_training::spine::{AddedColumns, Spine};
use featuregrid_training::steps::{StepOutcome, StepTask};
use featuregrid_training::{EarlierPlan, StoredPast, TrainingOptions, build_with_progress, output};
use serde_json::json;

use self::parent::{ParentProcessArguments, error_report};
use self::steps::StepArguments;
use super::bucket_files::{BucketFiles, has_plain_files};
use super::event_files::EventFileArguments;
use super::output::print_warnings;
use super::selection::SelectionArguments;
use super::spine_flags::SpineArguments;
use super::variables::VariableArguments;
use super::{ReportFormat, duration};

/// `featuregrid training-set`
#[derive(Debug, clap::Args)]
pub(super) struct TrainingSetArguments {
    /// Definitions: YAML files, or folders of them.
    #[arg(required = true)]
    definitions: Vec<PathBuf>,
    /// Event files (JSON, CSV or Parquet) or folders. To use a cluster's event history instead, specify the cluster's
    /// object store.
    ///
    /// With several sources write SOURCE=FILE. Files are local or in a bucket (s3://, gs://, az://). An object store is
    /// s3://BUCKET/PREFIX or file:///FOLDER and has the events of all sources; TABLE=FILE then replaces that table's
    /// history.
    #[arg(long, required = true, num_args = 1..)]
    events: Vec<String>,
    #[command(flatten)]
    rows: SpineArguments,
    /// File to write, local or in a bucket (s3://, gs://, az://). The file contains the spine rows with their features.
    ///
    /// The file extension selects the format: .parquet, .csv, .tsv, .jsonl, or .arrows for an Arrow stream. Note that
    /// `-o json` writes JSON lines to a file called `json`; for a result in JSON on stdout use `--report json`.
    #[arg(short, long)]
    output: PathBuf,
    /// Feature views to compute, comma-separated [default: all views whose join keys are in the spine].
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["service", "features"])]
    views: Vec<String>,
    #[command(flatten)]
    selection: SelectionArguments,
    #[command(flatten)]
    variables: VariableArguments,
    /// Omit the statuses and flags, so that the output contains only the spine columns and the feature values.
    #[arg(long)]
    no_status: bool,
    /// Parquet format for the lists returned by operators such as `last_n` and `top_k` (all other lists, including
    /// sequences, are always native Parquet lists).
    #[arg(long, value_enum, default_value = "json")]
    lists: ListForm,
    /// In CSV, put an apostrophe before any text value that a spreadsheet would run as a formula, such as =1+1.
    #[arg(long)]
    escape_formulas: bool,
    /// Whether a row's features include only the events that had arrived by the row's time, or all events that had
    /// happened by then [default: `as-known`. With --spine-from, the default is `as-happened` if no event has an
    /// arrival time].
    #[arg(long, value_enum)]
    known: Option<KnownArgument>,
    #[command(flatten)]
    files: EventFileArguments,
    /// Compare every value, status and flag with the results that a cluster served. The file must contain those results
    /// as JSON lines, in the same order as the spine.
    #[arg(long, conflicts_with = "labels")]
    compare: Option<PathBuf>,
    /// Output format of the summary on stdout.
    #[arg(long, value_enum, default_value = "text")]
    report: ReportFormat,
    /// What to do with spine rows that the event history does not cover yet (this check does not apply to event files).
    #[arg(long, value_enum, default_value = "auto")]
    incomplete: IncompletePolicy,
    /// Continue even if event history files are missing. Windows that overlap the missing files are flagged
    /// partial_coverage.
    #[arg(long)]
    allow_gap: bool,
    /// How long to wait until the event history covers all rows, for example 10m.
    #[arg(long, value_parser = duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    step: StepArguments,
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
    let result = write_training_set(arguments);
    if let Err(error) = &result
        && arguments.report == ReportFormat::Json
    {
        say!("{}", error_report(error));
    }
    result
}

fn write_training_set(arguments: &TrainingSetArguments) -> anyhow::Result<ExitCode> {
    let progress = arguments.parent.start()?;
    let definitions = arguments.variables.input(arguments.definitions.clone());
    let definition_set = definitions.read()?;
    let plan = Arc::new(definition_set.plan()?);
    let mut options = arguments.files.options(&plan, arguments.mode().unwrap_or(TrainingMode::AsKnown))?;
    let labels = &arguments.rows.labels(&definition_set, &plan, &options)?;
    if arguments.step.step.is_some() {
        return run_step(arguments, plan, options);
    }

    // All work is done on local files. `bucket_files` downloads the inputs that lie in a bucket to temporary paths. An
    // output for a bucket is also written to such a path, and uploaded at the end.
    let (set, findings) = BucketFiles::with(|bucket_files| {
        let upload = bucket_files.prepare_upload(&arguments.output, "--output")?;
        let output = upload.as_ref().map_or(&*arguments.output, |upload| &upload.path);
        let spine = arguments.rows.spine.as_ref().map(|path| bucket_files.download(path, "--spine")).transpose()?;
        let from_file = spine.as_ref().map(|path| arguments.read_spine(&plan, &options, path, output)).transpose()?;
        let events = arguments.events(Some(bucket_files))?;
        check_output_is_no_input(arguments, &definitions, &plan, &events, spine.as_deref(), output)?;

        let mut rows = match from_file {
            Some(rows) => rows,
            None => arguments.read_event_spine(&plan, &events, &mut options, &progress, output)?,
        };
        let until = arguments.rows.labels_until(&options)?;
        let checks = arguments.checks();
        let labels = LabelJob { labels, until, events: &events, checks, options: &options, progress: &progress };
        labels.check(&plan, &rows)?;

        // Check that the event history covers the spine. `judge` fails or warns, according to --incomplete.
        let mut findings = arguments.checks().find(&plan, &rows, &events, options.known)?;
        print_warnings(&arguments.checks().judge(&findings, &events)?);

        // Add the cluster's imports and erasures to the plan. A spine row with a token reproduces an earlier online
        // read, so the row must not see events that were imported after that read.
        let past = StoredPast::read(&plan, &events)?;
        past.limit_tokens(&mut rows, &findings.passes);
        let full_plan = Arc::new(past.apply(&plan, &events)?);

        // Rows that were served under earlier definitions or imports are computed in additional passes.
        let earlier_plans = findings
            .passes
            .drain(..)
            .map(|pass| EarlierPlan::of(pass, &full_plan, &events))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut set = build_with_progress(&full_plan, &earlier_plans, rows, &events, options.clone(), &progress)?;
        labels.add_to(&mut set)?;

        let output_warnings = output::write(&set, output)?;
        set.report.warnings.extend(output_warnings);
        // Warnings should name the user's URLs, and not the temporary paths.
        bucket_files.restore_urls(&mut set.report.warnings);
        if let Some(upload) = upload {
            upload.run()?;
        }
        Ok((set, findings))
    })?;

    let comparison = arguments.compare.as_deref().map(|path| compare(&set, path)).transpose()?;
    print(arguments.report, &set.report, comparison.as_ref(), &findings);
    // Freeing the values one by one would only delay the end of the process.
    std::mem::forget(set);
    let is_equal = comparison.is_none_or(|comparison| comparison.differing == 0);
    Ok(if is_equal { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn check_output_is_no_input(
    arguments: &TrainingSetArguments,
    definitions: &DefinitionInput,
    plan: &Plan,
    events: &[EventInput],
    spine: Option<&Path>,
    output: &Path,
) -> anyhow::Result<()> {
    let definition_paths = definition_files(definitions)?;
    let inputs = definition_paths.iter().chain(&arguments.compare).map(PathBuf::as_path);
    let event_paths = events.iter().filter_map(|input| input.path(plan));
    output::check_is_no_input(output, inputs.chain(spine).chain(event_paths))?;
    Ok(())
}

/// All files of the definitions, including variable files and test cases. No output may overwrite one of them.
pub(super) fn definition_files(input: &DefinitionInput) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = input.variable_files.clone();
    for path in &input.paths {
        files.extend(files_below(path)?);
    }
    Ok(files)
}

/// Runs one task of a training set that is distributed with Spark.
fn run_step(arguments: &TrainingSetArguments, plan: Arc<Plan>, options: TrainingOptions) -> anyhow::Result<ExitCode> {
    let StepArguments {
        step: Some(step),
        inbox: Some(inbox),
        outbox: Some(outbox),
        task,
        round,
        buckets,
        group_records,
    } = &arguments.step
    else {
        unreachable!("clap requires these flags together")
    };

    let spine = arguments.rows.spine.as_ref().filter(|_| arguments.rows.labels.is_empty());
    let spine = spine.context("--spine-from and --label do not work with Spark; compute them on one machine")?;
    let task = StepTask {
        plan,
        events: &arguments.events(None)?,
        options: options.clone(),
        checks: arguments.checks(),
        spine: &|plan| arguments.read_spine(plan, &options, spine, &arguments.output),
        output: &arguments.output,
        number: *task,
        round: *round,
        buckets: *buckets,
        group_records: *group_records,
    };

    match task.run(*step, inbox, outbox)? {
        StepOutcome::Sent => say!("{}", json!({"done": true})),
        StepOutcome::Rounds(rounds) => say!("{}", json!({"rounds": rounds})),
        StepOutcome::Warnings(warnings) => {
            print_warnings(&warnings);
            say!("{}", json!({"warnings": warnings}));
        }
        StepOutcome::Report(report) => print(arguments.report, &report.0, None, &report.1),
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum ListForm {
    Json,
    Native,
}

impl TrainingSetArguments {
    fn read_spine(&self, plan: &Plan, options: &TrainingOptions, path: &Path, output: &Path) -> anyhow::Result<Spine> {
        let spine = Spine::read(path, plan, options.memory, &options.notation)?;
        self.prepare_output(plan, spine.select(plan, self.selection.or_views(&self.views))?, output)
    }

    /// Also sets the mode, whose default depends on the events.
    fn read_event_spine(
        &self,
        plan: &Plan,
        events: &[EventInput],
        options: &mut TrainingOptions,
        progress: &TrainingProgress,
        output: &Path,
    ) -> anyhow::Result<Spine> {
        let rows = self.rows.of_events(self.selection.or_views(&self.views), self.mode(), self.checks(), options)?;
        let full_plan = Arc::new(StoredPast::read(plan, events)?.apply(plan, events)?);
        let (spine, mode) = rows.context("add --spine or --spine-from")?.read(&full_plan, events, options, progress)?;
        options.known = mode;
        self.prepare_output(plan, spine, output)
    }

    fn mode(&self) -> Option<TrainingMode> {
        self.known.map(|known| match known {
            KnownArgument::AsKnown => TrainingMode::AsKnown,
            KnownArgument::AsHappened => TrainingMode::AsHappened,
        })
    }

    fn prepare_output(&self, plan: &Plan, mut spine: Spine, output: &Path) -> anyhow::Result<Spine> {
        spine.added = AddedColumns {
            has_full_names: self.files.full_names,
            has_only_values: self.no_status,
            has_native_lists: self.lists == ListForm::Native,
            escapes_formulas: self.escape_formulas,
        };
        output::check(plan, &spine, output).map(|()| spine)
    }

    /// Resolves `--events`. A Spark step passes no `files`, because each of its tasks would download them.
    fn events(&self, files: Option<&BucketFiles>) -> anyhow::Result<Vec<EventInput>> {
        self.events.iter().map(|given| event_input(given, self.allow_gap, files)).collect()
    }

    fn checks(&self) -> HistoryChecks {
        let wait = self.wait.unwrap_or_default();
        // A Spark step makes no additional passes for rows that were served with earlier imports.
        let passes_max = if self.step.step.is_some() { 0 } else { PASSES_MAX };
        HistoryChecks { incomplete: self.incomplete, wait, passes_max, on_wait: self.parent.on_wait() }
    }
}

/// Resolves one `--events` argument to either event files or the event history in a cluster's object store.
fn event_input(given: &str, allow_gap: bool, files: Option<&BucketFiles>) -> anyhow::Result<EventInput> {
    let as_files = || match files {
        Some(downloads) => downloads.download_events(given),
        None => Ok(EventInput::File(given.to_owned())),
    };
    let Some(url) = store_url(given)? else { return as_files() };

    // A URL may also name ordinary event files. A Spark step, which has no `files`, does not check this.
    let names_event_files = || anyhow::Ok(files.is_some() && has_plain_files(given, "--events")?);
    let mut reader = match super::store::settings_from_url(&url, "--events") {
        Ok(settings) => HistoryReader::open(&settings)?,
        // A file's key can contain characters that are invalid in the URL of a store.
        Err(_) if names_event_files()? => return as_files(),
        Err(error) => return Err(error),
    };
    if names_event_files()? {
        return as_files();
    }

    reader.allow_gap = allow_gap;
    Ok(EventInput::History(reader))
}

/// The URL under which `given` may be an object store. `None` for an ordinary local file or folder.
fn store_url(given: &str) -> anyhow::Result<Option<String>> {
    if BucketName::split_url(given).is_some() || given.starts_with("file://") {
        return Ok(Some(given.to_owned()));
    }

    // These two subfolders identify a local folder as a cluster's object store.
    let has_folder = |name| Path::new(given).join(name).is_dir();
    if has_folder("control") && has_folder("lease") {
        return Ok(Some(format!("file://{}", std::path::absolute(given)?.display())));
    }
    Ok(None)
}

fn print(
    format: ReportFormat,
    report: &TrainingReport,
    comparison: Option<&TrainingComparison>,
    findings: &HistoryFindings,
) {
    let TrainingReport {
        counters, applied, duplicate, erased, spilled_bytes, warnings, summary, unknown_labels, ..
    } = report;
    print_warnings(warnings);
    let PartitionCounters { records, late, dead_lettered, tombstones, unmatched, routed, .. } = counters;
    for line in comparison.iter().flat_map(|comparison| &comparison.shown) {
        remark!("{line}");
    }

    if format == ReportFormat::Text {
        say!("{} rows with {} results", summary.rows, summary.results);
        say!(
            "records {records} = late {late} + dead_lettered {dead_lettered} + tombstones {tombstones} + unmatched \
             {unmatched} + routed {routed}"
        );
        say!("events of the requested keys: {applied} rows, {duplicate} duplicates");
        summary::show(summary);
        for (label, rows) in unknown_labels.iter().filter(|(_, rows)| *rows > 0) {
            say!("label {label}: {rows} rows are null, because their window is not complete");
        }
        if *spilled_bytes > 0 {
            say!(
                "{} MiB of events went to disk, because they do not fit into --memory",
                spilled_bytes.div_ceil(1 << 20)
            );
        }
        if let Some(comparison) = comparison {
            say!("{} values compared, {} differ", comparison.compared, comparison.differing);
        }
        return;
    }

    let mut result = json!({
        "rows": summary.rows, "results": summary.results, "records": records, "late": late,
        "dead_lettered": dead_lettered, "tombstones": tombstones, "unmatched": unmatched, "routed": routed,
        "applied": applied, "duplicate": duplicate, "spilled_bytes": spilled_bytes, "warnings": warnings,
        // Always 1. Older releases split the work into several parts when memory was short.
        "parts": 1,
    });
    result["erased"] = (*erased).into();
    summary::add_to(&mut result, summary);
    if !unknown_labels.is_empty() {
        result["labels"] =
            unknown_labels.iter().map(|(label, rows)| json!({"label": label, "incomplete": rows})).collect();
    }
    if let Some(comparison) = comparison {
        result["compared"] = comparison.compared.into();
        result["differing"] = comparison.differing.into();
    }
    if let Some(incomplete) = &findings.incomplete {
        result["incomplete_rows"] = incomplete.count().into();
        result["rows_of_other_definitions"] = findings.other_definitions.values().sum::<usize>().into();
        result["rows_of_other_imports"] = findings.other_imports.values().sum::<usize>().into();
    }
    say!("{result}");
}
