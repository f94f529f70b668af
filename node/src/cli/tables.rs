//! `featuregrid tables`: shows the state of the loaders, which copy the source of each table to the object store.
//! `tables sync` waits until a table has caught up with its source.
//!
//! A stale row is still served although its file is gone or its new version was rejected. `--prune` removes such rows.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Subcommand;
use featuregrid_base::{remark, say};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1;
use featuregrid_server::client::{self, NodeChannel};
use tonic::Code;

use super::confirm::ConfirmArguments;
use super::duration;
use super::errors::needing;
use super::output::{OutputFormat, table};

type Client = v1::tables_client::TablesClient<NodeChannel>;

/// A script may sync directly after `featuregrid serve &`, before the node listens.
const STARTUP_WAIT: Duration = Duration::from_secs(5);
/// The timeout of one call, below the longest deadline that a node accepts. A longer wait uses several calls.
const CALL_TIMEOUT: Duration = Duration::from_secs(500);
/// The timeout of the load that counts stale rows before `--prune` asks for confirmation. A table without files would
/// otherwise wait forever.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);
/// The exit code if `--wait` expires.
const WAIT_ENDED: u8 = 3;

/// `featuregrid tables`
#[derive(Debug, clap::Args)]
pub(super) struct TablesArguments {
    #[command(subcommand)]
    command: Option<TablesCommand>,
    /// Address of any node of the cluster.
    #[arg(long, global = true, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum TablesCommand {
    /// Wait until all nodes serve the current contents of a table's source.
    ///
    /// Exit code 1 if the source is refused, and 3 if the wait times out. In that case, the load continues.
    Sync {
        /// Name of the table, or of a source with `row_key`.
        name: String,
        /// Compare the whole source with the table.
        #[arg(long)]
        compare: bool,
        /// Like --compare, but override safety checks: load the source even if `max_missing` or `max_rejected` is
        /// exceeded, or if a file lacks a final line ending.
        ///
        /// A source with `row_key` needs this if the comparison would delete more than half of its rows.
        #[arg(long)]
        accept: bool,
        /// Stop serving stale rows. A row is stale if its file was removed, or if a newer version of the row was
        /// rejected.
        #[arg(long)]
        prune: bool,
        /// Confirm that all rows have been republished, for example by a new connector snapshot.
        ///
        /// This clears the flags for records that retention has deleted, and for join keys that Debezium has left out.
        #[arg(long)]
        complete: bool,
        #[command(flatten)]
        confirm: ConfirmArguments,
        /// How long to wait.
        #[arg(long, value_parser = duration, default_value = "60s")]
        wait: Duration,
        /// Exit with code 4 if the source is refused.
        #[arg(long)]
        detailed_exit_code: bool,
    },
}

impl TablesArguments {
    pub(super) fn has_detailed_exit_code(&self) -> bool {
        matches!(self.command, Some(TablesCommand::Sync { detailed_exit_code: true, .. }))
    }
}

pub(super) async fn run(TablesArguments { command, address, output }: TablesArguments) -> anyhow::Result<ExitCode> {
    let mut client = client::tables(&address, if command.is_some() { STARTUP_WAIT } else { Duration::ZERO }).await?;
    let Some(TablesCommand::Sync { name, compare, accept, prune, complete, confirm, wait, .. }) = command else {
        let reply = client.list_tables(v1::ListTablesRequest {}).await.map_err(needing("tables"))?;
        show(&reply.into_inner().tables, output);
        return Ok(ExitCode::SUCCESS);
    };

    if prune && confirm.would_ask() {
        confirm_prune(&mut client, &name, &confirm).await?;
    }
    sync_and_show(&mut client, v1::SyncTableRequest { table: name, compare, accept, prune, complete }, wait, output)
        .await
}

/// Asks the user to confirm the removal of the stale rows, unless the table is known to have none.
async fn confirm_prune(client: &mut Client, name: &str, confirm: &ConfirmArguments) -> anyhow::Result<()> {
    // A plain sync updates the count of stale rows. If it fails, the listed count may be too low.
    let mut request = tonic::Request::new(v1::SyncTableRequest { table: name.to_owned(), ..Default::default() });
    request.set_timeout(COUNT_TIMEOUT);
    let is_count_exact = client.sync_table(request).await.is_ok();

    let tables = client.list_tables(v1::ListTablesRequest {}).await.map_err(needing("tables"))?.into_inner().tables;
    let Some(table) = tables.iter().find(|summary| summary.name == name) else { return Ok(()) };
    if is_count_exact && table.stale_rows == 0 {
        return Ok(());
    }

    let least = if is_count_exact { "" } else { "at least " };
    remark!(
        "this withdraws {least}{} rows of `{name}` that its files no longer have, including from as-happened training sets",
        table.stale_rows
    );
    confirm.ask()?;
    Ok(())
}

