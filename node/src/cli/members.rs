//! `featuregrid members`, `ranges`, `ranges split`, `move` and `drain`: cluster administration through any node.
//!
//! A range is a part of the key hash space. Several nodes may hold a replica of it, and one of them owns it.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::say;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::{
    BusyKey, DrainRequest, ForgetMemberRequest, GetMembersRequest, GetRangesRequest, GetStatusRequest, Member,
    MoveRangeRequest, Range, SplitRangesRequest, SplitRangesResponse,
};
use featuregrid_server::client::NodeChannel;
use featuregrid_server::client::{self, all_ranges};
use serde_json::json;
use tonic::{Code, Status};

use super::duration;
use super::output::{OutputFormat, table};

/// A move request is repeated after this time if the range has not moved.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The node to query and the output format.
#[derive(Debug, clap::Args)]
struct QueryArguments {
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

/// `featuregrid members`
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct MembersArguments {
    #[command(subcommand)]
    command: Option<MembersCommand>,
    #[command(flatten)]
    query: QueryArguments,
    /// Wait until this many nodes are serving reads, and until every range has an owner.
    #[arg(long, value_name = "NODES")]
    wait_for: Option<usize>,
    /// Timeout for --wait-for.
    #[arg(long, value_parser = duration, default_value = "60s")]
    wait: Duration,
}

#[derive(Debug, clap::Subcommand)]
enum MembersCommand {
    /// Make the cluster forget nodes that are permanently gone, so that `erase status` no longer lists them as absent.
    Forget(ForgetArguments),
}

/// `featuregrid members forget`
#[derive(Debug, clap::Args)]
struct ForgetArguments {
    /// Names of the nodes. Delete their data folders first, because the folders may still contain records that were
    /// erased from the cluster.
    #[arg(required = true)]
    nodes: Vec<String>,
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
}

/// `featuregrid ranges`
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct RangesArguments {
    #[command(subcommand)]
    command: Option<RangesCommand>,
    #[command(flatten)]
    query: QueryArguments,
    /// Show only the ranges that still have to move to another owner.
    #[arg(long)]
    misplaced: bool,
    /// Also show hot keys and their share of the events.
    #[arg(long)]
    busy: bool,
}

#[derive(Debug, clap::Subcommand)]
enum RangesCommand {
    /// Double the number of ranges in a running cluster, one or more times. This cannot be undone.
    Split(SplitArguments),
}

/// `featuregrid ranges split`
#[derive(Debug, clap::Args)]
struct SplitArguments {
    /// The new number of ranges, a power of two up to 16384.
    #[arg(long, value_name = "RANGES")]
    to: u32,
    /// How long to wait until the ranges are split and have owners.
    #[arg(long, value_parser = duration, default_value = "60s")]
    wait: Duration,
    #[command(flatten)]
    query: QueryArguments,
}

/// `featuregrid move`
#[derive(Debug, clap::Args)]
pub(super) struct MoveArguments {
    /// Range as printed by `featuregrid ranges`, for example 2a/8.
    range: String,
    /// Name of the new owner.
    node: String,
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Wait up to this long for the range to move.
    #[arg(long, value_parser = duration)]
    wait: Option<Duration>,
}

/// `featuregrid drain`
#[derive(Debug, clap::Args)]
pub(super) struct DrainArguments {
    /// Name of the node [default: the node at --address].
    node: Option<String>,
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Wait up to this long for the node to hand over all its ranges.
    #[arg(long, value_parser = duration)]
    wait: Option<Duration>,
    /// Let the node own ranges again.
    #[arg(long)]
    undo: bool,
}

async fn all_members(client: &mut AdminClient<NodeChannel>) -> anyhow::Result<Vec<Member>> {
    Ok(client.get_members(GetMembersRequest {}).await.map_err(ClassifiedError::from)?.into_inner().members)
}

async fn forget(ForgetArguments { nodes, address }: ForgetArguments) -> anyhow::Result<ExitCode> {
    let mut client = client::admin(&address, Duration::ZERO).await?;
    for node in nodes {
        let reply = client.forget_member(ForgetMemberRequest { node: node.clone() }).await;
        if reply.map_err(super::errors::needing("`members forget`"))?.into_inner().kept_sink_positions {
            say!("{node} is forgotten, but its sink positions are still needed; repeat this later to delete them");
        } else {
            say!("{node} is forgotten; `featuregrid members` may list it as down for a few more minutes");
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn members(arguments: MembersArguments) -> anyhow::Result<ExitCode> {
    if let Some(MembersCommand::Forget(arguments)) = arguments.command {
        return forget(arguments).await;
    }

    let deadline = Instant::now() + arguments.wait;
    let connect_timeout = if arguments.wait_for.is_some() { arguments.wait } else { Duration::ZERO };
    let mut client = client::admin(&arguments.query.address, connect_timeout).await?;
    let members = match arguments.wait_for {
        Some(wanted) => wait_for_members(&mut client, wanted, deadline).await?,
        None => all_members(&mut client).await?,
    };

    print_members(&members, arguments.query.output);
    Ok(ExitCode::SUCCESS)
}

/// Polls until `wanted` nodes serve reads and every range has a live owner, and returns the members.
async fn wait_for_members(
    client: &mut AdminClient<NodeChannel>,
    wanted: usize,
    deadline: Instant,
) -> anyhow::Result<Vec<Member>> {
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let members = all_members(client).await?;

        // A single node lists no members. In a cluster, a member publishes its client address when it begins to serve.
        let is_single_node = members.is_empty();
        let serving = if is_single_node {
            ensure!(
                wanted <= 1,
                "this is a single node, so {wanted} nodes will never answer; start it and the others with --gossip"
            );
            let status = client.get_status(GetStatusRequest::default()).await.map_err(ClassifiedError::from)?;
            usize::from(status.into_inner().recovery.is_some_and(|recovery| recovery.done))
        } else {
            members.iter().filter(|member| member.state == "alive" && !member.address.is_empty()).count()
        };
        let is_alive =
            |name: &str| is_single_node || members.iter().any(|member| member.name == name && member.state == "alive");
        let ranges = all_ranges(client, /* busy */ false).await?;
        let is_owned = ranges.iter().all(|range| !range.owner.is_empty() && is_alive(&range.owner));

        if serving >= wanted && is_owned {
            return Ok(members);
        }
        if Instant::now() >= deadline {
            bail!(
                "{serving} of {wanted} nodes answer reads; {}",
                if is_owned { "every range has an owner" } else { "some ranges have no owner" }
            );
        }
        backoff.pause().await;
    }
}

fn print_members(members: &[Member], output: OutputFormat) {
    if output == OutputFormat::Json {
        for member in members {
            say!(
                "{}",
                json!({
                    "name": member.name, "state": member.state, "zone": member.zone, "weight": member.weight,
                    "address": member.address, "gossip": member.gossip, "boot": member.boot, "ranges": member.ranges,
                    "held": member.held, "control_index": member.control_index, "self": member.is_self,
                })
            );
        }
        return;
    }
    if members.is_empty() {
        say!("this is a single node, without --gossip");
        return;
    }

    let row = |member: &Member| {
        let or_dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        let name = if member.is_self { format!("{} *", member.name) } else { member.name.clone() };
        vec![
            name,
            member.state.clone(),
            member.ranges.to_string(),
            member.held.to_string(),
            or_dash(&member.zone),
            member.weight.to_string(),
            or_dash(&member.address),
            member.boot.to_string(),
        ]
    };
    let heading = ["node", "state", "owns", "holds", "zone", "weight", "address", "incarnation"];
    table(&heading, &members.iter().map(row).collect::<Vec<_>>());
}

pub(super) async fn ranges(arguments: RangesArguments) -> anyhow::Result<ExitCode> {
    if let Some(RangesCommand::Split(arguments)) = arguments.command {
        return split(arguments).await;
    }

    let mut client = client::admin(&arguments.query.address, Duration::ZERO).await?;
    let request = GetRangesRequest { busy: arguments.busy, sizes: true };
    let mut ranges = client::described_ranges(&mut client, request).await?;
    if arguments.misplaced {
        ranges.retain(Range::is_misplaced);
    }

    match arguments.query.output {
        OutputFormat::Json => print_ranges_as_json(&ranges, arguments.busy),
        OutputFormat::Table => print_ranges_as_table(&ranges, arguments.busy),
    }
    Ok(ExitCode::SUCCESS)
}

fn print_ranges_as_json(ranges: &[Range], shows_hot_keys: bool) {
    for range in ranges {
        let hot_key = |key: &BusyKey| json!({ "key": key.parts, "share": f64::from(key.per_mille) / 1000.0 });
        let mut line =
            json!({ "range": range.range, "owner": range.owner, "epoch": range.epoch, "placed": range.placed });
        line["snapshot_bytes"] = range.snapshot_bytes.into();
        if shows_hot_keys {
            line["busy"] = range.busy.iter().map(hot_key).collect();
        }
        say!("{line}");
    }
}

fn print_ranges_as_table(ranges: &[Range], shows_hot_keys: bool) {
    let hot_key = |key: &BusyKey| format!("{} {}%", key.parts.join(","), key.per_mille / 10);
    let row = |range: &Range| {
        let size =
            range.snapshot_bytes.map_or("-".to_owned(), |bytes| format!("{:.1}", bytes as f64 / f64::from(1 << 20)));
        let mut row =
            vec![range.range.clone(), range.owner.clone(), range.epoch.to_string(), range.placed.join(", "), size];
        if shows_hot_keys {
            row.push(range.busy.iter().map(hot_key).collect::<Vec<_>>().join(", "));
        }
        row
    };
    let mut heading = vec!["range", "owner", "epoch", "placed on", "snapshot MiB"];
    if shows_hot_keys {
        heading.push("hot keys");
    }
    table(&heading, &ranges.iter().map(row).collect::<Vec<_>>());
}

async fn split(SplitArguments { to, wait, query }: SplitArguments) -> anyhow::Result<ExitCode> {
    let mut client = client::admin(&query.address, Duration::ZERO).await?;
    let mut request = tonic::Request::new(SplitRangesRequest { ranges: to });
    request.set_timeout(wait);
    let reply = client.split_ranges(request).await;
    let SplitRangesResponse { ranges, previous_ranges, paused_micros, unowned_ranges } = match reply {
        Ok(reply) => reply.into_inner(),
        Err(status) if status.code() == Code::Unimplemented => bail!(
            "the node at {} runs a release without splits; restart all nodes with this release, and run `featuregrid upgrade`",
            query.address
        ),
        // The gRPC client reports its own timeout as `Cancelled`.
        Err(status) if status.code() == Code::Cancelled => {
            bail!("the ranges were not split in time; check `featuregrid members`, then split again")
        }
        Err(status) => bail!(ClassifiedError::from(status)),
    };

    let paused_ms = paused_micros / 1000;
    match query.output {
        OutputFormat::Json => say!(
            "{}",
            json!({ "ranges": ranges, "previous_ranges": previous_ranges, "paused_ms": paused_ms, "unowned_ranges": unowned_ranges })
        ),
        OutputFormat::Table if ranges == previous_ranges => say!("the cluster already has {ranges} ranges"),
        OutputFormat::Table => {
            say!("{previous_ranges} ranges were split into {ranges}; ingest paused for {paused_ms} ms")
        }
    }
    if unowned_ranges > 0 && query.output == OutputFormat::Table {
        say!("{unowned_ranges} of them have no owner yet; check `featuregrid members`");
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn move_range(arguments: MoveArguments) -> anyhow::Result<ExitCode> {
    let MoveArguments { range, node, address, wait } = arguments;
    let mut client = client::admin(&address, Duration::ZERO).await?;
    let deadline = Instant::now() + wait.unwrap_or_default();
    loop {
        let reply = client.move_range(MoveRangeRequest { range: range.clone(), node: node.clone() }).await;
        if wait.is_none() {
            reply.map_err(ClassifiedError::from)?;
            return Ok(ExitCode::SUCCESS);
        }

        // The request is refused if the range has already moved, and by earlier releases also while it is moving. So
        // such a refusal is not final, and the range's owner is polled below.
        let is_transient = |status: &Status| matches!(status.code(), Code::FailedPrecondition | Code::Unavailable);
        if let Err(status) = &reply
            && !is_transient(status)
        {
            bail!(ClassifiedError::from(status.clone()));
        }

        let retry_at = deadline.min(Instant::now() + RETRY_INTERVAL);
        if wait_for_owner(&mut client, &range, &node, retry_at).await? {
            say!("{range} is owned by {node}");
            return Ok(ExitCode::SUCCESS);
        }
        if Instant::now() >= deadline {
            let why = reply.err().map(|status| format!(": {}", status.message())).unwrap_or_default();
            bail!("{range} has not moved to {node} yet{why}; `featuregrid ranges` shows its owner");
        }
    }
}

/// Polls until `node` owns `range`. Returns false if the deadline passes first.
async fn wait_for_owner(
    client: &mut AdminClient<NodeChannel>,
    range: &str,
    node: &str,
    deadline: Instant,
) -> anyhow::Result<bool> {
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    while Instant::now() < deadline {
        backoff.pause().await;
        let ranges = all_ranges(client, /* busy */ false).await?;
        if ranges.iter().any(|listed| listed.range == range && listed.owner == node) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) async fn drain(arguments: DrainArguments) -> anyhow::Result<ExitCode> {
    let DrainArguments { node, address, wait, undo } = arguments;
    let mut client = client::admin(&address, Duration::ZERO).await?;
    let request = DrainRequest { node: node.clone().unwrap_or_default(), undo };
    client.drain(request).await.map_err(ClassifiedError::from)?;

    // There is nothing to wait for after --undo.
    if undo {
        return Ok(ExitCode::SUCCESS);
    }
    let Some(wait) = wait else { return Ok(ExitCode::SUCCESS) };
    let deadline = Instant::now() + wait;
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let members = all_members(&mut client).await?;
        let found = members.into_iter().find(|member| match &node {
            Some(name) => member.name == *name,
            None => member.is_self,
        });
        let Some(member) = found else { bail!("the node has left the cluster") };
        // The state changes from "alive" to "leaving" when the drain has taken effect.
        if member.ranges == 0 && member.state != "alive" {
            say!("{} owns no ranges and can be stopped", member.name);
            return Ok(ExitCode::SUCCESS);
        }
        if Instant::now() >= deadline {
            bail!("{} still owns {} ranges; `featuregrid ranges` lists them", member.name, member.ranges);
        }
        backoff.pause().await;
    }
}
