//! `featuregrid upgrade`: raises the format level of a running cluster.
//!
//! The format level is the version of the formats that the cluster writes.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::say;
use featuregrid_protocol::wire::v1::{UpgradeRequest, UpgradeResponse};
use featuregrid_server::client;
use serde_json::json;

use super::duration;
use super::output::OutputFormat;

/// `featuregrid upgrade`
#[derive(Debug, clap::Args)]
pub(super) struct UpgradeArguments {
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// How long to wait until the level is in force.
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
    Ok(ExitCode::SUCCESS)
}
