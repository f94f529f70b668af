//! The command line: arguments, output and exit codes of every command.
//!
//! Results go to stdout, everything else to stderr. With `-o json`, the last line on stdout is a JSON object. The exit
//! code is 0 only if the command succeeded and its checks passed.

mod access;
mod actor;
mod apply;
mod backfill;
mod bench;
mod chaos;
mod child_process;
mod commands;
mod completions;
mod config;
mod confirm;
mod console;
mod definitions;
mod demo;
mod dlq;
mod doctor;
mod erase;
mod errors;
mod eval;
mod event_files;
mod events;
mod explain;
mod feast;
mod get;
mod health;
mod help;
mod bucket_files;
mod huge_pages;
mod import;
mod init;
mod load;
mod members;
mod node;
mod ops;
mod output;
mod produce;
mod progress;
mod push;
mod reference;
mod selection;
mod selftest;
mod serve;
mod setting_flags;
mod sim;
mod sinks;
mod tables;
mod snapshot;
mod sources;
mod spine_flags;
mod state;
mod status;
mod store;
mod store_copy;
mod test;
mod training_set;
mod upgrade;
mod usage;
mod variables;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use featuregrid_base::remark;
use featuregrid_base::secrets::{contains_pem, without_private_keys};
use featuregrid_protocol::mutations::{self, Mutation};
use featuregrid_protocol::time::Span;
use featuregrid_server::config::ADDRESS;
use featuregrid_server::telemetry::logs::LogFormat;

use self::huge_pages::HugePages;

/// The exit code after Ctrl-C or SIGTERM, by the convention of shells.
const INTERRUPTED: u8 = 130;

