//! `featuregrid sim run`: a scenario over a range of seeds.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::PathBuf;

use super::size::SizeArguments;
use super::{
    CliError, Format, SeedArguments, describe, enable_mutation, find_mutation, find_scenario, parallel, replay_command,
    run_plan, write_plan,
};
use crate::report::SimSummaryBuilder;
use crate::scenarios::{self, random};

/// `featuregrid sim run`
#[derive(Debug, clap::Args)]
pub struct SeedRunArguments {
    /// A scenario name from `sim list`, or `all`.
    scenario: String,
    #[command(flatten)]
    options: SeedArguments,
    #[command(flatten)]
    size: SizeArguments,
    /// Enable a known bug; needs a build with `--features plants`.
    #[arg(long = "plant")]
    mutation: Option<String>,
    /// Save the plan for each failing seed in this folder.
    #[arg(long)]
    save: Option<PathBuf>,
}

pub(super) fn run(arguments: &SeedRunArguments) -> Result<bool, CliError> {
    let SeedRunArguments { scenario: name, options, size, mutation, save } = arguments;
    enable_mutation(mutation.as_deref().map(find_mutation).transpose()?)?;
    let scenario = (name != "all").then(|| find_scenario(name)).transpose()?;
    size.check(name)?;
    let of_seed = |seed| scenario.unwrap_or_else(|| scenarios::of_seed(seed));
    let seeds = options.seeds.unwrap_or((0, 100));
    let (runs, core_seconds) = parallel(seeds, options, |seed| run_plan(&size.plan(of_seed(seed), seed)));
    let mut builder = SimSummaryBuilder::default();
    let mut table: BTreeMap<&str, [u64; 5]> = BTreeMap::new();
    for (seed, run) in (seeds.0..).zip(&runs) {
        builder.add(run);
        let name = of_seed(seed).name;
        let has_row = scenario.is_some() || random::ALL.iter().any(|random| random.name == name);
        let counts = [1, run.violation.is_some().into(), run.faults.values().sum(), run.events, run.reads];
        let row = table.entry(if has_row { name } else { "scripted" }).or_default();
        row.iter_mut().zip(counts).for_each(|(total, count)| *total += count);

        let Some(violation) = &run.violation else { continue };
        let mut replayed = format!("{name} --seed {seed}{}", size.flags());
        if let Some(folder) = save {
            // A scenario may expand to the plan of another, with another seed.
            let plan = size.plan(of_seed(seed), seed);
            let path = folder.join(format!("{}-{}.json", plan.scenario, plan.seed));
            std::fs::create_dir_all(folder).map_err(|error| CliError::File { path: folder.clone(), error })?;
            write_plan(&path, &plan)?;
            replayed = path.display().to_string();
        }
        describe(violation, &replay_command(&replayed, mutation.as_deref()));
    }
    let summary = builder.finish(core_seconds);
    if options.report == Format::Text {
        print_row("scenario", ["seeds", "violations", "faults", "events", "reads"]);
        table.into_iter().for_each(|(name, counts)| print_row(name, counts));
        println!(
            "{} seeds, {} violations, {} rows lost, {} readings differ, {:.2} simulated hours, trace hash {}",
            summary.seeds,
            summary.violations,
            summary.rows_lost,
            summary.differing,
            summary.simulated_hours,
            summary.trace_hash
        );
    }
    // Programs read the last line, also without `-o json`.
    if options.report == Format::Json || !std::io::stdout().is_terminal() {
        println!("{}", serde_json::to_string(&summary)?);
    }
    Ok(summary.violations == 0 && summary.rows_lost == 0 && summary.differing == 0)
}

fn print_row(name: &str, cells: [impl std::fmt::Display; 5]) {
    println!("{name:<24}{}", cells.map(|cell| format!("{cell:>12}")).concat());
}
