//! `featuregrid upgrade`: raises the format level of a running cluster.
//!
//! The format level is the version of the formats that the cluster writes.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::{remark, say};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::LostRows;
use featuregrid_protocol::wire::v1::{SyncTableRequest, UpgradeRequest, UpgradeResponse};
use featuregrid_server::client;
use serde_json::json;

use super::definitions::served;
use super::duration;
use super::output::{OutputFormat, print_warnings};

/// `featuregrid upgrade`
#[derive(Debug, clap::Args)]
pub(super) struct UpgradeArguments {
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// How long to wait until the level is in force, and then for the tables from topics.
    #[arg(long, value_parser = duration, default_value = "60s")]
    wait: Duration,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

/// The exit code is 0 only if the cluster is at the newest level.
pub(super) async fn run(arguments: UpgradeArguments) -> anyhow::Result<ExitCode> {
    let UpgradeArguments { address, wait, output } = arguments;
    let mut client = client::admin(&address, Duration::ZERO).await?;
    let mut request = tonic::Request::new(UpgradeRequest {});
    request.set_timeout(wait);
    let UpgradeResponse { format_level: level, previous_format_level: previous } = match client.upgrade(request).await {
        Ok(reply) => reply.into_inner(),
        Err(status) if status.code() == tonic::Code::Unimplemented => bail!(
            "the node at {address} runs a release that only reads format level 1; restart all nodes with this release, then run `featuregrid upgrade` again"
        ),
        Err(status) => bail!(ClassifiedError::from(status)),
    };

    match output {
        OutputFormat::Json => say!("{}", json!({ "format_level": level, "previous_format_level": previous })),
        OutputFormat::Table if level == previous => say!("the cluster is already at format level {level}"),
        OutputFormat::Table => {
            say!("format level {level} is in force; releases that only read level {previous} can no longer start")
        }
    }
    if previous < FormatLevel::LOST_ROWS.0 {
        await_lost_rows(&address, wait).await;
    }
    if previous < FormatLevel::LOCAL_PARQUET_TIMES.0 {
        warn_of_zones(&address).await;
    }
    Ok(ExitCode::SUCCESS)
}

/// Waits until each loader has checked its topic for records that retention has deleted, so that their flags are in
/// force when the command ends. Names the sources that get such flags.
async fn await_lost_rows(address: &str, wait: Duration) {
    let deadline = Instant::now() + wait;
    let (Ok(before), Ok(mut client)) = (served(address).await, client::tables(address, Duration::ZERO).await) else {
        return remark!(
            "warning: the topics of tables may not be checked for lost records yet; see `featuregrid tables`"
        );
    };

    let sources = before.plan.sources.iter().filter(|source| !source.past.is_pending && source.has_row_topic());
    let names = Vec::from_iter(sources.map(|source| source.name.clone()));
    if names.is_empty() {
        return;
    }

    let mut warnings = vec![format!(
        "earlier releases have not recorded when they missed changes of `{}`, as in an outage or before a change of `topic`, so lookups and training rows of such times can be wrong without a flag; refill the sources that look them up, and leave such times out of training sets",
        names.join("`, `")
    )];
    for name in &names {
        let mut request = tonic::Request::new(SyncTableRequest { table: name.clone(), ..Default::default() });
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        if client.sync_table(request).await.is_err() {
            warnings.push(format!(
                "`{name}` may lack flags for lost records until `featuregrid tables sync {name}` succeeds"
            ));
        }
    }

    let plan = served(address).await.map_or(before.plan, |after| after.plan);
    for source in plan.sources.iter().filter(|source| source.past.lost_rows.is_some()) {
        warnings.push(format!(
            "{}; if you know that every record was loaded in time, run that command without a snapshot and without --accept",
            LostRows::warning(source)
        ));
    }
    print_warnings(&warnings);
}

/// Names the tables whose Parquet times may now differ from those that they have served.
async fn warn_of_zones(address: &str) {
    // The upgrade has succeeded, also for a caller who may not see the definitions.
    let Ok(served) = served(address).await else { return };
    let tables = served.plan.sources.iter().filter(|source| !source.past.is_pending && source.has_files_with_zones());
    print_warnings(&Vec::from_iter(tables.map(|table| format!(
        "table `{0}` reads its files again, because `zone` now applies to Parquet times without a zone; if it has such times, they stay in UTC in rows whose files are gone, and for earlier times of an undated table; restore those files, refill the sources that look it up, and train with --events {0}=PATH",
        table.name
    ))));
}
