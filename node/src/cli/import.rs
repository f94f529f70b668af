//! `featuregrid import`: adds past events from files to a source of a running cluster.
//!
//! The command reads and sorts the files locally, has the cluster check the import in a dry run, uploads the sorted
//! files, and then waits for the backfill. The files replace the topic's events before `--until`.
//!
//! An import is "in force" if the cluster already serves it, as when the command is repeated. Rows whose keys were
//! removed with `featuregrid erase` are left out.

mod history;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use featuregrid_actors::backfill::LackingEvents;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::terminal::thousands;
use featuregrid_base::{clock, remark, say};
use featuregrid_files::import::{ImportCounts, ImportOptions, PreparedImport, find_source};
use featuregrid_files::input::{ArrivalTimes, TableNotation};
use featuregrid_protocol::codec;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::{ImportId, ImportIndex};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::{
    GetStatusRequest, GetStatusResponse, ImportRequest, ImportResponse, ImportedInterval, PutImportFileRequest,
};
use featuregrid_server::client;
use featuregrid_server::client::NodeChannel;
use featuregrid_server::machine::memory_budget;
use featuregrid_server::serve::BACKFILL_IS_RUNNING;
use serde_json::{Value, json};
use tonic::Code;

use self::history::HistoryCheck;
use super::backfill::{WaitArguments, changes_json, show_changes};
use super::bucket_files::BucketFiles;
use super::confirm::ConfirmArguments;
use super::event_files::FileFormatArguments;
use super::output::{OutputFormat, print_warnings};
use super::progress::ProgressLine;

/// A script may import directly after `featuregrid serve &`, before the node listens.
const STARTUP_WAIT: Duration = Duration::from_secs(20);
const BUSY_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const UNTIL_IS_MISSING: &str = "--until is missing: the files are used before that time, and the topic from then on; --dry-run prints the safe times";

/// `featuregrid import`
#[derive(Debug, clap::Args)]
pub(super) struct ImportArguments {
    /// Source that the events belong to.
    source: String,
    /// Event files (JSON, CSV or Parquet) or folders, local or in a bucket (s3://, gs://, az://), in any order.
    #[arg(required = true)]
    files: Vec<String>,
    /// Cutover time, for example 2026-12-26T00:00:00Z. Events before this time come from the files, and all others come
    /// from the topic. If the topic has always been empty, the cutover defaults to just after the newest event in the
    /// files.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Extend the earlier imports instead of replacing them. The new import covers the time between the previous
    /// import's --until and the new --until.
    #[arg(long, conflicts_with = "from")]
    append: bool,
    /// Replace only the events between this time and --until. Previously imported events outside that interval are
    /// kept.
    #[arg(long, value_name = "TIME", requires = "until")]
    from: Option<String>,
    /// Declare that the files go back to the source's very first event. Windows that start before that event are then
    /// considered complete.
    #[arg(long)]
    complete: bool,
    /// Column with the time at which each event arrived, for example applied_at [default: the event time].
    ///
    /// In training sets with --known as-known, an event is then included from its arrival time on. Reads are not
    /// affected.
    #[arg(long, value_name = "COLUMN")]
    arrival_column: Option<String>,
    /// Check the files, and print the times that are safe to use for --until.
    #[arg(long)]
    dry_run: bool,
    /// If a row cannot be decoded or has no usable timestamp, skip it instead of failing. Skipped rows are counted.
    #[arg(long)]
    skip_invalid: bool,
    /// Continue even if some events are missing between the end of the files and the point where the topic takes over.
    #[arg(long)]
    allow_gap: bool,
    #[command(flatten)]
    format: FileFormatArguments,
    /// Memory to use for sorting, for example 8GiB [default: half of the total memory].
    ///
    /// The rest is sorted in temporary files, which need about twice the size of the events as text.
    #[arg(long, value_parser = featuregrid_base::memory::parse_size)]
    memory: Option<usize>,
    #[command(flatten)]
    waiting: WaitArguments,
    #[command(flatten)]
    confirm: ConfirmArguments,
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Exit with code 4 if the import is refused.
    #[arg(long)]
    pub(super) detailed_exit_code: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

impl ImportArguments {
    /// A dry run without `--until` only looks for the safe times. The cluster checks the current time as a placeholder,
    /// so the effects, warnings and refusal in its reply are irrelevant.
    fn has_until(&self) -> bool {
        self.until.is_some() || !self.dry_run
    }

    /// Whether the import ends just after its newest event, which is only allowed while the topic is empty.
    fn ends_with_files(&self) -> bool {
        self.until.is_none() && !self.dry_run
    }

