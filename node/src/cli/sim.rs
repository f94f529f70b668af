//! `featuregrid sim`: the simulator's subcommands, and `served`, which writes a simulated run to files.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use featuregrid_archive::HistoryReader;
use featuregrid_base::say;
use featuregrid_lab::served::{write, write_history};
use featuregrid_simulations::served::{self, ServingCoverage};
use serde_json::json;

use super::ReportFormat;

/// `featuregrid sim`
#[derive(Debug, Subcommand)]
pub(super) enum SimulatorCommand {
    /// Simulate a node that receives late events and occasionally crashes, and save the values that it served.
    ///
    /// A training set of these events must reproduce the served values.
    Served {
        /// Random seed for the simulation.
        #[arg(long, default_value_t = 0)]
        seed: u64,
        /// Folder for definitions.yaml, events.parquet, spine.jsonl, as-known.jsonl and as-happened.jsonl.
        #[arg(long)]
        out: PathBuf,
        /// Also write the events as an event history to this object store: s3://BUCKET/PREFIX or file:///FOLDER.
        #[arg(long, value_name = "URL")]
        history: Option<String>,
        /// Output format.
        #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
        report: ReportFormat,
    },
    #[command(flatten)]
    World(featuregrid_simulations::cli::SimSubcommand),
}

pub(super) fn run(command: &SimulatorCommand) -> anyhow::Result<ExitCode> {
    let (seed, out, history, report) = match command {
        SimulatorCommand::World(what) => return Ok(featuregrid_simulations::cli::execute(what)),
        SimulatorCommand::Served { seed, out, history, report } => (*seed, out, history, *report),
    };

    let run = served::run(seed)?;
    write(&run, out)?;
    if let Some(url) = history {
        write_history(&run, &HistoryReader::open(&super::store::settings_from_url(url, "--history")?)?)?;
    }

    // The numbers of reads that had a rounded time, were refused as too old, or differ when late events are included.
    let ServingCoverage { rounded, out_of_range, corrected } = run.marks();
    let served = run.reads.len();
    let restarts = run.restarts;
    let late_corrections = run.late_corrections;
    match report {
        ReportFormat::Json => say!(
            "{}",
            json!({
                "seed": seed, "records": run.log.len(), "late": run.late, "served": served, "restarts": restarts,
                "late_corrections": late_corrections, "rounded": rounded, "out_of_range": out_of_range,
                "corrected": corrected,
            })
        ),
        ReportFormat::Text => say!(
            "{served} reads served of {} records, {restarts} crashes, {late_corrections} late corrections; {corrected} reads differ in as-happened mode; {}",
            run.log.len(),
            out.display()
        ),
    }
    Ok(ExitCode::SUCCESS)
}
