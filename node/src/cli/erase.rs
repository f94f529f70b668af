//! `featuregrid erase`: removes all data of some entity keys. The subcommand `status` shows the progress of erasures,
//! and `verify` searches for data that is left.

mod key_file;
mod keys;
mod status;
mod verify;
mod waiting;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::Subcommand;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::{remark, say};
use featuregrid_protocol::wire::v1::{EraseRequest, EraseResponse};
use featuregrid_server::client;
use serde_json::json;
use tonic::Code;

use self::keys::KeyArguments;
use self::waiting::{timed, with_progress};
use super::confirm::ConfirmArguments;
use super::duration;
use super::output::{OutputFormat, print_warnings};

const EXAMPLES: &str = "\
Examples:
  featuregrid erase user_id=u1 user_id=u2
  featuregrid erase --file people.csv --dry-run
  featuregrid erase status --wait 2h
  featuregrid erase verify user_id=u1";

/// `featuregrid erase`
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXAMPLES)]
pub(super) struct EraseArguments {
    #[command(subcommand)]
    command: Option<EraseCommand>,
    #[command(flatten)]
    options: EraseOptions,
    /// Address of any node of the cluster.
    #[arg(long, global = true, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
struct EraseOptions {
    #[command(flatten)]
    keys: KeyArguments,
    /// Only check the keys, and list the affected views and sources.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArguments,
    /// How long to wait for the erased data to disappear from reads. The limit includes any time spent waiting for a
    /// running backfill to finish.
    #[arg(long, value_parser = duration, default_value = "2m")]
    timeout: Duration,
}

#[derive(Debug, Subcommand)]
enum EraseCommand {
    /// Show what each erasure is still waiting for.
    ///
    /// Exit code 0 if all erasures are complete, and otherwise 3. A node that is down does not block completion: it is
    /// listed, and removes the records when it starts.
    Status {
        /// How long to wait until all erasures are complete.
        #[arg(long, value_parser = duration)]
        wait: Option<Duration>,
    },
    /// Search the object store and all live nodes for the given keys.
    ///
    /// Exit code 1 if an entity or a record of a key is found, even one created after the erasure, or if something
    /// cannot be read. The text of a key in other entities and records is a mention, and causes only a warning.
    Verify {
        #[command(flatten)]
        keys: KeyArguments,
        /// How long the search may take. The search reads the whole history, so there is no limit by default.
        #[arg(long, value_parser = duration)]
        timeout: Option<Duration>,
    },
}

pub(super) async fn run(
    EraseArguments { command, options, address, output }: EraseArguments,
) -> anyhow::Result<ExitCode> {
    ensure!(
        command.is_none() || options.keys.is_empty(),
        "keys cannot come before a subcommand; write `featuregrid erase verify --file FILE`"
    );
    match command {
        None => erase(&address, options, output).await.map(|()| ExitCode::SUCCESS),
        Some(EraseCommand::Status { wait }) => status::run(&address, wait.unwrap_or_default(), output).await,
        Some(EraseCommand::Verify { keys, timeout }) => verify::run(&address, &keys, timeout, output).await,
    }
}

async fn erase(address: &str, options: EraseOptions, output: OutputFormat) -> anyhow::Result<()> {
    let EraseOptions { keys: key_arguments, dry_run, confirm, timeout } = options;
    let keys = key_arguments.read(address).await?;
    let counts = keys::counts(&keys);
    let mut client = client::admin(address, Duration::ZERO).await?;
    let request = |dry_run| timed(EraseRequest { keys: keys::to_wire(&keys), dry_run }, timeout);

    // Before asking for confirmation, show the result of a dry run.
    let mut shown_warnings = Vec::new();
    if !dry_run && confirm.would_ask() {
        let planned = with_progress("checking the keys", client.erase(request(true))).await?;
        print_warnings(&planned.warnings);
        remark!("this erases {counts}, each as a separate key, and cannot be undone");
        for line in scope(&planned) {
            remark!("{line}");
        }
        confirm.ask()?;
        shown_warnings = planned.warnings;
    }

    let reply = with_progress("waiting for the cluster", client.erase(request(dry_run))).await.map_err(with_advice)?;
    let new_warnings: Vec<_> =
        reply.warnings.iter().filter(|warning| !shown_warnings.contains(warning)).cloned().collect();
    print_warnings(&new_warnings);
    show(&reply, &counts, output);
    Ok(())
}

/// Advises a retry if the outcome is unknown. The gRPC client reports its own timeout as `Cancelled`, and a broken
/// connection as `Unknown`.
fn with_advice(error: ClassifiedError) -> ClassifiedError {
    match error.code() {
        Code::Cancelled | Code::Unknown => {
            error.map_message(|why| format!("{why}; it is unknown whether the keys are erased, so repeat the command"))
        }
        _ => error,
    }
}

fn show(reply: &EraseResponse, counts: &str, output: OutputFormat) {
    let EraseResponse { control_index, keys, views, sources, warnings } = reply;
    if output == OutputFormat::Json {
        let report = json!({
            "control_index": control_index, "keys": keys, "views": views, "sources": sources, "warnings": warnings,
        });
        return say!("{report}");
    }

    // The control index numbers the changes of a cluster. A dry run gets none.
    match control_index {
        Some(index) => say!("erased {counts} at control index {index}"),
        None => say!("would erase {counts}; nothing has changed"),
    }
    for line in scope(reply) {
        say!("{line}");
    }
    if control_index.is_some() {
        say!("the stored records are removed in the background; `featuregrid erase status` shows the progress");
    }
}

/// Two lines that list the affected views and sources.
fn scope(reply: &EraseResponse) -> [String; 2] {
    let listed = |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    [format!("views: {}", listed(&reply.views)), format!("sources: {}", listed(&reply.sources))]
}
