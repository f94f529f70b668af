//! `featuregrid snapshot verify`: checks the integrity of all snapshots.

use std::process::ExitCode;

use featuregrid_base::say;
use featuregrid_object_store::open::open;
use featuregrid_server::cluster::snapshots::inventory::verify::{SnapshotVerification, verify};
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
    /// Damages are always printed as lines.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

/// Exit code 0 only if nothing is damaged.
pub(super) async fn run(arguments: SnapshotVerifyArguments) -> anyhow::Result<ExitCode> {
    let store = open(&arguments.store.settings()?).await?;
    let verified = verify(&store, &mut |damage| say!("damaged: {damage}")).await?;
    let SnapshotVerification { ranges, parts, bytes, damaged } = verified;
    match arguments.report {
        ReportFormat::Text => say!("ranges={ranges} parts={parts} bytes={bytes} damaged={damaged}"),
        ReportFormat::Json => {
            say!("{}", json!({ "ranges": ranges, "parts": parts, "bytes": bytes, "damaged": damaged }));
        }
    }
    Ok(if damaged == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
