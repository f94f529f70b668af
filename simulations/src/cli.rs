//! The `featuregrid sim` command, with its larger subcommands in their own modules. Only this part of
//! the simulator uses threads, files and the real clock; the runs are deterministic.

mod model;
mod replay;
mod seeds;
mod shrink;
mod size;
mod traffic;
mod windows;

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::{Parser, Subcommand, ValueEnum};
use featuregrid_protocol::mutations::{self, Mutation};
use parking_lot::Mutex;
use serde_json::json;
use thiserror::Error;

pub use self::size::parse_ranges;
use crate::plan::RunPlan;
use crate::report::{InvariantViolation, RunReport};
use crate::scenarios::{self, Scenario, erasure};
use crate::sinks::restore;
use crate::windows::golden::{self, GoldenError};
use crate::world::{self, recording::RunRecording};
use crate::{changes, derived, replacement, tables, truncation};

/// Run the deterministic cluster simulator.
#[derive(Debug, Parser)]
#[command(name = "sim")]
pub struct SimCommand {
    #[command(subcommand)]
    subcommand: SimSubcommand,
}

/// The subcommands of `sim`.
#[derive(Debug, Subcommand)]
pub enum SimSubcommand {
    /// List the scenarios and the known bugs that each detects.
    List,
    /// Run a scenario, or all of them in turn, over a range of seeds.
    Run(seeds::SeedRunArguments),
    /// Rerun a plan, either from a saved file or from a scenario and a seed.
    Replay(replay::PlanReplayArguments),
    /// Minimize a failing plan: remove unnecessary faults, and shorten the remaining faults and the run.
    Shrink(shrink::ShrinkArguments),
    /// Count messages and object store requests at several cluster sizes, both when idle and under load.
    Traffic(traffic::TrafficArguments),
    /// Evaluate random definitions on random events, and compare the values with the reference implementation.
    Windows(windows::WindowsArguments),
    /// Explore every sequence of ownership changes for one range and two nodes, within the given bounds.
    Model(model::ModelArguments),
    /// Print a golden file of stored state and values, or check one.
    Golden {
        /// Golden file to check, from this release or an earlier one; without this flag, a new golden file is printed.
        #[arg(long)]
        check: Option<PathBuf>,
    },
    /// Check that each known bug is detected by its scenario. With NAME, check that random seeds detect that bug.
    Plants {
        /// Name of the known bug to check.
        name: Option<String>,
        /// Over which seeds.
        #[command(flatten)]
        options: SeedArguments,
    },
}

/// Seed range, parallelism and output format.
#[derive(Debug, clap::Args)]
pub struct SeedArguments {
    /// Range of seeds, written as A..B (B is excluded).
    #[arg(long, value_parser = parse_seeds)]
    seeds: Option<(u64, u64)>,
    /// Number of threads [default: number of CPUs].
    #[arg(long)]
    jobs: Option<usize>,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Plain text; into a pipe or a file, also one JSON object.
    #[value(alias = "table")]
    Text,
    /// One JSON object, as the last line.
    Json,
}

