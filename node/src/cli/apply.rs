//! `featuregrid apply` and `featuregrid definitions`: change and print the definitions of a running cluster.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::{remark, say};
use featuregrid_protocol::wire::v1::{ApplyRequest, ApplyResponse, GetBackfillRequest, GetDefinitionsRequest};
use tonic::Code;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_server::client;
use featuregrid_server::client::NodeChannel;
use serde_json::json;

use super::backfill::{ChangeArguments, WaitArguments, offsets_json, show_changes};
use super::confirm::ConfirmArguments;
use super::output::{OutputFormat, print_warnings};
use super::variables::OwnerArguments;

/// An effectively unlimited deadline, because the node itself aborts a change that stalls. Without any deadline, a node
/// older than release 0.4.0 would abort after 5 s.
const NO_DEADLINE: Duration = Duration::from_secs(86_400);

/// `featuregrid apply`
#[derive(Debug, clap::Args)]
pub(super) struct ApplyArguments {
    /// Definitions: YAML files, or folders of them; `featuregrid plan` previews the changes.
    #[arg(required_unless_present = "cancel")]
    definitions: Vec<PathBuf>,
    #[command(flatten)]
    owner: OwnerArguments,
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    #[command(flatten)]
    change: ChangeArguments,
    #[command(flatten)]
    waiting: WaitArguments,
    #[command(flatten)]
    confirm: ConfirmArguments,
    /// Cancel the running backfill or import; the definitions stay as they are.
    #[arg(long, conflicts_with_all = ["definitions", "from_now", "rebuild", "refill", "allow_gap", "remove_source", "replace", "detach", "only"])]
    cancel: bool,
    /// Exit with code 4 if the cluster refuses the change [env: FEATUREGRID_DETAILED_EXIT_CODE=true].
    #[arg(long)]
    detailed_exit_code: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

impl ApplyArguments {
    pub(super) fn has_detailed_exit_code(&self) -> bool {
        self.detailed_exit_code || std::env::var("FEATUREGRID_DETAILED_EXIT_CODE").is_ok_and(|value| value == "true")
    }
}

/// `featuregrid definitions`
#[derive(Debug, clap::Args)]
pub(super) struct DefinitionsArguments {
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    ///
    /// `table` prints the text of the latest version, `json` an object for each version with the offsets from which it
    /// applies.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

/// The exit code is 0 only if the definitions became active or, with `--detach`, if their backfill has begun.
pub(super) async fn run(arguments: ApplyArguments) -> anyhow::Result<ExitCode> {
    let ApplyArguments { definitions, owner, address, change, waiting, confirm, cancel, output, .. } = arguments;
    let loaded = if cancel { None } else { Some(owner.input(definitions).load_and_warn()?) };

    let mut client = client::admin(&address, Duration::ZERO).await?;
    let level = format_level(&mut client).await?;
    let request = match &loaded {
        Some(loaded) => change.request(loaded, level)?,
        None => {
            level.require(FormatLevel::BACKFILLS, "a backfill")?;
            ApplyRequest { cancel, ..ApplyRequest::default() }
        }
    };

    // Start with a dry run, to show the changes and to ask for confirmation.
    let needs_dry_run = if request.backfill {
        true
    } else if cancel || !confirm.would_ask() {
        false
    } else {
        // Old nodes support dry runs only with a backfill. From this level on, all nodes support the others too. Below
        // it, a running import is taken as evidence that the node is new enough.
        level >= FormatLevel::FROM_NOW_DRY_RUNS || is_importing(&mut client).await
    };
    // `request.backfill` only permits a backfill. The dry run tells whether the change needs one.
    let mut needs_backfill = false;
    let mut shown_warnings = Vec::new();
    if needs_dry_run {
        let planned = preview(&mut client, &request, output).await?;
        if planned.needs_confirmation {
            confirm.ask()?;
        }
        needs_backfill = planned.backfills;
        shown_warnings = planned.warnings;
    }

    let request = ApplyRequest { stall_timeout_millis: waiting.stall_timeout_millis(), ..request };
    let begun = begin(&mut client, request, needs_backfill, waiting.wait).await?;
    if output == OutputFormat::Table || begun.needs_confirmation {
        let new_warnings: Vec<_> =
            begun.warnings.iter().filter(|warning| !shown_warnings.contains(warning)).cloned().collect();
        print_warnings(&new_warnings);
    }
    if cancel && output == OutputFormat::Table {
        say!("the backfill is cancelled");
    }
    waiting.finish(&mut client, &address, begun, output, json!({})).await
}

/// The cluster's format level, which tells which operations all nodes support.
async fn format_level(client: &mut AdminClient<NodeChannel>) -> Result<FormatLevel, ClassifiedError> {
    let reply = client.get_definitions(GetDefinitionsRequest::LATEST).await?.into_inner();
    // Nodes that only know level 1 report 0.
    Ok(FormatLevel(reply.format_level).max(FormatLevel::ONE))
}

/// Submits the change as a dry run, and prints what the user needs to know before confirming it.
async fn preview(
    client: &mut AdminClient<NodeChannel>,
    request: &ApplyRequest,
    output: OutputFormat,
) -> Result<ApplyResponse, ClassifiedError> {
    let planned = client.apply(ApplyRequest { dry_run: true, ..request.clone() }).await?.into_inner();
    if output == OutputFormat::Table && (planned.backfills || !planned.changes.is_empty()) {
        show_changes(&planned);
    } else if planned.needs_confirmation {
        print_warnings(&planned.warnings);
    }
    Ok(planned)
}

/// Submits the change. With `--only`, retries while a change by another owning team is in progress.
async fn begin(
    client: &mut AdminClient<NodeChannel>,
    request: ApplyRequest,
    needs_backfill: bool,
    wait: Option<Duration>,
) -> Result<ApplyResponse, ClassifiedError> {
    let began = Instant::now();
    loop {
        let mut call = tonic::Request::new(request.clone());
        // If the change needs a backfill, --wait applies only after the backfill has begun, so this call gets no
        // deadline.
        if !needs_backfill {
            call.set_timeout(wait.unwrap_or(NO_DEADLINE));
        }
        let may_retry = || request.only && wait.is_none_or(|limit| began.elapsed() < limit);
        match client.apply(call).await {
            Err(status) if status.code() == Code::Aborted && may_retry() => {
                remark!("waiting for another owner's change; `featuregrid status` shows its progress");
            }
            reply => return Ok(reply?.into_inner()),
        }
    }
}

async fn is_importing(client: &mut AdminClient<NodeChannel>) -> bool {
    let latest = client.get_backfill(GetBackfillRequest::default()).await.map(tonic::Response::into_inner);
    latest.is_ok_and(|backfill| backfill.state == "running" && !backfill.imported_source.is_empty())
}

pub(super) async fn definitions(arguments: DefinitionsArguments) -> anyhow::Result<ExitCode> {
    let mut client = client::admin(&arguments.address, Duration::ZERO).await?;
    if arguments.output == OutputFormat::Table {
        let reply = client.get_definitions(GetDefinitionsRequest::LATEST).await.map_err(ClassifiedError::from)?;
        if let Some(latest) = reply.get_ref().versions.last() {
            say!("{}", latest.text.trim_end());
        }
        return Ok(ExitCode::SUCCESS);
    }

    let mut next_page = Some(0);
    while let Some(first) = next_page {
        let reply = client.get_definitions(GetDefinitionsRequest::page_from(first)).await;
        let page = reply.map_err(ClassifiedError::from)?.into_inner();
        next_page = page.next_page;
        for version in page.into_versions() {
            let at = offsets_json(&version.at);
            say!("{}", json!({ "control_index": version.control_index, "at": at, "definitions": version.text }));
        }
    }
    Ok(ExitCode::SUCCESS)
}