/// Real-time feature store: windowed features of Kafka events, served over gRPC and HTTP.
#[derive(Debug, Parser)]
#[command(name = "featuregrid", version)]
struct CliArguments {
    /// Format of log lines on stderr.
    ///
    /// FEATUREGRID_LOG sets the log filter, for example `featuregrid=debug`.
    #[arg(long, global = true, value_enum, default_value = "auto", help_heading = "Options for all commands")]
    log_format: LogFormat,
    #[command(subcommand)]
    command: CliCommand,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    /// Generate starter definitions from an event file or a topic.
    ///
    /// Infers the format, the key, the event time and each field's type from a sample, and adds a feature view with a
    /// count and some means. For change data capture, the source gets a `row_key`. If the rows have no clear entity or
    /// time, a table is defined instead. The same sample always gives the same file. A starter case for `featuregrid
    /// test` is written next to it.
    Init(init::InitArguments),
    /// Check a definitions file.
    ///
    /// Prints all errors, or the views with their features and the maximum state size of one entity. That size depends
    /// only on the windows: the maximum number of tiles per level, raw events, the key, and the position in each
    /// partition. A view whose entities could exceed the limit is refused.
    Validate(definitions::ValidateArguments),
    /// Show what a definition change does and how much memory it needs.
    ///
    /// A single file is compared with a running cluster: each change takes effect immediately or after a backfill, and
    /// the file is refused if `apply` would refuse it. With two files, no past events are considered.
    Plan(definitions::plan::PlanArguments),
    /// Evaluate definitions on event files, without a node.
    ///
    /// Prints one JSON object for each row of the spine, in the same order: its keys and `as_of`, then three objects
    /// with an entry for each feature: `features` (value or null), `status`, and `flags` (a list of rounded,
    /// inexact_input, partial_coverage; usually empty).
    Eval(eval::EvalArguments),
    /// Run test cases against definitions, without a node.
    ///
    /// Each case in a `*.test.yaml` file lists events, and reads with their expected values. Each mismatch is printed
    /// with its line and the events that produced it. Exit code 0 only if there are cases and all of them pass.
    Test(test::TestArguments),
    /// Print the JSON schema for definitions files, for use in an editor.
    Schema,
    /// Print the reference page for operators and windows, or test every combination of the two on a node.
    Ops(ops::OpsArguments),
    /// Translate the stream feature views of a Feast repository into definitions. Requires the Python package.
    Feast(feast::FeastArguments),
    /// Run a node.
    ///
    /// The node reads the topics of its definitions and answers reads until it gets SIGTERM or Ctrl-C. Without
    /// --brokers, a file in --data replaces the topics; `featuregrid push` appends to it.
    Serve(serve::ServeArguments),
    /// Check a node's prerequisites before starting it.
    ///
    /// Takes the flags of `featuregrid serve` and checks definitions, topics, certificates, the access file, the object
    /// store, the clock and the addresses of other nodes. Exit code 0 if no check reports BAD.
    Doctor(doctor::DoctorArguments),
    /// Show settings, their defaults and where each value comes from.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Run a node with simulated events and show its features.
    ///
    /// With --verify, every value is compared with the reference implementation.
    Demo(demo::DemoArguments),
    /// Append simulated payments, sensor readings or clicks to a topic.
    ///
    /// Without --rate and --duration, records are appended as fast as the brokers accept them, and their event times
    /// are spread over the last two days. With either flag, records are appended at that rate with the current time.
    Produce(produce::ProduceArguments),
    /// Append one event to a source and show the features before and after it, or append events from files.
    ///
    /// A row of a table, or of a source with `row_key`, is appended without showing features. `tables sync` waits until
    /// it is served.
    Push(push::PushArguments),
    /// Read the features of one entity.
    Get(get::GetArguments),
    /// Explain how an entity's feature value was computed.
    ///
    /// Prints the window and its tiles, or the inputs, from the state. With --events, it also reads the past records,
    /// lists the entity's events, and checks that they yield the same value. Exit code 1 if they do not.
    Explain(explain::ExplainArguments),
    /// Show the newest records of a source, with their decoded fields.
    ///
    /// Records are listed newest first. They are decoded again with the active definitions, and nothing is changed.
    Events(events::EventsArguments),
    /// Show the distributions of served values, and their drift.
    ///
    /// Without a subcommand: for each feature, what all nodes have served in this hour and the previous one.
    Health(health::HealthArguments),
    /// Show when features and services were last read, and by whom.
    Usage(usage::UsageArguments),
    /// Open the web console of a remote cluster.
    ///
    /// The console uses your certificate and token, and runs until Ctrl-C.
    Console(console::ConsoleArguments),
    /// Add point-in-time features to the rows of a spine, for training.
    ///
    /// `-o` names the file that is written. For a result in JSON on stdout use `--report json`.
    TrainingSet(training_set::TrainingSetArguments),
    /// Show a node's ingest progress, its state, and counters that track what happened to each record.
    ///
    /// Exit code 0 only if the accounting balances, no partition is halted and no source is stopped.
    Status(status::StatusArguments),
    /// List the nodes of a cluster.
    Members(members::MembersArguments),
    /// List the key ranges and their owners.
    Ranges(members::RangesArguments),
    /// Move a key range to another node.
    ///
    /// Reads and ingest continue during the move.
    Move(members::MoveArguments),
    /// Move everything off a node before removing it.
    ///
    /// The node also gives up its place in the cluster. SIGTERM hands over the ranges too, but reserves the node's
    /// place for a restart.
    Drain(members::DrainArguments),
    /// Apply new definitions to a running cluster.
    ///
    /// New and changed features are first computed from past events, while the previous definitions are still served.
    /// Then all nodes switch at the printed offsets. To roll back, apply the previous file. The exit code is 3 if
    /// --wait expires before the switch; the backfill then continues.
    Apply(apply::ApplyArguments),
    /// Add past events from files to a source of a running cluster.
    ///
    /// Events come from the files before --until and from the topic from then on, so the two may overlap. The command
    /// returns when reads include the events. A second import replaces the first.
    Import(import::ImportArguments),
    /// Print the definitions of a running cluster.
    Definitions(apply::DefinitionsArguments),
    /// Enable this release's data formats by raising the cluster's format level. Upgrade all nodes first.
    ///
    /// Until then, nodes write only what the previous release reads, and each node can be rolled back. Afterwards the
    /// previous release cannot start. The command fails while any node is too old. Ingest pauses as for `apply`; reads
    /// continue.
    Upgrade(upgrade::UpgradeArguments),
    /// Show the state of the sinks. Subcommands show, verify or resend a sink's records.
    ///
    /// Without a subcommand: state, lag, counts and last error of each sink, across all nodes. A node's counts reset
    /// when it restarts. Exit code 1 if a sink is stopped.
    Sinks(sinks::SinksArguments),
    /// List the sources. Subcommands stop, resume or purge a source.
    ///
    /// Without a subcommand: state, topic, Kafka offsets and gaps of each event source, and the removed sources and
    /// tables whose history is still stored.
    Sources(sources::SourcesArguments),
    /// Show the state of the tables, or wait until one has caught up with its source.
    ///
    /// Without a subcommand: source, state and lag of each table, and why its loader is waiting or refuses to load.
    /// Sources with `row_key` and derived sources have loaders too, and are listed.
    Tables(tables::TablesArguments),
    /// Remove a person's data: all entities and stored records for the given keys.
    ///
    /// Exit code 0 when no read returns the keys. Their records are then removed from the store and the nodes in the
    /// background. Later events start new entities. The keys are also removed from Redis sinks, but topics and source
    /// files are not changed. Each command makes the cluster write full snapshots and read its whole history, so erase
    /// each day's keys in one batch.
    Erase(erase::EraseArguments),
    /// Create API tokens, check an access file, or show your roles.
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// List, show and replay dead-letter records.
    #[command(subcommand)]
    Dlq(dlq::DlqCommand),
    /// List and verify snapshots, or wait for them.
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Copy the object store.
    #[command(subcommand)]
    Store(store_copy::StoreCommand),
    /// Compute a digest for comparing the state of nodes.
    #[command(subcommand)]
    State(state::StateCommand),
    /// Inspect the state of one entity.
    #[command(subcommand)]
    Actor(actor::ActorCommand),
    /// Run a load test: append records and read features at fixed rates.
    ///
    /// Each request is sent at its scheduled time, and its latency is measured from that time. Exit code 0 only if no
    /// read failed and no value differed.
    Load(load::LoadArguments),
    /// Run definitions on a local cluster, inject faults, and check every value.
    ///
    /// Needs nothing but this program. Exit code 0 if all checks passed, 1 if one failed or the cluster did not
    /// recover, 2 for bad input, and 3 if the run is inconclusive.
    Chaos(chaos::ChaosArguments),
    /// Run a node of `featuregrid chaos`.
    #[command(hide = true)]
    ChaosNode(chaos::ChaosNodeArguments),
    /// Check the object store, TLS and the cluster.
    #[command(subcommand)]
    Selftest(selftest::SelftestCommand),
    /// Run benchmarks.
    ///
    /// Each benchmark also measures a baseline (`limit`) or another system in the same run, for comparison.
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Run the deterministic cluster simulator.
    #[command(subcommand)]
    Sim(sim::SimulatorCommand),
    /// Print a completion script for a shell.
    ///
    /// bash: `source <(featuregrid completions bash)`. For zsh and fish, write it to the folder from which the shell
    /// loads completions.
    Completions(completions::CompletionsArguments),
    /// Print the command reference.
    #[command(hide = true)]
    Commands(commands::CommandsArguments),
    /// Print a table for the manual.
    #[command(hide = true)]
    Reference { table: reference::ReferenceTable },
}

