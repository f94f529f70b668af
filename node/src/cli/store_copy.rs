//! `featuregrid store copy`: copies the object store of a cluster, and verifies the copy.

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use featuregrid_base::terminal::{escaped, redraw_line, thousands};
use featuregrid_base::{remark, say};
use featuregrid_server::store::{CopyProgress, CopyReport, copy_store};
use serde_json::json;

use super::ReportFormat;
use super::store::settings_from_url;

const TERMINAL_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// `featuregrid store`
#[derive(Debug, Subcommand)]
pub(super) enum StoreCommand {
    /// Copy the object store of a cluster, and verify the copy.
    ///
    /// Nodes can keep running. Rerun the command to resume an interrupted copy or refresh an earlier one. Endpoint,
    /// region and encryption of both stores come from the environment or the configuration file. Exit code 0 only if
    /// the copy is complete and intact.
    Copy {
        /// The store of the cluster: s3://BUCKET/PREFIX (also gs:// and az://) or file:///FOLDER.
        from: String,
        /// The destination: an empty prefix or folder, or an earlier copy that no node has used.
        to: String,
        /// Output format of the summary.
        ///
        /// Damaged objects are always listed as plain text.
        #[arg(short, long, value_enum, default_value = "text")]
        output: ReportFormat,
    },
}

pub(super) async fn run(StoreCommand::Copy { from, to, output }: StoreCommand) -> anyhow::Result<ExitCode> {
    let source = settings_from_url(&from, "FROM")?;
    let target = settings_from_url(&to, "TO")?;

    let progress = CopyProgress::default();
    let is_terminal = std::io::stderr().is_terminal();
    let mut copy = std::pin::pin!(copy_store(&source, &target, &progress));
    let report = loop {
        match tokio::time::timeout(if is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL }, &mut copy).await {
            Ok(report) => break report,
            Err(_) if is_terminal => redraw_line(&progress_line(&progress)),
            Err(_) => remark!("{}", progress_line(&progress)),
        }
    };
    if is_terminal {
        redraw_line("");
    }

    let CopyReport { objects, deleted, damage } = report?;
    for line in &damage {
        say!("damaged: {}", escaped(line));
    }
    let damaged = damage.len();
    let copied = progress.objects();
    let bytes = progress.bytes();
    match output {
        ReportFormat::Text => {
            say!("objects={objects} copied={copied} bytes={bytes} deleted={deleted} damaged={damaged}")
        }
        ReportFormat::Json => say!(
            "{}",
            json!({ "objects": objects, "copied": copied, "bytes": bytes, "deleted": deleted, "damaged": damaged })
        ),
    }

    if damaged > 0 {
        remark!(
            "the source or the copy is damaged, so nothing was deleted from the copy; run `featuregrid snapshot verify --store {from}`. If the source has lost an object, the copy may still have it. If the source passes, delete the damaged objects of the copy and run this command again"
        );
    } else if copied < objects {
        remark!(
            "history files, imports and fills that an earlier run has verified were not read again; to check them, run `featuregrid snapshot verify --store {to}`. To repair a damaged file, delete it from the copy and run this command again"
        );
    }
    Ok(super::exit_code(damaged == 0))
}

fn progress_line(progress: &CopyProgress) -> String {
    let step = if progress.is_verifying() { "; verifying the copy" } else { "" };
    format!("copied {} objects, {} MiB{step}", thousands(progress.objects()), thousands(progress.bytes() >> 20))
}
