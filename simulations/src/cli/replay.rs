//! `featuregrid sim replay`: one plan, with its trace or its report.

use std::path::{Path, PathBuf};

use serde_json::Value as Json;

use super::size::SizeArguments;
use super::{
    CliError, describe, enable_mutation, find_mutation, find_scenario, parse_number, read_plan, replay_command,
    run_recorded, write,
};
use crate::plan::{RunPlan, ScheduledFault};
use crate::report::{RunReport, SimSummaryBuilder};
use crate::timeline::{EVENTS_SHOWN, FaultSpan, MarkedViolation, RunTimeline, RunVerdict};
use crate::world::recording::RunRecording;

/// `featuregrid sim replay`
#[derive(Debug, clap::Args)]
pub struct PlanReplayArguments {
    /// A file saved by `run --save`, or a scenario name.
    what: String,
    /// Random seed for the scenario.
    #[arg(long, value_parser = parse_number, default_value = "0")]
    seed: u64,
    #[command(flatten)]
    size: SizeArguments,
    /// Write every simulation event to this file.
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Write a report with a timeline to this file.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Enable a known bug; needs a build with `--features plants`.
    #[arg(long = "plant")]
    mutation: Option<String>,
}

pub(super) fn run(arguments: &PlanReplayArguments) -> Result<bool, CliError> {
    let PlanReplayArguments { what, seed, size, trace, html, mutation } = arguments;
    enable_mutation(mutation.as_deref().map(find_mutation).transpose()?)?;
    let (plan, replayed) = match find_scenario(what) {
        Ok(scenario) => (size.plan(scenario, *seed), format!("{what} --seed {seed}{}", size.flags())),
        Err(_) if Path::new(what).exists() => (read_plan(Path::new(what))?, what.clone()),
        Err(error) => return Err(error),
    };
    size.check(what)?;
    println!("{}", serde_json::to_string(&plan)?);
    let command = replay_command(&replayed, mutation.as_deref());
    let mut lines = String::new();
    let mut recording = RunRecording::default();
    let is_traced = trace.is_some() || html.is_some();
    let run = run_recorded(&plan, is_traced.then_some(&mut lines), html.is_some().then_some(&mut recording));
    if let Some(path) = trace {
        write(path, lines.as_bytes())?;
    }
    if let Some(path) = html {
        let mut timeline = timeline(&plan, &run, recording, &lines)?;
        timeline.command.clone_from(&command);
        write(path, timeline.to_html().as_bytes())?;
    }
    run.violation.iter().for_each(|violation| describe(violation, &command));
    let mut builder = SimSummaryBuilder::default();
    builder.add(&run);
    println!("{}", serde_json::to_string(&builder.finish(0.0))?);
    Ok(run.violation.is_none())
}

fn timeline(plan: &RunPlan, run: &RunReport, recording: RunRecording, trace: &str) -> Result<RunTimeline, CliError> {
    let RunRecording { mut timeline, whole_at, .. } = recording;
    timeline.title = format!("simulation of {}, seed {}", plan.scenario, plan.seed);
    let cluster = &plan.cluster;
    timeline.notes.push(format!(
        "{} nodes, {} ranges with {} replicas, {} partitions, {} events. Clock, network, log and object store are simulated.",
        cluster.nodes, cluster.ranges, cluster.standbys + 1, cluster.partitions, run.events
    ));
    for fault in &plan.faults {
        let at_ms = u64::from(fault.at_ms);
        let length = fault.kind.clone().duration_mut().map_or(0, |for_ms| *for_ms);
        let ended_ms = (at_ms + u64::from(length)).min(plan.safety_ms.into()).max(at_ms);
        let recovery_ms = whole_at.iter().find(|at| **at >= ended_ms).map(|at| at - ended_ms);
        let target = parameters(fault)?;
        timeline.faults.push(FaultSpan {
            fault: fault.kind.name(),
            target,
            at_ms,
            ended_ms,
            recovery_ms,
            ..FaultSpan::default()
        });
    }
    match &run.violation {
        None => timeline.check(
            "invariants",
            RunVerdict::Passed,
            format!("all held, and {} replies equal the reference implementation", run.reads),
        ),
        Some(violation) => {
            timeline.check(violation.invariant, RunVerdict::Failed, &violation.found);
            let values = violation.found.rsplit_once(" want ").and_then(|(_, values)| values.split_once(" got "));
            // Most lines are the turns of nodes and their messages.
            let is_event = |line: &&str| !matches!(line.split_whitespace().nth(2), Some("acts" | "send"));
            let mut events: Vec<String> =
                trace.lines().rev().filter(is_event).take(EVENTS_SHOWN).map(str::to_owned).collect();
            events.reverse();
            timeline.violation = Some(MarkedViolation {
                at_ms: violation.at_ms,
                description: violation.found.clone(),
                expected: values.map(|(expected, _)| expected.to_owned()),
                served: values.map(|(_, served)| served.to_owned()),
                events,
            });
        }
    }
    timeline.finish(run.simulated_ms);
    Ok(timeline)
}

/// For example `from 1, to 2`.
fn parameters(fault: &ScheduledFault) -> Result<String, CliError> {
    let Json::Object(fields) = serde_json::to_value(&fault.kind)? else { return Ok(String::new()) };
    let shown = fields.iter().filter(|(name, _)| !matches!(name.as_str(), "fault" | "for_ms"));
    let shown: Vec<String> = shown.map(|(name, value)| format!("{name} {value}")).collect();
    Ok(shown.join(", ").replace('"', "").replace(':', " ").replace(',', ", "))
}