/// Why a command could not be carried out; nothing was run.
#[derive(Debug, Error)]
enum CliError {
    #[error("there is no scenario `{0}`; `sim list` lists them")]
    Scenario(String),
    #[error("there is no known bug `{0}`; `sim list` lists them")]
    UnknownMutation(String),
    #[error("this build cannot enable known bugs; build with `--features plants`")]
    NoPlants,
    #[error("{path}: {error}")]
    File { path: PathBuf, error: std::io::Error },
    #[error("{path}: {error}")]
    Plan { path: PathBuf, error: String },
    #[error("{0}: the plan violates no invariant; take one that `sim run --save` has written, with the same --plant")]
    Passes(PathBuf),
    #[error(
        "`{0}` has a fixed size; remove --nodes, --ranges, --partitions and --copies, or choose a random scenario such as `everything`"
    )]
    FixedSize(String),
    #[error(transparent)]
    Golden(#[from] GoldenError),
    #[error("cannot print the result as JSON: {0}")]
    Json(#[from] serde_json::Error),
}

fn parse_number(text: &str) -> Result<u64, String> {
    let parsed = match text.strip_prefix("0x") {
        Some(hex) => u64::from_str_radix(hex, 16),
        None => text.parse(),
    };
    parsed.map_err(|_| format!("`{text}` is not a number; write, for example, 17 or 0x11"))
}

fn parse_seeds(text: &str) -> Result<(u64, u64), String> {
    let wrong = || format!("`{text}` is not a range of seeds; write, for example, 0..2000");
    let (from, to) = text.split_once("..").ok_or_else(wrong)?;
    let from = parse_number(from)?;
    let to = parse_number(to)?;
    if from < to { Ok((from, to)) } else { Err(wrong()) }
}

/// Runs `sim` with these arguments, the command's own name first.
pub fn run<I, T>(arguments: I) -> ExitCode
where
    I: IntoIterator<Item = T>,
    T: Into<std::ffi::OsString> + Clone,
{
    match SimCommand::try_parse_from(arguments) {
        Ok(command) => execute(&command.subcommand),
        Err(error) => {
            let _ = error.print();
            ExitCode::from(error.exit_code() as u8)
        }
    }
}

/// Runs a parsed command.
pub fn execute(subcommand: &SimSubcommand) -> ExitCode {
    let done = match subcommand {
        SimSubcommand::List => list(),
        SimSubcommand::Run(arguments) => seeds::run(arguments),
        SimSubcommand::Replay(arguments) => replay::run(arguments),
        SimSubcommand::Shrink(arguments) => shrink::run(arguments),
        SimSubcommand::Traffic(arguments) => {
            traffic::run(arguments);
            Ok(true)
        }
        SimSubcommand::Windows(arguments) => windows::run(arguments),
        SimSubcommand::Model(arguments) => model::run(arguments),
        SimSubcommand::Golden { check } => golden(check.as_deref()),
        SimSubcommand::Plants { name: Some(name), options } => mutation_median(name, options),
        SimSubcommand::Plants { name: None, options } => mutations(options),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("sim: {error}");
            ExitCode::from(2)
        }
    }
}

/// A panic anywhere in a run is a violation like any other.
fn run_recorded<'t>(
    plan: &RunPlan,
    trace: Option<&'t mut String>,
    recording: Option<&'t mut RunRecording>,
) -> RunReport {
    let run = || match &plan.scenario {
        name if name == tables::SCENARIO.name => tables::run(plan.seed, trace),
        name if name == changes::SCENARIO.name => changes::run(plan.seed, trace),
        name if name == erasure::TABLES.name => tables::run_erasures(plan.seed, trace),
        name if name == erasure::CHANGES.name => changes::run_erasures(plan.seed, trace),
        name if name == derived::SCENARIO.name => derived::run(plan.seed, trace),
        name if name == restore::SCENARIO.name => restore::run(plan.seed, trace),
        name if name == replacement::SCENARIO.name => replacement::run(plan.seed, trace),
        name if name == truncation::SCENARIO.name => truncation::run(plan.seed, trace),
        _ => world::run_recorded(plan, trace, recording),
    };
    let run = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run));
    run.unwrap_or_else(|cause| {
        let text = cause.downcast_ref::<String>().map(String::as_str);
        let found = text.or_else(|| cause.downcast_ref::<&str>().copied()).unwrap_or("no message").to_owned();
        let violation = Some(InvariantViolation { invariant: "no_panic", at_ms: 0, found });
        RunReport { violation, ..RunReport::default() }
    })
}

fn run_plan(plan: &RunPlan) -> RunReport {
    run_recorded(plan, None, None)
}

fn read_plan(path: &Path) -> Result<RunPlan, CliError> {
    RunPlan::parse(&read(path)?).map_err(|error| CliError::Plan { path: path.to_owned(), error })
}

