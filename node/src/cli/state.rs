//! `featuregrid state digest`: prints a hash of all entity state, for comparing nodes. The digest comes from a running
//! node, or from a temporary node that reads the log.
//!
//! State is counted in pages, each of which holds aggregates of one entity. `v` is the next offset of each partition.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Subcommand;
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::{remark, say};
use featuregrid_protocol::wire::v1::GetDigestRequest;
use featuregrid_server::client;
use featuregrid_server::config::FlagValue;
use featuregrid_server::disk::WorkFolder;
use featuregrid_server::node::Node;
use featuregrid_server::node::digest::digest;
use serde_json::json;

use super::errors::at;
use super::node::{NodeArguments, PreparedNode};
use super::output::OutputFormat;
use super::{INTERRUPTED, duration, shutdown_signal};

/// `featuregrid state`
#[derive(Debug, Subcommand)]
pub(super) enum StateCommand {
    /// Print a SHA-256 digest of the state of all entities.
    ///
    /// Equal state has the same digest, regardless of the number of ranges, the order in which partitions were read,
    /// and restarts. With --address, a running node is asked; with --definitions, the command reads the log itself.
    Digest(StateDigestArguments),
}

/// `featuregrid state digest`
#[derive(Debug, clap::Args)]
pub(super) struct StateDigestArguments {
    /// Address of a running node.
    #[arg(long, conflicts_with_all = ["config", "definitions", "brokers", "data"])]
    address: Option<String>,
    /// How long to wait until all records in the log are applied.
    #[arg(long, value_parser = duration, default_value = "600s")]
    wait: Duration,
    /// Data folder; without it, a temporary folder is used.
    #[arg(long)]
    data: Option<PathBuf>,
    #[command(flatten)]
    node: NodeArguments,
    /// Output format.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

pub(super) async fn run(command: StateCommand) -> anyhow::Result<ExitCode> {
    let StateCommand::Digest(arguments) = command;
    tokio::select! {
        done = print_digest(&arguments) => done,
        () = shutdown_signal() => Ok(INTERRUPTED.into()),
    }
}

async fn print_digest(arguments: &StateDigestArguments) -> anyhow::Result<ExitCode> {
    let (sha256, pages, offsets) = match &arguments.address {
        Some(address) => digest_from_node(address, arguments.wait).await?,
        None => digest_from_log(arguments).await?,
    };
    match arguments.output {
        OutputFormat::Table => say!("{sha256}  {pages} pages at {}", serde_json::to_string(&offsets)?),
        OutputFormat::Json => say!("{}", json!({"sha256": sha256, "pages": pages, "v": offsets})),
    }
    Ok(ExitCode::SUCCESS)
}

/// The SHA-256 digest, the number of pages, and the next offset of each partition.
type DigestResult = (String, u64, std::collections::BTreeMap<String, u64>);

async fn digest_from_node(address: &str, wait: Duration) -> anyhow::Result<DigestResult> {
    let begin = Instant::now();
    let mut client = client::admin(address, wait).await?;
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let mut request = tonic::Request::new(GetDigestRequest { at_log_end: true });
        request.set_timeout(wait.saturating_sub(begin.elapsed()));
        match client.get_digest(request).await {
            Ok(response) => {
                let response = response.into_inner();
                let offsets = response.token.unwrap_or_default().offsets;
                let by_partition = offsets.into_iter().map(|(partition, next)| (partition.to_string(), next)).collect();
                return Ok((response.sha256, response.pages, by_partition));
            }
            Err(status) if status.code() == tonic::Code::Unavailable && begin.elapsed() < wait => {
                backoff.pause().await;
            }
            Err(status) => bail!(at(address)(status)),
        }
    }
}

async fn digest_from_log(arguments: &StateDigestArguments) -> anyhow::Result<DigestResult> {
    let data = arguments.data.as_ref().map(|data| FlagValue {
        name: "node.data",
        flag: "--data",
        value: data.display().to_string(),
    });
    let mut config = arguments.node.resolve(data.as_slice())?;
    config.sinks.is_enabled = false;
    if config.definitions.is_none() {
        bail!("set --address to ask a running node, or --definitions to read the log");
    }

    let folder = WorkFolder::open(config.data.as_deref())?;
    let deadline = Instant::now() + arguments.wait;
    let node = PreparedNode::new(&config)?.start(folder.path(), OutagePolicy::Fail).await?;
    let digest = digest_at_log_end(&node, deadline).await;
    node.stop().await;
    digest
}

async fn digest_at_log_end(node: &Node, deadline: Instant) -> anyhow::Result<DigestResult> {
    let plan = node.plans.latest();
    // A derived source extends the events of another source with looked-up values, which depend on the time of the
    // lookup.
    if plan.derivations().loaded_derived().next().is_some() {
        remark!("lookups that the object store lacks are recomputed, so the digest may differ from that of a cluster");
    }

    // Wait for the ends of the topics, and for the derived sources to reach the same offsets.
    let ends = plan.derivations().with_derived_ends(node.log_ends()?);
    let reached = node.reaches(&ends, deadline).await;
    let halted = node.progress.any_halted();
    if !reached || halted.is_some() {
        bail!("the log was not read to its end: {}", halted.unwrap_or_else(|| "timeout".to_owned()));
    }

    let digest = digest(node, deadline).await?;
    let offsets = digest.v.0.iter().map(|(partition, next)| (partition.0.to_string(), *next)).collect();
    Ok((digest.sha256, digest.pages, offsets))
}
