//! `featuregrid snapshot verify`: checks the integrity of all snapshots.

use std::process::ExitCode;

use featuregrid_server::cluster::snapshots::inventory::verify::{SnapshotVerification, verify};
use featuregrid_server::object_store::open::open;
use serde_json::json;

use crate::cli::Report;
use crate::cli::output::say;
use crate::cli::store::StoreArguments;

/// `featuregrid snapshot verify`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Arguments {
    #[command(flatten)]
    store: StoreArguments,
    /// Output format of the summary.
    ///
    /// Damages are always printed as lines.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: Report,
}

/// Exit code 0 only if nothing is damaged.
pub(super) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let store = open(&arguments.store.settings()?).await?;
    let verified = verify(&store, &mut |damage| say!("damaged: {damage}")).await?;
    let SnapshotVerification { ranges, parts, bytes, damaged } = verified;
    match arguments.report {
        Report::Text => say!("ranges={ranges} parts={parts} bytes={bytes} damaged={damaged}"),
        Report::Json => {
            say!("{}", json!({ "ranges": ranges, "parts": parts, "bytes": bytes, "damaged": damaged }));
        }
    }
    Ok(if damaged == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
