//! `featuregrid apply` and `featuregrid definitions`: change and print the definitions of a running cluster.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use featuregrid_base::say;
use featuregrid_protocol::wire::v1::{ActivationOffset, ApplyRequest, ApplyResponse, GetDefinitionsRequest};
use featuregrid_server::{client, files};
use serde_json::{Value, json};

use super::duration;
use super::output::{OutputFormat, table};

/// `featuregrid apply`
#[derive(Debug, clap::Args)]
pub(super) struct ApplyArguments {
    /// Definitions file (YAML); `featuregrid plan` shows beforehand what it changes.
    definitions: PathBuf,
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// How long to wait until the definitions are active.
    #[arg(long, value_parser = duration, default_value = "30s")]
    wait: Duration,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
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

/// The exit code is 0 only if the definitions became active.
pub(super) async fn run(arguments: ApplyArguments) -> anyhow::Result<ExitCode> {
    let ApplyArguments { definitions, address, wait, output } = arguments;
    let file = definitions.display().to_string();
    let definitions = files::definitions(&definitions)?;
    let mut client = client::admin(&address, Duration::ZERO).await?;
    let mut request = tonic::Request::new(ApplyRequest { definitions, file });
    request.set_timeout(wait);
    let ApplyResponse { control_index, at, paused_micros } = match client.apply(request).await {
        Ok(reply) => reply.into_inner(),
        Err(status) => bail!("{}", status.message()),
    };
    let paused_ms = paused_micros as f64 / 1000.0;
    if output == OutputFormat::Json {
        say!("{}", json!({ "control_index": control_index, "paused_ms": paused_ms, "at": offsets_json(&at) }));
        return Ok(ExitCode::SUCCESS);
    }
    say!("definitions {control_index} are active; ingest was paused for {paused_ms} ms");
    let row = |at: &ActivationOffset| vec![at.source.clone(), at.partition.to_string(), at.offset.to_string()];
    table(&["source", "partition", "from offset"], &at.iter().map(row).collect::<Vec<_>>());
    Ok(ExitCode::SUCCESS)
}

fn offsets_json(at: &[ActivationOffset]) -> Vec<Value> {
    at.iter().map(|at| json!({ "source": at.source, "partition": at.partition, "offset": at.offset })).collect()
}

pub(super) async fn definitions(arguments: DefinitionsArguments) -> anyhow::Result<ExitCode> {
    let mut client = client::admin(&arguments.address, Duration::ZERO).await?;
    let versions = match client.get_definitions(GetDefinitionsRequest {}).await {
        Ok(reply) => reply.into_inner().versions,
        Err(status) => bail!("{}", status.message()),
    };
    match arguments.output {
        OutputFormat::Json => versions.iter().for_each(|it| {
            let at = offsets_json(&it.at);
            say!("{}", json!({ "control_index": it.control_index, "at": at, "definitions": it.text }));
        }),
        OutputFormat::Table => versions.last().into_iter().for_each(|it| say!("{}", it.text.trim_end())),
    }
    Ok(ExitCode::SUCCESS)
}
