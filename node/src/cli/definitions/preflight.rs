//! `featuregrid validate --preflight`: what a deployment checks before it changes anything.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::say;
use featuregrid_files::definition_file;
use featuregrid_protocol::definition;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::wire::v1::ApplyRequest;
use featuregrid_server::client;
use featuregrid_server::config::{NodeConfig, effective};
use featuregrid_server::tls::TlsContext;

use crate::cli::backfill::show_changes;
use crate::cli::errors::is_refusal;

/// Planning a backfill lists the event history.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(45);

/// Checks the settings of this process, and whether the cluster at `address` would refuse the file.
pub(super) async fn run(path: &Path, address: &str) -> anyhow::Result<()> {
    let config = NodeConfig::of(&effective(None, &[])?)?;
    // At a first installation, the certificates may be issued later.
    if let Some(tls) = config.tls.filter(|tls| tls.ca.exists()) {
        TlsContext::of_node(tls).context("cannot load the certificates of `tls`")?;
    }
    let text = definition_file::text_and_plan(path)?.0;
    let asked = tokio::time::timeout(CLUSTER_TIMEOUT, refusal(text, path.display().to_string(), address)).await;
    match asked.unwrap_or_else(|_| Err(anyhow!("no reply from {address}"))) {
        Ok(Some(why)) => bail!("the running cluster refuses the definitions: {why}"),
        Ok(None) => say!("the settings and definitions are valid, and the cluster accepts them"),
        Err(error) => say!("the settings and definitions are valid; the cluster was not asked: {error:#}"),
    }
    Ok(())
}

/// An error means that the cluster has not decided.
async fn refusal(definitions: String, file: String, address: &str) -> anyhow::Result<Option<String>> {
    let (served, level) = super::running(address).await?;
    if level < FormatLevel::THREE {
        return Ok(definition::compile_change(&definitions, &file, &served, level).err().map(|why| why.to_string()));
    }
    let request = ApplyRequest { definitions, file, backfill: true, dry_run: true, ..ApplyRequest::default() };
    match client::admin(address, Duration::ZERO).await?.apply(request).await.map_err(ClassifiedError::from) {
        Ok(planned) => show_changes(planned.get_ref()),
        Err(error) if is_refusal(&error) => return Ok(Some(error.to_string())),
        Err(error) => return Err(error.into()),
    }
    Ok(None)
}
