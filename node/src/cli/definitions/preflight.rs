//! `featuregrid validate --preflight`: what a deployment checks before it changes anything.

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::say;
use featuregrid_files::definition_file::{DefinitionInput, LoadedDefinitions};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::wire::v1::{ApplyRequest, GetDefinitionsRequest};
use featuregrid_server::client;
use featuregrid_server::config::{NodeConfig, effective};
use featuregrid_server::tls::TlsContext;

use crate::cli::backfill::{ChangeArguments, show_changes};
use crate::cli::errors::is_refusal;

/// The time limit of one liveness probe. The check itself has no limit, because planning a backfill can take long.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(45);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Checks the settings of this process, and whether the cluster at `address` would refuse the file.
pub(super) async fn run(input: &DefinitionInput, address: &str) -> anyhow::Result<()> {
    let config = NodeConfig::of(&effective(None, &[])?)?;
    // At a first installation, the certificates may be issued later.
    if let Some(tls) = config.tls.filter(|tls| tls.ca.exists()) {
        TlsContext::of_node(tls).context("cannot load the certificates of `tls`")?;
    }

    let files = input.load_and_warn()?;
    // With --only, the files are one team's part of the definitions and may name objects that only the cluster has.
    // Local errors are then not final.
    let local_errors = match files.set.plan() {
        Ok(_) => None,
        Err(errors) if input.is_only => Some(errors),
        Err(errors) => return Err(errors.into()),
    };

    let verdict = tokio::select! {
        verdict = refusal(&files, address) => verdict,
        () = until_silent(address) => Err(anyhow!("no reply from {address}")),
    };
    match verdict {
        Ok(Some(why)) => bail!("the running cluster refuses the definitions: {why}"),
        Ok(None) => say!("the settings and definitions are valid, and the cluster accepts them"),
        Err(error) if let Some(errors) = local_errors => say!(
            "the settings are valid; the cluster was not asked: {error:#}\nwithout it, the definitions are not valid: {errors}"
        ),
        Err(error) => say!("the settings and definitions are valid; the cluster was not asked: {error:#}"),
    }
    Ok(())
}

/// Completes when the node at `address` stops answering probes.
async fn until_silent(address: &str) {
    // Any reply, even an error, shows that the node is alive. Only a failed connection or a timeout counts as silence.
    let probe = async || {
        let mut client = client::admin(address, Duration::ZERO).await?;
        anyhow::Ok(client.get_definitions(GetDefinitionsRequest::LATEST).await)
    };
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        if !matches!(tokio::time::timeout(CLUSTER_TIMEOUT, probe()).await, Ok(Ok(_))) {
            return;
        }
    }
}

/// Returns why the cluster would refuse the definitions, or `None` if it accepts them. An error means that the cluster
/// gave no verdict.
async fn refusal(files: &LoadedDefinitions, address: &str) -> anyhow::Result<Option<String>> {
    let (served, level) = super::running(address).await?;
    let request = match ChangeArguments::default().request(files, level) {
        Ok(request) => ApplyRequest { dry_run: true, ..request },
        Err(why) => return Ok(Some(why.to_string())),
    };
    // The format level tells what all nodes support. Below this level there are no dry runs, so check the change
    // locally.
    if level < FormatLevel::BACKFILLS {
        return Ok(files.set.plan_from_now(&served, level).err().map(|why| why.to_string()));
    }

    match client::admin(address, Duration::ZERO).await?.apply(request).await.map_err(ClassifiedError::from) {
        Ok(planned) => show_changes(planned.get_ref()),
        Err(error) if is_refusal(&error) => return Ok(Some(error.to_string())),
        Err(error) => return Err(error.into()),
    }
    Ok(None)
}