fn write_plan(path: &Path, plan: &RunPlan) -> Result<(), CliError> {
    write(path, serde_json::to_string_pretty(plan)?.as_bytes())
}

/// `plan` is a file, or a scenario with its flags.
fn replay_command(plan: &str, mutation: Option<&str>) -> String {
    let mutation = mutation.map(|name| format!(" --plant {name}")).unwrap_or_default();
    format!("featuregrid sim replay {plan}{mutation}")
}

/// Prints the violated invariant, its time, and the command that reproduces it.
fn describe(violation: &InvariantViolation, command: &str) {
    println!("VIOLATED {} at {} ms: {}", violation.invariant, violation.at_ms, violation.found);
    println!("  {command} --trace trace.txt");
}

/// Replaces the last line of a terminal. An empty text clears it.
fn show_progress(text: &str) {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[K{text}");
    }
}

fn list() -> Result<bool, CliError> {
    for scenario in all_scenarios() {
        let mutations: Vec<&str> = scenario.mutations.iter().map(|mutation| mutation.name()).collect();
        let catches = if mutations.is_empty() { String::new() } else { format!(" [detects {}]", mutations.join(", ")) };
        println!("{:<28} {}{catches}", scenario.name, scenario.about);
    }
    Ok(true)
}

#[expect(clippy::disallowed_methods, reason = "the command line's own files")]
fn write(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    // A file appears complete or not at all. A link may lead to a pipe.
    let is_replaced = path.symlink_metadata().ok().is_none_or(|earlier| earlier.is_file());
    let part = if is_replaced { path.with_added_extension("part") } else { path.to_owned() };
    std::fs::write(&part, bytes)
        .and_then(|()| if is_replaced { std::fs::rename(&part, path) } else { Ok(()) })
        .map_err(|error| CliError::File { path: path.to_owned(), error })
}

#[expect(clippy::disallowed_methods, reason = "the command line's own files")]
fn read(path: &Path) -> Result<String, CliError> {
    std::fs::read_to_string(path).map_err(|error| CliError::File { path: path.to_owned(), error })
}

fn golden(file: Option<&Path>) -> Result<bool, CliError> {
    let Some(file) = file else {
        print!("{}", golden::write()?);
        return Ok(true);
    };
    let lines = golden::check(&read(file)?)?;
    println!("{}: {lines} lines hold", file.display());
    Ok(true)
}

/// Default seeds for a mutation's scenario. One should suffice; the rest cover the scenario's variation.
const MUTATION_SEEDS: (u64, u64) = (0, 20);

fn mutations(options: &SeedArguments) -> Result<bool, CliError> {
    let seeds = options.seeds.unwrap_or(MUTATION_SEEDS);
    let mut uncaught = Vec::new();
    let wrong: Vec<&Mutation> = Mutation::ALL.iter().filter(|mutation| mutation.breaks_a_rule()).collect();
    for mutation in &wrong {
        let mutation = *mutation;
        enable_mutation(Some(*mutation))?;
        let caught = match all_scenarios().find(|scenario| scenario.mutations.contains(mutation)) {
            Some(scenario) => first_caught(scenario, seeds),
            None => windows::caught(seeds.0),
        };
        if options.report == Format::Text || caught.is_none() {
            match &caught {
                Some(by) => println!("{:<26} detected by {by}", mutation.name()),
                None => println!("{:<26} NOT DETECTED", mutation.name()),
            }
        }
        if caught.is_none() {
            uncaught.push(mutation.name());
        }
    }
    enable_mutation(None)?;
    if options.report == Format::Text {
        println!("{} known bugs, {} not detected", wrong.len(), uncaught.len());
    }
    println!("{}", json!({ "plants": wrong.len(), "uncaught": uncaught.len(), "names": uncaught }));
    Ok(uncaught.is_empty())
}

/// Describes the first violation that a scenario finds.
fn first_caught(scenario: Scenario, seeds: (u64, u64)) -> Option<String> {
    (seeds.0..seeds.1).find_map(|seed| {
        let violation = run_plan(&(scenario.expand)(seed)).violation?;
        Some(format!("{} in {} seed {seed}", violation.invariant, scenario.name))
    })
}

