//! `featuregrid demo`: the flags of [`demo`], which runs a node on generated records.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::ValueEnum;
use featuregrid_base::terminal::TerminalStyle;
use featuregrid_lab::demo::{self, DemoEnd, DemoSettings};
use featuregrid_lab::load::workload::SimulatedWorkload;

use super::output::{self, OutputFormat};
use super::store::StoreArguments;
use super::{INTERRUPTED, duration, enable_mutation, exit_code, millis, shutdown_signal};

/// Simulated workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DemoWorkload {
    /// User payments.
    Fraud,
    /// Sensor readings.
    Iot,
    /// Clicks in an online shop.
    Reco,
}

impl DemoWorkload {
    fn workload(self) -> SimulatedWorkload {
        match self {
            Self::Fraud => SimulatedWorkload::Payments,
            Self::Iot => SimulatedWorkload::Sensors,
            Self::Reco => SimulatedWorkload::Clicks,
        }
    }
}

/// `featuregrid demo`
#[derive(Debug, clap::Args)]
pub(super) struct DemoArguments {
    /// Simulated workload.
    #[arg(value_enum, default_value = "fraud")]
    workload: DemoWorkload,
    /// Number of records to generate at startup [default: 20000, or 100000 with --verify].
    #[arg(long)]
    events: Option<u64>,
    /// Random seed for the records.
    #[arg(long, default_value_t = 7)]
    seed: u64,
    /// Check every entity's features against a separate reference implementation, then exit.
    #[arg(long)]
    verify: bool,
    /// Kill the node at least this many times during --verify.
    ///
    /// The node is killed as with kill -9, at each of these points in turn: during an upload, between a part and its
    /// manifest, before the manifest is confirmed, during recovery, and at random. Clients keep reading throughout.
    /// Needs Kafka and a build with `--features plants`.
    #[arg(long, value_name = "N", requires_all = ["verify", "brokers", "data"], value_parser = clap::value_parser!(u32).range(1..=10_000))]
    kills: Option<u32>,
    /// Run a cluster of this many nodes under a load of events and reads. Use --for to set the duration.
    ///
    /// Needs Kafka.
    #[arg(long, value_name = "N", requires = "brokers", conflicts_with_all = ["kills", "events"], value_parser = clap::value_parser!(u16).range(2..=9))]
    nodes: Option<u16>,
    /// Add, drain, restart, kill and freeze nodes during the run.
    #[arg(long, requires = "nodes")]
    chaos: bool,
    /// Kafka bootstrap servers; without them, the log is a local file.
    #[arg(long)]
    brokers: Option<String>,
    /// Kafka topic, which is created if it does not exist [default: payments, raw_readings or user_events, depending on
    /// the workload].
    #[arg(long, requires = "brokers")]
    topic: Option<String>,
    /// Data folder; without it, a temporary folder is used.
    #[arg(long)]
    data: Option<PathBuf>,
    #[command(flatten)]
    store: StoreArguments,
    /// Exit after this time, for example 20s.
    #[arg(long = "for", value_parser = duration)]
    lasts: Option<Duration>,
    /// Deadline for each read [default: 5s (10s with --verify, 1s with --kills, 250ms with --nodes)].
    #[arg(long, value_name = "TIME", value_parser = millis)]
    deadline: Option<Duration>,
    /// Triple the payment amounts after this much time, to demonstrate feature drift.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "1m")]
    shift_after: Duration,
    /// Do not open the console in a browser.
    #[arg(long)]
    no_open: bool,
    /// Inject a known bug, to test that the bug is detected; needs a build with `--features plants`.
    #[arg(long = "plant")]
    mutation: Option<String>,
    /// Output format [default: table on a terminal or with --verify, otherwise json].
    #[arg(short, long, visible_alias = "report", value_enum)]
    output: Option<OutputFormat>,
}

impl DemoArguments {
    /// Whether the demo redraws a table in the terminal.
    pub(super) fn draws(&self) -> bool {
        let style = TerminalStyle::stdout();
        !self.verify && style.redraws && self.output != Some(OutputFormat::Json)
    }

    /// Whether the demo prints JSON lines: on request, or by default if stdout cannot be redrawn.
    fn prints_lines(&self) -> bool {
        self.output.map_or(!TerminalStyle::stdout().redraws, |output| output == OutputFormat::Json)
    }
}

pub(super) async fn run(arguments: DemoArguments) -> anyhow::Result<ExitCode> {
    enable_mutation(arguments.mutation.as_deref())?;
    let settings = DemoSettings {
        prints_lines: arguments.prints_lines(),
        workload: arguments.workload.workload(),
        events: arguments.events,
        seed: arguments.seed,
        verify: arguments.verify,
        kills: arguments.kills,
        nodes: arguments.nodes,
        chaos: arguments.chaos,
        brokers: arguments.brokers,
        topic: arguments.topic,
        data: arguments.data,
        store: arguments.store.optional_settings()?,
        store_flags: arguments.store.overrides(),
        lasts: arguments.lasts,
        deadline: arguments.deadline,
        opens_browser: !arguments.no_open,
        drift_after: arguments.shift_after,
    };

    Ok(match demo::run(&settings, shutdown_signal()).await? {
        DemoEnd::Stopped => ExitCode::SUCCESS,
        DemoEnd::Interrupted => INTERRUPTED.into(),
        DemoEnd::Checked(outcome) => {
            output::report(arguments.output.unwrap_or(OutputFormat::Table), &outcome.report);
            exit_code(outcome.has_passed)
        }
    })
}
