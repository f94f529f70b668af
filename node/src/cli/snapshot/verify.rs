//! `featuregrid snapshot verify`: checks the integrity of the object store.

use std::process::ExitCode;

use featuregrid_archive::VerifiedFiles;
use featuregrid_base::say;
use featuregrid_base::terminal::escaped;
use featuregrid_object_store::open::open;
use featuregrid_server::cluster::snapshots::inventory::verify::SnapshotVerification;
use featuregrid_server::store::{StoreVerification, verify_store};
use serde_json::json;

use crate::cli::ReportFormat;
use crate::cli::store::StoreArguments;

/// `featuregrid snapshot verify`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct SnapshotVerifyArguments {
    #[command(flatten)]
    store: StoreArguments,
    /// Output format of the summary.
    ///
    /// Damaged objects are always listed as plain text.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

/// Exit code 0 only if nothing is damaged.
pub(super) async fn run(arguments: SnapshotVerifyArguments) -> anyhow::Result<ExitCode> {
    let store = open(&arguments.store.settings()?).await?;
    let verified =
        verify_store(&store, &VerifiedFiles::default(), &mut |damage| say!("damaged: {}", escaped(&damage))).await?;
    let StoreVerification { snapshots: SnapshotVerification { ranges, parts, bytes, .. }, segments, damaged } =
        verified;
    match arguments.report {
        ReportFormat::Text => say!("ranges={ranges} parts={parts} bytes={bytes} damaged={damaged}"),
        ReportFormat::Json => {
            say!(
                "{}",
                json!({ "ranges": ranges, "parts": parts, "bytes": bytes, "segments": segments, "damaged": damaged })
            );
        }
    }
    Ok(if damaged == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
