//! `featuregrid sim shrink`: a smaller plan that breaks the same invariant.

use std::path::PathBuf;

use serde_json::json;

use super::{
    CliError, Format, describe, enable_mutation, find_mutation, read_plan, replay_command, run_plan, show_progress,
    write_plan,
};
use crate::plan::RunPlan;
use crate::shrink::PlanShrinker;
use crate::timeline::seconds;

/// `featuregrid sim shrink`
#[derive(Debug, clap::Args)]
pub struct ShrinkArguments {
    /// File saved by `run --save`.
    plan: PathBuf,
    /// Write the smaller plan to this file.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Stop after this many runs, and keep the best plan found so far.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Enable a known bug; needs a build with `--features plants`.
    #[arg(long = "plant")]
    mutation: Option<String>,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: Format,
}

pub(super) fn run(arguments: &ShrinkArguments) -> Result<bool, CliError> {
    let ShrinkArguments { plan: path, out, runs, mutation, report } = arguments;
    enable_mutation(mutation.as_deref().map(find_mutation).transpose()?)?;
    let original = read_plan(path)?;
    let mut begun = 0;
    let run = |plan: &RunPlan| {
        begun += 1;
        show_progress(&format!("run {begun} of at most {runs}: {} faults", plan.faults.len()));
        run_plan(plan).violation
    };
    let shrunk = PlanShrinker::shrink(original.clone(), *runs, run);
    show_progress("");
    let PlanShrinker { plan, violation, runs, is_exhausted, .. } =
        shrunk.ok_or_else(|| CliError::Passes(path.clone()))?;
    write_plan(out, &plan)?;
    if *report == Format::Json {
        println!(
            "{}",
            json!({ "invariant": violation.invariant, "faults": plan.faults.len(), "safety_ms": plan.safety_ms, "runs": runs, "is_minimal": !is_exhausted })
        );
        return Ok(true);
    }
    let size = |plan: &RunPlan| format!("{} faults in {}", plan.faults.len(), seconds(plan.safety_ms.into()));
    let advice = if is_exhausted { "; more --runs may reduce it further" } else { "" };
    println!("{} became {}, after {runs} runs{advice}", size(&original), size(&plan));
    describe(&violation, &replay_command(&out.display().to_string(), mutation.as_deref()));
    Ok(true)
}
