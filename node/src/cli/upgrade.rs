//! `featuregrid upgrade`: raises the format level of a running cluster.
//!
//! The format level is the version of the formats that the cluster writes.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use featuregrid_actors::erasure::earlier_erasure_warning;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::{remark, say};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{LostRows, Plan};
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
    /// How long to wait for the new format level to take effect, and then for the cluster to check whether any table
    /// has missed records from its topic.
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
    if previous < FormatLevel::LOST_ROWS.max(FormatLevel::LOCAL_PARQUET_TIMES).0 {
        // The upgrade has succeeded, also for a caller who may not see the definitions.
        match served(&address).await {
            Ok(served) => {
                print_warnings(&await_flags(&address, &served.plan, wait).await);
                print_warnings(&refill_warnings(&served.plan));
                print_warnings(&zone_warnings(&served.plan));
                print_warnings(&Vec::from_iter(earlier_erasure_warning(&served.plan)));
            }
            Err(_) => remark!(
                "warning: the topics of tables may not be checked for lost records yet; see `featuregrid tables`"
            ),
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Waits until each loader has checked its topic for records that it may have missed, so that their flags are in force
/// when the command ends. Returns warnings that name the sources with lost rows.
async fn await_flags(address: &str, plan: &Plan, wait: Duration) -> Vec<String> {
    let deadline = Instant::now() + wait;
    let mut warnings = Vec::new();
    for source in plan.sources.iter().filter(|source| !source.past.is_pending && source.has_row_topic()) {
        let name = &source.name;
        let mut request = tonic::Request::new(SyncTableRequest { table: name.clone(), ..Default::default() });
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        let is_checked = match client::tables(address, Duration::ZERO).await {
            Ok(mut client) => client.sync_table(request).await.is_ok(),
            Err(_) => false,
        };
        if !is_checked {
            warnings.push(format!(
                "`{name}` may lack flags for lost records until `featuregrid tables sync {name}` succeeds"
            ));
        }
    }

    // A loader reports its loss through a control entry.
    let checked = served(address).await;
    let plan = checked.as_ref().map_or(plan, |checked| &checked.plan);
    for source in plan.sources.iter().filter(|source| source.past.lost_rows.is_some()) {
        warnings.push(format!(
            "{}; if you know that every record was loaded in time, run that command without a snapshot and without --accept",
            LostRows::warning(source)
        ));
    }
    warnings
}

/// Names the derived sources whose stored lookups get their corrections and flags only from a refill.
fn refill_warnings(plan: &Plan) -> Vec<String> {
    let derivations = plan.derivations();
    let looks_up_topic =
        |source: &SourceId| derivations.looked_up(*source).any(|view| plan.source_of(view).has_row_topic());
    let names =
        derivations.derived_sources().into_iter().filter(looks_up_topic).map(|source| &plan.sources[source].name);
    Vec::from_iter(names.map(|name| format!(
        "the lookups that `{name}` stored before the upgrade are not corrected or flagged yet; run `featuregrid apply DEFINITIONS --refill {name}`"
    )))
}

/// Names the tables whose Parquet times may now differ from those that they have served.
fn zone_warnings(plan: &Plan) -> Vec<String> {
    let tables = plan.sources.iter().filter(|source| !source.past.is_pending && source.has_files_with_zones());
    Vec::from_iter(tables.map(|table| format!(
        "table `{0}` reads its files again, because `zone` now applies to Parquet times without a zone; if it has such times, they stay in UTC in rows whose files are gone, and for earlier times of an undated table; restore those files, refill the sources that look it up, and train with --events {0}=PATH",
        table.name
    )))
}