/// Sends `sync`, waits until the table has caught up, and prints the state of the table.
///
/// If a call reaches `CALL_TIMEOUT`, the next call only waits: its flags are cleared, so that the loader does not start
/// the same work again.
async fn sync_and_show(
    client: &mut Client,
    mut sync: v1::SyncTableRequest,
    wait: Duration,
    output: OutputFormat,
) -> anyhow::Result<ExitCode> {
    let deadline = Instant::now() + wait;
    let must_prune = sync.prune;
    let mut is_first_call = true;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let mut request = tonic::Request::new(sync.clone());
        request.set_timeout(left.min(CALL_TIMEOUT));
        let summary = match client.sync_table(request).await {
            Ok(reply) => reply.into_inner(),
            Err(status) if !is_timeout(&status) => return Err(needing("tables")(status).into()),
            Err(status) => {
                if left <= CALL_TIMEOUT {
                    remark!("the wait timed out: {}", status.message());
                    return Ok(ExitCode::from(WAIT_ENDED));
                }

                // Only this call has timed out, and `wait` has not ended yet.
                if sync.compare || sync.accept {
                    remark!(
                        "warning: the comparison has not ended yet; if `featuregrid tables` shows `waiting`, it is dropped, so repeat this command afterwards"
                    );
                }
                is_first_call = false;
                sync = v1::SyncTableRequest {
                    table: sync.table,
                    complete: sync.complete,
                    ..v1::SyncTableRequest::default()
                };
                continue;
            }
        };

        // A node that is too old to prune ignores the flag. Such a node also sends no `last_load`.
        if must_prune && summary.last_load.is_none() {
            bail!("the node runs a release that cannot prune a table; restart it with this one");
        }
        // If stale rows remain, the loader has dropped the request of the call that timed out, so send it again.
        let has_prune_timed_out = must_prune && !sync.prune;
        if has_prune_timed_out && summary.stale_rows > 0 {
            sync.prune = true;
            continue;
        }

        show(std::slice::from_ref(&summary), output);
        if must_prune && output != OutputFormat::Json {
            show_pruned(&sync.table, &summary, is_first_call);
        }
        return Ok(ExitCode::SUCCESS);
    }
}

/// The client reports its own timeout as a cancellation.
fn is_timeout(status: &tonic::Status) -> bool {
    matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled)
}

fn show_pruned(name: &str, summary: &v1::TableSummary, took_one_call: bool) {
    match summary.last_load {
        Some(load) if took_one_call => say!("{}: {} rows were withdrawn", name, load.deleted),
        // After several calls, the last load may not be the one that has withdrawn the rows.
        _ => say!("{}: {} stale rows remain", name, summary.stale_rows),
    }
    say!("{}: rows of files that are gone are no longer used, even in as-happened training sets", name);
}

fn show(tables: &[v1::TableSummary], output: OutputFormat) {
    if output == OutputFormat::Json {
        return say!("{}", serde_json::json!({ "tables": tables }));
    }
    if tables.is_empty() {
        return say!("the definitions have no tables");
    }

    let row = |summary: &v1::TableSummary| {
        let lag = format!("{:.1}s", summary.lag_micros as f64 / 1e6);
        let arrival =
            summary.arrival_delay_micros.map_or_else(String::new, |micros| format!("{:.1}h", micros as f64 / 3.6e9));
        vec![summary.name.clone(), summary.source.clone(), summary.state.clone(), lag, summary.loader.clone(), arrival]
    };
    table(
        &["table", "source", "state", "lag", "loader", "files came after"],
        &tables.iter().map(row).collect::<Vec<_>>(),
    );

    for summary in tables {
        for line in notes(summary) {
            say!("{}: {}", summary.name, featuregrid_base::terminal::escaped(&line));
        }
    }
}

fn notes(table: &v1::TableSummary) -> impl Iterator<Item = String> {
    let v1::TableSummary { name, reason, warnings, last_load, stale_rows, .. } = table;
    let reason = (!reason.is_empty()).then(|| reason.clone());
    let load =
        last_load.map(|load| format!("last load at {}: {load}", Timestamp(load.time_micros).floor(Span::seconds(1))));
    let stale = (*stale_rows > 0).then(|| {
        format!("{stale_rows} stale rows remain, whose file is gone or whose new row is rejected; `featuregrid tables sync {name} --prune` withdraws them")
    });
    [reason, load, stale]
        .into_iter()
        .flatten()
        .chain(table.derived.iter().flat_map(derived_notes))
        .chain(warnings.iter().map(|warning| format!("warning: {warning}")))
}

/// Notes on a derived source, which extends the events of its `parent` with looked-up values. A lookup is approximate
/// if it was read at a `later` time than its event's, at a `rounded` time, or from a view that was still being computed
/// (`unfilled`). A repair recomputes such lookups.
pub(super) fn derived_notes(derived: &v1::DerivedSummary) -> impl Iterator<Item = String> {
    let v1::DerivedSummary { parent, copied, refused, records_behind, later, rounded, unfilled, filled, .. } = derived;
    let records = format!("{copied} records of `{parent}` copied, {refused} refused, {records_behind} behind");
    let approximate = (derived.needs_repair || later + rounded + unfilled > 0).then(|| {
        let state = if derived.needs_repair { "a repair is due" } else { "no repair is due" };
        format!("approximate lookups so far: {later} later, {rounded} rounded, {unfilled} unfilled; {state}")
    });
    let fill = (*filled > 0).then(|| format!("backfill {} has computed {filled} lookups", derived.fill_index));
    let missed = (derived.missed > 0).then(|| format!("{} lookups found nothing", derived.missed));
    [Some(records), missed, approximate, fill].into_iter().flatten()
}
