//! The command line: arguments, output and exit codes of every command.
//!
//! Results go to stdout, everything else to stderr. With `-o json`, the last line on stdout is a JSON object. The exit code is 0
//! only if the command succeeded and its checks passed.

mod actor;
mod apply;
mod bench;
mod client;
mod commands;
mod completions;
mod config;
mod definitions;
mod demo;
mod dlq;
mod doctor;
mod eval;
mod get;
mod load;
mod members;
mod node;
mod ops;
mod output;
mod produce;
mod push;
mod selftest;
mod serve;
mod setting_flags;
mod sim;
mod snapshot;
mod state;
mod status;
mod store;
mod style;
mod training_set;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Parser, Subcommand, ValueEnum};
use featuregrid_protocol::mutations::Plant;
use featuregrid_protocol::time::Span;
use featuregrid_server::config::{ADDRESS, RANGES};
use featuregrid_server::telemetry::logs::LogFormat;

/// The exit code after Ctrl-C or SIGTERM, by the convention of shells.
const INTERRUPTED: u8 = 130;

/// Real-time feature store: windowed features of Kafka events, served over gRPC and HTTP.
#[derive(Debug, Parser)]
#[command(name = "featuregrid", version)]
struct Arguments {
    /// Format of log lines on stderr.
    ///
    /// FEATUREGRID_LOG selects the lines, for example `featuregrid=debug`.
    #[arg(long, global = true, value_enum, default_value = "auto")]
    log_format: LogFormat,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check a definitions file.
    ///
    /// Prints all errors, or the views with their features and the largest size that the state of one entity can reach. That size
    /// follows from the windows alone: at most so many tiles of each level, raw events, the key, and the position in each partition.
    /// A view whose entities could exceed the limit is refused.
    Validate(definitions::Validate),
    /// Show what a change of definitions does and how much memory it takes.
    ///
    /// Each changed feature either has its whole history at once, starts empty when the change is applied, or is refused.
    Plan(definitions::Change),
    /// Evaluate definitions on files of events, without a node.
    ///
    /// Prints one JSON object for each row of the spine, in the same order: its keys and `as_of`, then three objects with an entry
    /// for each feature: `features` (value or null), `status`, and `flags` (a list of rounded, inexact_input, partial_coverage;
    /// usually empty).
    Eval(eval::Arguments),
    /// Print the JSON schema of definitions files, for editors.
    Schema,
    /// Print the reference of operators and windows, or test them all on a node.
    Ops(ops::Arguments),
    /// Run a node.
    ///
    /// The node reads the topics of its definitions and answers reads until it gets SIGTERM or Ctrl-C. Without --brokers, a file in
    /// --data replaces the topics; `featuregrid push` appends to it.
    Serve(serve::Arguments),
    /// Check what a node needs before it is started.
    ///
    /// Takes the flags of `featuregrid serve` and checks definitions, topics, certificates, the object store, the clock and the
    /// addresses of other nodes. Exit code 0 if nothing is bad.
    Doctor(doctor::Doctor),
    /// Show settings, their defaults and their origin.
    #[command(subcommand)]
    Config(config::Command),
    /// Run a node with simulated events and show its features.
    ///
    /// With --verify, every value is compared with the reference implementation.
    Demo(demo::Arguments),
    /// Append simulated payments, sensor readings or clicks to a topic.
    ///
    /// Without --rate and --duration, records are appended as fast as the brokers accept them, and their event times are spread over
    /// the last two days. With one of them, records are appended at that rate with the current time.
    Produce(produce::Arguments),
    /// Append one event and show the features of its entity before and after it.
    Push(push::Arguments),
    /// Read the features of one entity.
    Get(get::Arguments),
    /// Add point-in-time features to the rows of a spine, for training.
    ///
    /// `-o` names the file that is written. For a result in JSON on stdout use `--report json`.
    TrainingSet(training_set::Arguments),
    /// Show how far a node has read, its state and its accounting.
    ///
    /// Exit code 0 only if the accounting holds and no partition is halted.
    Status(status::Arguments),
    /// List the nodes of a cluster.
    Members(members::Members),
    /// List the key ranges and their owners.
    Ranges(members::Ranges),
    /// Move a key range to another node.
    ///
    /// Reads and ingest continue.
    Move(members::Move),
    /// Move everything off a node that is to be removed.
    ///
    /// The node also gives up its place in the cluster. SIGTERM hands over the ranges too, but keeps the place free for a restart.
    Drain(members::Drain),
    /// Apply new definitions to a running cluster.
    ///
    /// All nodes pause their log readers until each has reported its offsets; reads continue. New features count the events from the
    /// printed offsets on. To go back, apply the previous file: that is another change, and what it adds begins empty.
    Apply(apply::Arguments),
    /// Print the definitions of a running cluster.
    Definitions(apply::Definitions),
    /// List, show and replay dead-letter records.
    #[command(subcommand)]
    Dlq(dlq::Command),
    /// List and verify snapshots, or wait for them.
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Compare the state of nodes by a digest.
    #[command(subcommand)]
    State(state::Command),
    /// Inspect the state of one entity.
    #[command(subcommand)]
    Actor(actor::Command),
    /// Run a load test: append records and read features at fixed rates.
    ///
    /// Each request is sent at its scheduled time, and its latency counts from then. Exit code 0 only if no read failed and no value
    /// differed.
    Load(load::Arguments),
    /// Check the object store, TLS and the cluster.
    #[command(subcommand)]
    Selftest(selftest::Command),
    /// Run benchmarks.
    ///
    /// Each measures a limit or another system in the same run, for comparison.
    #[command(subcommand)]
    Bench(bench::Command),
    /// Run the deterministic cluster simulator.
    #[command(subcommand)]
    Sim(sim::Command),
    /// Print a completion script for a shell.
    ///
    /// bash: `source <(featuregrid completions bash)`. For zsh and fish, write it to the folder from which the shell loads completions.
    Completions(completions::Arguments),
    /// Print the reference of all commands.
    #[command(hide = true)]
    Commands(commands::Arguments),
}

