//! `featuregrid push --events`: appends the events of files in batches.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::terminal::thousands;
use featuregrid_base::{remark, say};
use featuregrid_files::push::{FileEvent, PreparedPush};
use featuregrid_kafka::ADMIT_HEADER;
use featuregrid_protocol::plan::SourceKind;
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_protocol::wire::v1::{Header, PushManyRequest, PushManyResponse, PushedEvent};
use featuregrid_server::client::{self, NodeChannel};
use featuregrid_server::serve::PushOutcome;
use serde_json::json;
use tonic::{Code, Request, Status};

use super::tally::PushTally;
use super::{PushArguments, STARTUP_WAIT};
use crate::cli::bucket_files::BucketFiles;
use crate::cli::errors::needing;
use crate::cli::event_files::NotationArguments;
use crate::cli::output::{OutputFormat, print_warnings};
use crate::cli::progress::ProgressLine;
use crate::cli::{INTERRUPTED, child_process, definitions, shutdown_signal};

/// Long enough for a change of definitions or of a Kafka leader.
const BATCH_DEADLINE: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("of_files")
    .args(["skip", "zone", "decimal_mark", "date_order"])
    .multiple(true)
    .conflicts_with_all(["event", "file", "delete"]))]
pub(super) struct ManyEventsArguments {
    /// Event files (JSON, CSV or Parquet) or folders to push, either local or in a bucket (s3://, gs://, az://). Use
    /// `-` for standard input.
    ///
    /// The events are appended in order. Invalid ones are skipped and counted.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    #[arg(conflicts_with_all = ["event", "file", "delete", "features", "service", "request", "key", "headers"])]
    pub(super) events: Vec<String>,
    /// Skip the first N events, to resume an interrupted push.
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip: u64,
    #[command(flatten)]
    notation: NotationArguments,
    /// For the Python package: print the progress as JSON, and end when stdin is closed.
    #[arg(long, hide = true)]
    child: bool,
}

pub(super) async fn run(arguments: &PushArguments) -> anyhow::Result<ExitCode> {
    let result = push(arguments).await;
    if let Err(error) = &result
        && arguments.output == OutputFormat::Json
        && ClassifiedError::of(error).code() == Code::PermissionDenied
    {
        say!("{}", json!({"error": {"reason": "permission_denied"}}));
    }
    result
}

async fn push(arguments: &PushArguments) -> anyhow::Result<ExitCode> {
    let PushArguments { source, address, output, many, .. } = arguments;
    if many.child {
        child_process::end_with_stdin()?;
    }
    let mut client = client::connect(address, STARTUP_WAIT).await?;
    let prepared = prepare(arguments).await.context("no event was appended")?;
    print_warnings(&prepared.warnings);
    if prepared.events == 0 {
        remark!("warning: the input has no events");
    }

    let mut tally = PushTally::default();
    let mut line = ProgressLine::default();
    let mut stop = std::pin::pin!(shutdown_signal());
    let mut to_skip = many.skip as usize;
    for batch in prepared.batches() {
        let mut batch = batch?;
        let skipped = to_skip.min(batch.len());
        let is_end_of_skipping = skipped == to_skip;
        if is_end_of_skipping && let Some(FileEvent { place, .. }) = batch[..skipped].last() {
            remark!("warning: the events up to {place} are skipped, which is right only if the files are unchanged");
        }
        batch.drain(..skipped);
        to_skip -= skipped;
        if batch.is_empty() {
            continue;
        }

        let done = many.skip + tally.events();
        if many.child {
            remark!("{}", json!({"progress": {"done": done, "events": prepared.events}}));
        } else {
            line.show(|| format!("{} of {} events are pushed", thousands(done), thousands(prepared.events)));
        }

        // Ctrl-C is only checked between batches, so that the outcome of each batch is known.
        let is_interrupted = tokio::select! { biased; () = &mut stop => true, () = async {} => false };
        if is_interrupted {
            drop(line);
            tally.print(*output);
            remark!("interrupted; to continue, repeat the push with --skip {done}");
            return Ok(ExitCode::from(INTERRUPTED));
        }

        match send(&mut client, source, &batch).await {
            Ok(reply) => tally.add(&batch, reply),
            Err(status) => {
                drop(line);
                print_warnings(&tally.warnings());
                return Err(failure(status, done, batch.len() as u64, *output).context(address.clone()));
            }
        }
    }

    drop(line);
    tally.print(*output);
    ensure!(tally.appended > 0 || tally.events() == 0, "no event was appended, because none is valid");
    Ok(ExitCode::SUCCESS)
}