    /// Requires `--until` unless the topic is empty, because the files replace its events before that time.
    fn require_boundary(&self, status: &GetStatusResponse) -> Result<(), ClassifiedError> {
        let mut partitions = status.partitions.iter().filter(|partition| partition.source == self.source).peekable();
        let is_topic_empty = partitions.peek().is_some() && partitions.all(|partition| partition.log_end == 0);
        if self.ends_with_files() && (self.append || !is_topic_empty) {
            return Err(ClassifiedError::invalid(UNTIL_IS_MISSING));
        }
        Ok(())
    }
}

/// The exit code is 0 only if reads include the events, or if a dry run found no problem.
pub(super) async fn run(arguments: ImportArguments) -> anyhow::Result<ExitCode> {
    let ImportArguments { dry_run, output, .. } = &arguments;
    let files = prepare(&arguments).await?;
    print_warnings(&files.prepared.warnings);

    let check_request = dry_run_request(&arguments, &files)?;
    let PreparedFiles { prepared, declared, .. } = files;
    let mut client = client::admin(&arguments.address, Duration::ZERO).await?;
    let mut waiting = arguments.waiting;
    let checked = call_after_backfills(&mut client, &arguments, &check_request, &mut waiting.wait).await?;
    if waiting.wait != arguments.waiting.wait {
        require_same_times(&arguments, &declared).await?;
    }

    // `last_erasure` identifies the cluster's latest erasure, and is 0 if there was none.
    let request = ImportRequest { dry_run: *dry_run, last_erasure: checked.last_erasure, ..check_request };
    // After an erasure, even a dry run sends the files, so that the cluster can count the rows of erased keys.
    let erased_in_dry_run =
        if *dry_run && request.last_erasure > 0 { upload(&mut client, &request, &prepared, &[]).await? } else { 0 };
    print_warnings(about_erased(erased_in_dry_run).as_slice());

    let mut report = report(&prepared.counts, &checked);
    if *output == OutputFormat::Table {
        show_check(&arguments, &prepared.counts, &request, &checked, declared.allowed_lateness);
    } else {
        show_check_as_json(&arguments, &checked, erased_in_dry_run, &mut report);
    }

    let is_refused = arguments.has_until() && !checked.refusal.is_empty();
    ensure!(!is_refused, ClassifiedError::refused(checked.refusal));
    if *dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    if checked.change.as_ref().is_some_and(|change| change.needs_confirmation) {
        arguments.confirm.ask()?;
    }

    let erased = upload(&mut client, &request, &prepared, &checked.stored_files).await?;
    report["erased"] = erased.into();
    print_warnings(about_erased(erased).as_slice());

    let begun = call_after_backfills(&mut client, &arguments, &request, &mut waiting.wait).await?;
    if begun.is_in_force && *output == OutputFormat::Table {
        say!("this import is already in effect");
        return Ok(ExitCode::SUCCESS);
    }
    let mut change = begun.change.unwrap_or_default();
    change.warnings.extend(about_erased(erased));
    waiting.finish(&mut client, &arguments.address, change, *output, report).await
}

/// Calls `Import`, and repeats the call while another backfill is running. That time is taken from `wait`.
async fn call_after_backfills(
    client: &mut AdminClient<NodeChannel>,
    arguments: &ImportArguments,
    request: &ImportRequest,
    wait: &mut Option<Duration>,
) -> Result<ImportResponse, ClassifiedError> {
    let mut has_waited = false;
    loop {
        let began = Instant::now();
        if arguments.ends_with_files() {
            // Records may have arrived while the files were read, or during the wait.
            arguments.require_boundary(client.get_status(GetStatusRequest {}).await?.get_ref())?;
        }
        let status = match client.import(request.clone()).await {
            Ok(reply) => return Ok(reply.into_inner()),
            Err(status) => status,
        };
        // `Aborted` means that another change came first.
        let is_busy = status.code() == Code::Aborted || status.message().starts_with(BACKFILL_IS_RUNNING);
        let Some(left) = wait.as_mut().filter(|left| is_busy && !left.is_zero()) else { return Err(status.into()) };
        if !has_waited {
            remark!("waiting for another backfill; `featuregrid status` shows its progress");
            has_waited = true;
        }
        tokio::time::sleep(BUSY_RETRY_INTERVAL.min(*left)).await;
        *left = left.saturating_sub(began.elapsed());
    }
}

/// Fails if the backfill that the command has waited for has changed how the times of the files are read.
async fn require_same_times(arguments: &ImportArguments, before: &SourcePlan) -> anyhow::Result<()> {
    let (plan, level) = super::definitions::running(&arguments.address).await?;
    let now = &plan.sources[find_source(&plan, level, &arguments.source)?];
    let is_same =
        now.event_timestamp == before.event_timestamp && now.format == before.format && now.explode == before.explode;
    let refusal = format!("`{}` was redefined while the import waited, and nothing was imported; repeat it", now.name);
    ensure!(is_same, ClassifiedError::refused(refusal));
    Ok(())
}

/// The request with which the cluster checks the import before any file is uploaded.
fn dry_run_request(arguments: &ImportArguments, files: &PreparedFiles) -> anyhow::Result<ImportRequest> {
    let PreparedFiles { ref prepared, from, ref history_gaps, .. } = *files;
    let lacking = LackingEvents::within(from..prepared.index.until, history_gaps.iter().flatten().copied());
    Ok(ImportRequest {
        source: arguments.source.clone(),
        index: codec::encode(&prepared.index)?,
        newest_row_micros: prepared.counts.times.map_or(0, |(_, newest)| newest.0),
        allow_gap: arguments.allow_gap,
        dry_run: true,
        oldest_micros: prepared.counts.oldest.map(|time| time.0),
        oldest_row_micros: prepared.counts.times.map(|(oldest, _)| oldest.0),
        complete: arguments.complete,
        from_micros: (from > Timestamp::MIN).then_some(from.0),
        append: arguments.append,
        last_erasure: 0,
        stall_timeout_millis: arguments.waiting.stall_timeout_millis(),
        oldest_lacking_micros: lacking
            .map(|gap| gap.oldest)
            .filter(|oldest| *oldest > Timestamp::MIN)
            .map(|time| time.0),
        newest_lacking_micros: lacking.map(|gap| gap.newest.0),
        is_history: history_gaps.is_some(),
    })
}

struct PreparedFiles {
    prepared: PreparedImport,
    /// The start of the time interval that the files cover, or `Timestamp::MIN` if it is unbounded.
    from: Timestamp,
    /// What the files lack, if they are an event history.
    history_gaps: Option<Vec<LackingEvents>>,
    /// The source as it was defined when the files were read.
    declared: SourcePlan,
}

/// Validates the arguments against the cluster, then reads and sorts the files.
async fn prepare(arguments: &ImportArguments) -> anyhow::Result<PreparedFiles> {
    let until = end_of_interval(arguments).map_err(ClassifiedError::invalid)?;
    let mut client = client::admin(&arguments.address, STARTUP_WAIT).await?;
    let (plan, level) = super::definitions::running(&arguments.address).await?;
    let source = find_source(&plan, level, &arguments.source)?;
    let arrivals = match &arguments.arrival_column {
        Some(column) => {
            level
                .require(FormatLevel::IMPORT_ARRIVALS, "an import with --arrival-column")
                .map_err(ClassifiedError::from)?;
            print_warnings(&about_lookups(&plan, source));
            ArrivalTimes::Column(column.clone())
        }
        None => ArrivalTimes::Ignored,
    };
    let declared = plan.sources[source].clone();

    // Take earlier imports from the status, because the plan lacks them if the caller has limited rights.
    let status = client.get_status(GetStatusRequest {}).await.map_err(ClassifiedError::from)?.into_inner();
    arguments.require_boundary(&status)?;
    let partitions = status.partitions.iter().filter(|partition| partition.source == arguments.source).count() as u32;
    let mut earlier = status.imports;
    earlier.retain(|interval| interval.source == arguments.source);
    let from = start_of_interval(arguments, level, &earlier, until).map_err(ClassifiedError::refused)?;

    let options = ImportOptions {
        from,
        until,
        ends_with_files: arguments.ends_with_files(),
        is_until_stated: arguments.until.is_some(),
        skip_invalid: arguments.skip_invalid,
        memory: memory_budget(arguments.memory),
        registry: arguments.format.registry(&plan)?,
        notation: TableNotation { arrivals, ..arguments.format.notation() },
    };
    let read = |downloads: &BucketFiles| {
        let history = HistoryCheck::open(&arguments.files)?;
        let paths = arguments.files.iter().map(|file| downloads.download(file, "FILES"));
        let paths = paths.collect::<Result<Vec<_>, _>>()?;
        let history_gaps = history.gaps(&paths, &plan, source, partitions)?;
        let mut line = ProgressLine::default();
        let progress = |rows| line.show(|| format!("{} rows are read", thousands(rows)));
        let mut prepared = PreparedImport::read(&Arc::new(plan), source, paths, &options, progress)?;
        downloads.restore_urls(&mut prepared.warnings);
        Ok(PreparedFiles { prepared, from, history_gaps, declared })
    };
    tokio::task::block_in_place(|| BucketFiles::with(read))
}

/// A warning for each derived source that looks up a view of `source`, because lookups ignore the arrivals.
fn about_lookups(plan: &Plan, source: SourceId) -> Vec<String> {
    let derivations = plan.derivations();
    let mut warnings = Vec::new();
    for derived in derivations.derived_sources() {
        if let Some(view) = derivations.looked_up(derived).find(|view| plan.sources.root_source(view.source) == source)
        {
            warnings.push(format!(
                "`{}` looks up `{}`, and lookups ignore --arrival-column, so they may include events that had not arrived yet",
                plan.sources[derived].name, view.name
            ));
        }
    }
    warnings
}

fn end_of_interval(arguments: &ImportArguments) -> anyhow::Result<Timestamp> {
    let now = clock::wall();
    let until = arguments.until.as_deref().map_or(Ok(now), Timestamp::parse).context("--until")?;
    ensure!(
        until <= now,
        "--until {until} is in the future, so live events would be ignored; set it to the end of the files"
    );
    Ok(until)
}

fn start_of_interval(
    arguments: &ImportArguments,
    level: FormatLevel,
    earlier: &[ImportedInterval],
    until: Timestamp,
) -> anyhow::Result<Timestamp> {
    if arguments.append || arguments.from.is_some() {
        level.require(FormatLevel::IMPORT_INTERVALS, "an import with --append or --from")?;
    }
    let from = match &arguments.from {
        Some(text) => Timestamp::parse(text).context("--from")?,
        None if arguments.append => start_of_append(earlier, until)?,
        None => Timestamp::MIN,
    };
    ensure!(from < until, "--from {from} is not before --until {until}");
    Ok(from)
}

/// The start of the interval for `--append`, usually the end of the last import. A scheduler may repeat a successful
/// append; the repetition gets the original start, so that the node recognizes it.
fn start_of_append(earlier: &[ImportedInterval], until: Timestamp) -> anyhow::Result<Timestamp> {
    let end = earlier.last().map_or(Timestamp::MIN, |last| Timestamp(last.until_micros));
    match earlier.iter().find(|interval| until.0 <= interval.until_micros) {
        // The usual case: `until` is after all earlier imports.
        None => Ok(end),
        // A repetition.
        Some(interval) if interval.until_micros == until.0 => {
            Ok(interval.from_micros.map_or(Timestamp::MIN, Timestamp))
        }
        Some(_) => bail!(
            "the import already reaches {end}; set a later --until, or replace an interval with --from instead of --append"
        ),
    }
}

/// Uploads the files, except those whose first row is listed in `stored`, and returns the number of rows with erased
/// keys. Only the cluster can recognize such rows, so after an erasure all files are sent.
async fn upload(
    client: &mut AdminClient<NodeChannel>,
    request: &ImportRequest,
    prepared: &PreparedImport,
    stored: &[u64],
) -> anyhow::Result<u64> {
    let mut line = ProgressLine::default();
    let common = PutImportFileRequest {
        source: request.source.clone(),
        import: ImportId::of(&request.index).0,
        // The index lists the import's columns and files. Each upload only needs the columns.
        columns: codec::encode(&ImportIndex { files: Vec::new(), ..prepared.index.clone() })?,
        dry_run: request.dry_run,
        ..PutImportFileRequest::default()
    };

    let has_erasures = request.last_erasure > 0;
    if has_erasures && !request.dry_run {
        // The index goes first, because a running erasure needs it to read the files.
        put(client, PutImportFileRequest { is_index: true, content: request.index.clone(), ..common.clone() }).await?;
    }

    let done = if request.dry_run { "checked" } else { "stored" };
    let mut erased = 0;
    let files = &prepared.index.files;
    for (number, file) in files.iter().enumerate() {
        if !has_erasures && stored.binary_search(&file.first_row).is_ok() {
            continue;
        }
        line.show(|| format!("{number} of {} files are {done}", files.len()));
        let content = prepared.file(number)?;
        erased += put(client, PutImportFileRequest { first_row: file.first_row, content, ..common.clone() }).await?;
    }
    Ok(erased)
}

async fn put(client: &mut AdminClient<NodeChannel>, file: PutImportFileRequest) -> anyhow::Result<u64> {
    let reply = client.put_import_file(file).await.map_err(ClassifiedError::from);
    Ok(reply.context("the import is not complete; run the same command to resume it")?.into_inner().erased_rows)
}

fn about_erased(rows: u64) -> Option<String> {
    (rows > 0).then(|| {
        format!("skipped {rows} of the rows because their keys were erased; remove these keys from the files too")
    })
}

fn report(counts: &ImportCounts, checked: &ImportResponse) -> Value {
    let time = |micros: Option<i64>| micros.map(|micros| Timestamp(micros).to_string());
    json!({
        "rows": counts.rows, "imported": counts.imported, "after_until": counts.after_until, "invalid": counts.invalid,
        "before_from": counts.before_from, "replaced": checked.replaced_rows,
        "oldest_row": time(counts.times.map(|(oldest, _)| oldest.0)), "newest_row": time(counts.times.map(|(_, newest)| newest.0)),
        "safe_after": time(checked.safe_after_micros), "safe_until": time(checked.safe_until_micros),
        "last_hour": { "files": counts.last_hour, "topic": checked.last_hour_events },
        "refusal": (!checked.refusal.is_empty()).then_some(&checked.refusal), "in_force": checked.is_in_force,
    })
}

/// Prints the result of the cluster's check as text.
fn show_check(
    arguments: &ImportArguments,
    counts: &ImportCounts,
    request: &ImportRequest,
    checked: &ImportResponse,
    allowed_lateness: Span,
) {
    show_rows(counts, request, checked);
    if checked.is_in_force {
        return;
    }
    if arguments.dry_run && request.from_micros.is_none() {
        show_safe_times(counts, checked, allowed_lateness);
    }
    if arguments.has_until() {
        show_effects(counts, checked);
    }
}

/// Prints the warnings of the cluster's check. A dry run ends with the check, so its `report` is completed and printed
/// too.
fn show_check_as_json(arguments: &ImportArguments, checked: &ImportResponse, erased_rows: u64, report: &mut Value) {
    let warnings: &[String] = match &checked.change {
        Some(change) if arguments.has_until() => &change.warnings,
        _ => &[],
    };
    print_warnings(warnings);
    if arguments.dry_run {
        report["changes"] = changes_json(checked.change.as_ref().map_or(&[], |change| &change.changes));
        report["warnings"] = warnings.iter().cloned().chain(about_erased(erased_rows)).collect();
        report["erased"] = erased_rows.into();
        say!("{report}");
    }
}

fn show_rows(counts: &ImportCounts, request: &ImportRequest, checked: &ImportResponse) {
    let ImportCounts { rows, imported, before_from, after_until, invalid, times, .. } = *counts;
    let before = request.from_micros.map(|_| format!(" + before_from {before_from}")).unwrap_or_default();
    say!("rows {rows} = imported {imported}{before} + after_until {after_until} + invalid {invalid}");
    if checked.is_in_force {
        return;
    }

    let Some((oldest, newest)) = times else { return };
    say!("the files have events from {oldest} to {newest}");
    if let Some(from) = request.from_micros.map(Timestamp) {
        say!("events from {from} onward replace {} previously imported rows", checked.replaced_rows);
    }
}

/// Prints which values of `--until` are safe, that is, leave no gap between the files and the topic. The last
/// `lateness` of the files is uncertain, because delayed events of that period may have arrived after the export.
///
/// For example, the topic lacks events up to 08:00, the files end at 12:00, and `lateness` is one hour. Any time after
/// 08:00 and up to 11:00 is then safe, and 12:00 only if no delayed event is missing from the files.
fn show_safe_times(counts: &ImportCounts, checked: &ImportResponse, lateness: Span) {
    let Some((oldest, newest)) = counts.times else { return };
    // The topic may lack events up to `after`, and the files cover the time up to `latest` at best.
    let after = checked.safe_after_micros.map_or(oldest, Timestamp);
    let latest = checked.safe_until_micros.map_or(newest, Timestamp).max(newest);
    let has_gap = checked.safe_after_micros.is_some() && after >= latest;
    if after < newest - lateness {
        say!("--until is safe after {after}, and up to {}", newest - lateness);
    } else if has_gap {
        return say!(
            "no --until is safe, because the topic may lack events up to {after}; export files that reach further"
        );
    }
    say!(
        "--until is safe up to {latest} if no delayed event is missing from the files (allowed_lateness is {lateness})"
    );
}

fn show_effects(counts: &ImportCounts, checked: &ImportResponse) {
    let Some(change) = &checked.change else { return };
    // Very different counts reveal a wrong time zone.
    let files = counts.last_hour;
    let topic = checked.last_hour_events;
    say!("in the hour before --until, the files have {files} events and the topic has {topic}");
    say!("");
    show_changes(change);
}