/// Measures how many random seeds it takes to detect a mutation: the median distance from each seed of the range to the
/// next detecting seed, wrapping around.
fn mutation_median(name: &str, options: &SeedArguments) -> Result<bool, CliError> {
    enable_mutation(Some(find_mutation(name)?))?;
    let seeds = options.seeds.unwrap_or((0, 1_000));
    let (runs, _) = parallel(seeds, options, |seed| run_plan(&(scenarios::random_of(seed).expand)(seed)));
    enable_mutation(None)?;
    let caught: Vec<u64> =
        (seeds.0..).zip(&runs).filter(|(_, run)| run.violation.is_some()).map(|(seed, _)| seed).collect();
    let count = seeds.1 - seeds.0;
    let distance = |from: u64| caught.iter().map(|seed| (seed + count - from) % count + 1).min();
    let mut needed: Vec<u64> = (seeds.0..seeds.1).filter_map(distance).collect();
    needed.sort_unstable();
    let median = needed.get(needed.len() / 2).copied();
    println!(
        "{}",
        json!({
            "plant": name, "plants": 1, "uncaught": u32::from(caught.is_empty()), "seeds": seeds.1 - seeds.0,
            "caught_by": caught.len(), "first_seed": caught.first(), "median_seed": median,
        })
    );
    Ok(!caught.is_empty())
}

fn all_scenarios() -> impl Iterator<Item = Scenario> {
    scenarios::all().into_iter().chain([erasure::TABLES, erasure::CHANGES, erasure::MIXED]).chain([
        tables::SCENARIO,
        changes::SCENARIO,
        derived::SCENARIO,
        replacement::SCENARIO,
        restore::SCENARIO,
        truncation::SCENARIO,
    ])
}

fn find_scenario(name: &str) -> Result<Scenario, CliError> {
    all_scenarios().find(|scenario| scenario.name == name).ok_or_else(|| CliError::Scenario(name.to_owned()))
}

fn find_mutation(name: &str) -> Result<Mutation, CliError> {
    Mutation::ALL
        .iter()
        .find(|mutation| mutation.name() == name)
        .copied()
        .ok_or_else(|| CliError::UnknownMutation(name.to_owned()))
}

fn enable_mutation(mutation: Option<Mutation>) -> Result<(), CliError> {
    if mutation.is_some() && !mutations::AVAILABLE {
        return Err(CliError::NoPlants);
    }
    mutations::choose(mutation);
    Ok(())
}

/// Runs every seed on one of `jobs` threads; results in order of seed, and the busy seconds of all threads.
#[expect(
    clippy::disallowed_methods,
    reason = "threads over seeds and the time they took; every world stays on one thread"
)]
fn parallel(
    seeds: (u64, u64),
    options: &SeedArguments,
    one: impl Fn(u64) -> RunReport + Sync,
) -> (Vec<RunReport>, f64) {
    let jobs = options.jobs.or_else(|| std::thread::available_parallelism().ok().map(Into::into)).unwrap_or(1).max(1);
    let next = AtomicU64::new(seeds.0);
    let done = AtomicU64::new(0);
    let results = Mutex::new((Vec::new(), 0.0));
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                let began = std::time::Instant::now();
                let mut mine = Vec::new();
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.1 {
                        break;
                    }
                    mine.push((seed, one(seed)));
                    show_progress(&format!(
                        "{} of {} seeds",
                        done.fetch_add(1, Ordering::Relaxed) + 1,
                        seeds.1 - seeds.0
                    ));
                }
                let busy = began.elapsed().as_secs_f64();
                let mut results = results.lock();
                results.0.extend(mine);
                results.1 += busy;
            });
        }
    });
    show_progress("");
    let (mut runs, busy) = results.into_inner();
    runs.sort_by_key(|(seed, _)| *seed);
    (runs.into_iter().map(|(_, run)| run).collect(), busy)
}