async fn prepare(PushArguments { source: name, address, many, .. }: &PushArguments) -> anyhow::Result<PreparedPush> {
    let (plan, _) = definitions::running(address).await?;
    match plan.sources.id_of(name).map(|source| &plan.sources[source].kind) {
        Some(SourceKind::ChangingRows(..)) => {
            bail!("`{name}` has `row_key`; push its changes one by one, or produce them to its topic")
        }
        Some(SourceKind::Table(_)) => bail!("`{name}` is a table; push its rows one by one, or let it read files"),
        Some(SourceKind::Events | SourceKind::Derived(_)) | None => {}
    }

    let source = featuregrid_files::import::find_event_source(&plan, name)?;
    let read = |downloads: &BucketFiles| {
        let files = many.events.iter().map(|file| if file == "-" { "/dev/stdin" } else { file });
        let paths = files.map(|file| downloads.download(file, "--events")).collect::<Result<Vec<_>, _>>()?;
        let mut line = ProgressLine::default();
        let progress = |rows| line.show(|| format!("{} rows are read", thousands(rows)));
        let mut prepared = PreparedPush::read(&plan, source, &paths, &many.notation.notation(), progress)?;
        downloads.restore_urls(&mut prepared.warnings);
        Ok(prepared)
    };
    let prepared = tokio::task::block_in_place(|| BucketFiles::with(read))?;
    ensure!(
        many.skip <= prepared.events,
        "--skip {} is more than the {} events of the files",
        many.skip,
        prepared.events
    );
    Ok(prepared)
}

/// Sends a batch, and retries only if the caller's rate limit rejected it. After any other error, the batch may already
/// be in the log.
async fn send(
    client: &mut FeatureGridClient<NodeChannel>,
    source: &str,
    batch: &[FileEvent],
) -> Result<PushManyResponse, Status> {
    // `admit` exempts an event from the lateness check, and is sent as a header.
    let event = |FileEvent { payload, key, headers, admit, .. }: &FileEvent| PushedEvent {
        payload: payload.clone(),
        key: key.clone(),
        headers: headers
            .iter()
            .cloned()
            .chain(admit.then(|| (ADMIT_HEADER.to_owned(), None)))
            .map(|(name, value)| Header { name, value })
            .collect(),
    };

    loop {
        let mut request =
            Request::new(PushManyRequest { source: source.to_owned(), events: batch.iter().map(event).collect() });
        request.set_timeout(BATCH_DEADLINE);
        let status = match client.push_many(request).await {
            Ok(reply) => return Ok(reply.into_inner()),
            Err(status) => status,
        };

        match requested_pause(&status) {
            Some(pause) if pause <= BATCH_DEADLINE => tokio::time::sleep(pause).await,
            _ => return Err(status),
        }
    }
}

/// The pause that the rate limit, or a node without memory for the batch, asks for. `None` for any other error.
fn requested_pause(status: &Status) -> Option<Duration> {
    let seconds = status.metadata().get("retry-after")?.to_str().ok()?;
    seconds.parse().ok().map(Duration::from_secs)
}

/// The error for a failed batch that followed `done_before` events, with advice on how to continue.
fn failure(status: Status, done_before: u64, batch_len: u64, output: OutputFormat) -> anyhow::Error {
    let outcome = PushOutcome::of(&status);
    let cause: ClassifiedError = needing("`push --events`")(status);
    if outcome == PushOutcome::NotAppended && done_before == 0 {
        return anyhow!(cause).context("no event was appended");
    }

    let done = if outcome == PushOutcome::Appended { done_before + batch_len } else { done_before };
    let in_doubt = if outcome == PushOutcome::Unknown { batch_len } else { 0 };
    if output == OutputFormat::Json {
        say!("{}", json!({"error": {"reason": "partly_pushed", "done": done, "in_doubt": in_doubt}}));
    }
    let doubt = match in_doubt {
        0 => String::new(),
        _ => format!(
            ", but the next {in_doubt} may be in the log too, and will count twice if they have no `event_id`, or if they are late on the retry and then replayed"
        ),
    };
    anyhow!(
        "a batch has failed: {cause}\nthe first {done} events are done{doubt}; to continue, repeat the push with --skip {done}"
    )
}
