//! `featuregrid demo --nodes N`: a local cluster of processes on one topic and one bucket, under load from
//! [`featuregrid_lab::load`]. With `--chaos`, nodes join, leave, are killed and freeze as [`featuregrid_lab::chaos::schedule`] schedules.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_lab::chaos::schedule::{ChaosFault, ChaosSchedule};
use featuregrid_lab::demo::session::ENTITIES;
use featuregrid_lab::load;
use featuregrid_lab::load::{LoadSettings, ReadCounters};
use featuregrid_lab::processes::grid::{LocalCluster, LocalClusterSettings, OwnershipSummary};
use featuregrid_protocol::client::ClientTimeouts;
use featuregrid_server::tls::NodeDialer;
use serde_json::{Value, json};

use super::verify::percentile;
use super::{Arguments, Stage};
use crate::cli::output::{self, Output, say};
use crate::cli::style::thousands;

/// The rates are low because the cluster may share a small machine with its clients.
const EVENTS_PER_SECOND: u64 = 500;
const READS_PER_SECOND: u64 = 100;
const LASTS: Duration = Duration::from_secs(90);
/// Pause between two faults.
const PAUSE: Duration = Duration::from_secs(2);
/// No fault starts with less than this time left, so that the last one ends before the load does.
const TROUBLE_MAX: Duration = Duration::from_secs(20);
/// Long enough for other nodes to take over the ranges of a frozen node.
const FROZEN: Duration = Duration::from_secs(8);

pub(super) async fn run(arguments: &Arguments, stage: Stage, nodes: u16) -> anyhow::Result<ExitCode> {
    let common = LocalClusterSettings {
        folder: &stage.data.path("nodes"),
        definitions: &arguments.definitions(),
        brokers: arguments.brokers.as_deref().unwrap_or_default(),
        store: arguments.store.given(),
        tls: None,
    };
    let mut grid = LocalCluster::new(common, nodes.into())?;
    for node in 1..=usize::from(nodes) {
        grid.start(node)?;
    }
    let begun = grid.settle().await?;
    let counts = Arc::new(ReadCounters::default());
    let settings = LoadSettings {
        workload: arguments.workload.workload(),
        addresses: grid.addresses(),
        events: EVENTS_PER_SECOND,
        reads: READS_PER_SECOND,
        entities: ENTITIES,
        duration: arguments.lasts.unwrap_or(LASTS),
        monotonic: false,
        dial: NodeDialer::default(),
        timeouts: ClientTimeouts::default(),
        seed: arguments.seed,
        counts: Arc::clone(&counts),
    };
    let mut story = Story { begin: Instant::now(), counts, befell: BTreeMap::new(), recoveries: Vec::new() };
    story.tell("the cluster is complete", &begun);
    let until = story.begin + settings.duration;
    let troubling = async {
        if arguments.chaos {
            story.trouble(&mut grid, ChaosSchedule::new(arguments.seed), until).await?;
        }
        Ok(story)
    };
    let (loaded, story) = tokio::try_join!(load::run(settings, stage.log, arguments.verify), troubling)?;
    let (report, comparison) = loaded;
    for it in &comparison.mismatches {
        say!("{it}");
    }
    let held = report.reads.failed == 0 && comparison.differing == 0;
    let report = story.report(serde_json::to_value(report)?, nodes);
    output::report(arguments.output.unwrap_or(Output::Table), &report);
    Ok(if held { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Injects faults, and records their counts and recovery times.
struct Story {
    begin: Instant,
    counts: Arc<ReadCounters>,
    befell: BTreeMap<ChaosFault, u64>,
    /// Time from each failure until live nodes owned all ranges.
    recoveries: Vec<Duration>,
}

impl Story {
    fn tell(&self, what: &str, seen: &OwnershipSummary) {
        let at = self.begin.elapsed().as_secs_f64();
        let ReadCounters { reads, failed } = &*self.counts;
        let reads = reads.load(Ordering::Relaxed);
        let failed = failed.load(Ordering::Relaxed);
        eprintln!("{at:6.1} s  {what:<42} {seen}; {} reads, {failed} failed", thousands(reads));
    }

    async fn trouble(
        &mut self,
        grid: &mut LocalCluster,
        mut schedule: ChaosSchedule,
        until: Instant,
    ) -> anyhow::Result<()> {
        while Instant::now() + TROUBLE_MAX < until {
            tokio::time::sleep(PAUSE).await;
            let (trouble, who) = schedule.next(&grid.nodes());
            *self.befell.entry(trouble).or_default() += 1;
            match trouble {
                ChaosFault::Join => grid.start(who)?,
                ChaosFault::Drain => {
                    grid.drain(who).await?;
                    grid.stop(who).await?;
                }
                ChaosFault::Restart => {
                    grid.stop(who).await?;
                    grid.start(who)?;
                }
                ChaosFault::Kill => {
                    grid.kill(who).await?;
                    self.lost(grid, who, "was killed").await?;
                    grid.start(who)?;
                }
                ChaosFault::Freeze => {
                    let wakes = Instant::now() + FROZEN;
                    grid.freeze(who).await?;
                    self.lost(grid, who, "is frozen").await?;
                    tokio::time::sleep_until(wakes.into()).await;
                    grid.wake(who).await.context("a replaced node must stop")?;
                    grid.start(who)?;
                }
            }
            let what = match trouble {
                ChaosFault::Join => "joined",
                ChaosFault::Drain => "handed over its ranges and left",
                ChaosFault::Restart => "handed over its ranges and restarted",
                ChaosFault::Kill | ChaosFault::Freeze => "is back",
            };
            let seen = grid.settle().await?;
            self.tell(&format!("node-{who} {what}"), &seen);
        }
        Ok(())
    }

    /// Waits until the node's ranges have been taken over.
    async fn lost(&mut self, grid: &LocalCluster, who: usize, how: &str) -> anyhow::Result<()> {
        let since = Instant::now();
        let seen = grid.wait_for_takeover(who).await?;
        self.recoveries.push(since.elapsed());
        self.tell(&format!("node-{who} {how}; others took over"), &seen);
        Ok(())
    }

    /// Adds fault counts and recovery times to the load report.
    fn report(mut self, mut report: Value, nodes: u16) -> Value {
        self.recoveries.sort_unstable();
        report["nodes"] = nodes.into();
        let times = |trouble| self.befell.get(&trouble).copied().unwrap_or(0);
        for (name, trouble) in [
            ("joins", ChaosFault::Join),
            ("drains", ChaosFault::Drain),
            ("restarts", ChaosFault::Restart),
            ("kills", ChaosFault::Kill),
            ("freezes", ChaosFault::Freeze),
        ] {
            report[name] = times(trouble).into();
        }
        let of = |percent| percentile(&self.recoveries, percent);
        report["recovery_ms"] = json!({ "p50": of(50), "max": of(100) });
        report
    }
}