/// How results are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ReportFormat {
    /// Plain text.
    #[value(alias = "table")]
    Text,
    /// One JSON object, as the last line.
    Json,
}

/// Parses the command line, or exits with a usage error.
fn parse_arguments() -> CliArguments {
    let matches = help::with_groups(CliArguments::command()).try_get_matches();
    matches.and_then(|matches| CliArguments::from_arg_matches(&matches)).unwrap_or_else(|error| {
        // PEM text begins with hyphens, so it would be quoted as an unknown flag. It may be a private key.
        if contains_pem(&error.to_string()) {
            let advice = "an argument is the content of a PEM file; write the file's path\n";
            clap::Error::raw(error.kind(), advice).exit();
        }
        error.exit()
    })
}

/// Runs the command of this process.
pub fn main() -> ExitCode {
    let arguments = parse_arguments();

    // Log lines would disturb the demo's screen.
    let quiet = matches!(&arguments.command, CliCommand::Demo(demo) if demo.draws());
    featuregrid_server::telemetry::logs::start(arguments.log_format, quiet);

    let has_detailed_exit_code = match &arguments.command {
        CliCommand::Apply(apply) => apply.has_detailed_exit_code(),
        CliCommand::Import(import) => import.detailed_exit_code,
        CliCommand::Tables(tables) => tables.has_detailed_exit_code(),
        _ => false,
    };
    match run(arguments.command) {
        Ok(code) => code,
        Err(error) => {
            remark!("{}", without_private_keys(&format!("{error:#}")));
            errors::exit_code(&error, has_detailed_exit_code)
        }
    }
}