/// How results are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Report {
    /// Plain text.
    #[value(alias = "table")]
    Text,
    /// One JSON object, as the last line.
    Json,
}

/// Runs the command of this process.
#[must_use]
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // Log lines would disturb the demo's screen.
    let quiet = matches!(&arguments.command, Command::Demo(demo) if demo.draws());
    featuregrid_server::telemetry::logs::start(arguments.log_format, quiet);
    match run(arguments.command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Actor(command) => block_on(actor::run(command)),
        Command::Bench(command) => block_on(bench::run(command)),
        Command::Completions(arguments) => completions::run(&arguments),
        Command::Commands(arguments) => Ok(commands::run(&arguments)),
        Command::Demo(arguments) => block_on(demo::run(arguments)),
        Command::Eval(arguments) => eval::run(&arguments),
        Command::Validate(arguments) => definitions::validate(&arguments),
        Command::Plan(arguments) => definitions::plan(&arguments),
        Command::Schema => Ok(definitions::schema()),
        Command::Config(command) => config::run(&command),
        Command::Sim(command) => sim::run(&command),
        Command::TrainingSet(arguments) => training_set::run(&arguments),
        Command::Serve(arguments) => block_on(serve::run(arguments)),
        Command::Doctor(arguments) => block_on(doctor::run(arguments)),
        Command::Ops(arguments) => block_on(ops::run(arguments)),
        Command::Produce(arguments) => block_on(produce::run(arguments)),
        Command::Get(arguments) => block_on(get::run(arguments)),
        Command::Selftest(command) => block_on(selftest::perform(command)),
        Command::Snapshot(command) => block_on(snapshot::run(command)),
        Command::State(command) => block_on(state::run(command)),
        Command::Push(arguments) => block_on(push::run(arguments)),
        Command::Load(arguments) => block_on(load::run(arguments)),
        Command::Apply(arguments) => block_on(apply::run(arguments)),
        Command::Definitions(arguments) => block_on(apply::definitions(arguments)),
        Command::Members(arguments) => block_on(members::members(arguments)),
        Command::Ranges(arguments) => block_on(members::ranges(arguments)),
        Command::Move(arguments) => block_on(members::move_range(arguments)),
        Command::Drain(arguments) => block_on(members::drain(arguments)),
        Command::Status(arguments) => block_on(status::run(arguments)),
        Command::Dlq(command) => block_on(dlq::run(command)),
    }
}

fn block_on(command: impl Future<Output = anyhow::Result<ExitCode>>) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start threads")?;
    let done = runtime.block_on(command);
    // A thread that hangs in a client library must not keep the process alive.
    runtime.shutdown_timeout(Duration::from_secs(2));
    done
}

/// Completes at Ctrl-C or SIGTERM.
async fn stopped() {
    let Ok(mut terminate) = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) else {
        return std::future::pending().await;
    };
    tokio::select! {
        done = tokio::signal::ctrl_c() => {
            if done.is_err() {
                std::future::pending::<()>().await;
            }
        }
        _ = terminate.recv() => {}
    }
}

/// `20s`, `5m`.
fn duration(text: &str) -> Result<Duration, String> {
    let span = Span::parse(text).map_err(|error| error.to_string())?;
    Ok(Duration::from_micros(span.0.unsigned_abs()))
}

/// The configured budget, or half of the memory that this process may take: a container's, or the machine's.
fn memory_budget(asked: Option<usize>) -> usize {
    const UNKNOWN: usize = 4 << 30;
    let total = || {
        let mut system = sysinfo::System::new().ok()?;
        system.refresh_memory();
        let container = system.cgroup_limits().map_or(u64::MAX, |limits| limits.total_memory);
        usize::try_from(system.total_memory().min(container)).ok()
    };
    asked.unwrap_or_else(|| total().map_or(UNKNOWN, |total| total / 2))
}

/// Enables a deliberate bug, if the build contains them.
fn plant(name: Option<&str>) -> anyhow::Result<()> {
    let Some(name) = name else { return Ok(()) };
    let Some(plant) = Plant::ALL.iter().copied().find(|plant| plant.name() == name) else {
        let names: Vec<&str> = Plant::ALL.iter().map(|plant| plant.name()).collect();
        bail!("there is no fault `{name}`; available: {}", names.join(", "));
    };
    choose(plant)
}

#[cfg(feature = "plants")]
fn choose(plant: Plant) -> anyhow::Result<()> {
    featuregrid_protocol::mutations::choose(Some(plant));
    Ok(())
}

#[cfg(not(feature = "plants"))]
fn choose(plant: Plant) -> anyhow::Result<()> {
    bail!("this build cannot enable the fault `{}`; build with --features plants", plant.name())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Arguments::command().debug_assert();
    }
}