fn run(command: CliCommand) -> anyhow::Result<ExitCode> {
    match command {
        CliCommand::Access(command) => block_on(access::run(command)),
        CliCommand::Console(arguments) => block_on(console::run(arguments)),
        CliCommand::Explain(arguments) => block_on(explain::run(arguments)),
        CliCommand::Events(arguments) => block_on(events::run(arguments)),
        CliCommand::Usage(arguments) => block_on(usage::run(arguments)),
        CliCommand::Health(arguments) => block_on(health::run(arguments)),
        CliCommand::Actor(command) => block_on(actor::run(command)),
        CliCommand::Bench(command) => block_on(bench::run(command)),
        CliCommand::Completions(arguments) => completions::run(&arguments),
        CliCommand::Commands(arguments) => Ok(commands::run(&arguments)),
        CliCommand::Reference { table } => Ok(reference::run(table)),
        CliCommand::Demo(arguments) => block_on(demo::run(arguments)),
        CliCommand::Init(arguments) => init::run(&arguments),
        CliCommand::Eval(arguments) => eval::run(&arguments),
        CliCommand::Test(arguments) => test::run(&arguments),
        CliCommand::Feast(arguments) => feast::run(&arguments),
        CliCommand::Validate(arguments) => definitions::validate(&arguments),
        CliCommand::Plan(arguments) => block_on(definitions::plan::run(arguments)),
        CliCommand::Schema => Ok(definitions::schema()),
        CliCommand::Config(command) => config::run(&command),
        CliCommand::Sim(command) => sim::run(&command),
        CliCommand::TrainingSet(arguments) => {
            HugePages::defer().enable_when_process_is_large();
            training_set::run(&arguments)
        }
        CliCommand::Serve(arguments) => block_on(serve::run(arguments, HugePages::defer(), None)),
        CliCommand::Chaos(arguments) => block_on(chaos::run(arguments)),
        CliCommand::ChaosNode(arguments) => block_on(chaos::run_node(arguments, HugePages::defer())),
        CliCommand::Doctor(arguments) => block_on(doctor::run(arguments)),
        CliCommand::Ops(arguments) => block_on(ops::run(arguments)),
        CliCommand::Produce(arguments) => block_on(produce::run(arguments)),
        CliCommand::Get(arguments) => block_on(get::run(arguments)),
        CliCommand::Selftest(command) => block_on(selftest::perform(command)),
        CliCommand::Snapshot(command) => block_on(snapshot::run(command)),
        CliCommand::Store(command) => block_on(store_copy::run(command)),
        CliCommand::State(command) => block_on(state::run(command)),
        CliCommand::Push(arguments) => block_on(push::run(arguments)),
        CliCommand::Load(arguments) => {
            // `defer` turns transparent huge pages off. Huge pages can stall the load generator, which would be
            // measured as latency of the nodes.
            HugePages::defer();
            block_on(load::run(arguments))
        }
        CliCommand::Apply(arguments) => block_on(apply::run(arguments)),
        CliCommand::Import(arguments) => block_on(import::run(arguments)),
        CliCommand::Definitions(arguments) => block_on(apply::definitions(arguments)),
        CliCommand::Upgrade(arguments) => block_on(upgrade::run(arguments)),
        CliCommand::Members(arguments) => block_on(members::members(arguments)),
        CliCommand::Ranges(arguments) => block_on(members::ranges(arguments)),
        CliCommand::Move(arguments) => block_on(members::move_range(arguments)),
        CliCommand::Drain(arguments) => block_on(members::drain(arguments)),
        CliCommand::Status(arguments) => block_on(status::run(arguments)),
        CliCommand::Sinks(arguments) => block_on(sinks::run(arguments)),
        CliCommand::Sources(arguments) => block_on(sources::run(arguments)),
        CliCommand::Tables(arguments) => block_on(tables::run(arguments)),
        CliCommand::Erase(arguments) => block_on(erase::run(arguments)),
        CliCommand::Dlq(command) => block_on(dlq::run(command)),
    }
}

fn block_on(command: impl Future<Output = anyhow::Result<ExitCode>>) -> anyhow::Result<ExitCode> {
    // A task that replays the log runs for milliseconds at a time. By default, Tokio would poll the sockets only after
    // 61 such turns.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .event_interval(4)
        .thread_keep_alive(featuregrid_base::background::THREAD_KEEP_ALIVE)
        .enable_all()
        .build()
        .context("cannot start threads")?;
    let done = runtime.block_on(command);
    // A thread that hangs in a client library must not keep the process alive.
    runtime.shutdown_timeout(Duration::from_secs(2));
    done
}

/// Warns if this is a `dev` build, the only profile with debug assertions.
fn warn_if_unoptimized() {
    if cfg!(debug_assertions) {
        tracing::warn!(
            "this build is not optimized and is several times slower; for an optimized one, run \
             `cargo install --locked --path node`"
        );
    }
}

fn exit_code(has_passed: bool) -> ExitCode {
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Completes at Ctrl-C or SIGTERM. Never completes if a signal handler cannot be installed.
async fn shutdown_signal() {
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

/// Parses a duration such as `20s` or `5m`.
fn duration(text: &str) -> Result<Duration, String> {
    let span = Span::parse(text).map_err(|error| error.to_string())?;
    Ok(span.to_duration())
}

/// Parses a duration that may be in milliseconds, such as `250ms` or `1s`.
fn millis(text: &str) -> Result<Duration, String> {
    match text.strip_suffix("ms").map(str::parse) {
        Some(Ok(millis)) => Ok(Duration::from_millis(millis)),
        _ => duration(text),
    }
}

/// Enables a deliberate bug, if the build contains them.
fn enable_mutation(name: Option<&str>) -> anyhow::Result<()> {
    mutations::choose(name.map(find_mutation).transpose()?);
    Ok(())
}

fn find_mutation(name: &str) -> anyhow::Result<Mutation> {
    let Some(mutation) = Mutation::ALL.iter().copied().find(|mutation| mutation.name() == name) else {
        let names: Vec<&str> = Mutation::ALL.iter().map(|mutation| mutation.name()).collect();
        bail!("there is no fault `{name}`; available: {}", names.join(", "));
    };
    ensure!(mutations::AVAILABLE, "this build cannot enable the fault `{name}`; build with --features plants");
    Ok(mutation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        CliArguments::command().debug_assert();
    }
}
