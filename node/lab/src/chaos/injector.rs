//! Injects faults into a cluster of local processes, one at a time, and waits for each fault's effect and for the
//! recovery. Like a process supervisor, the injector restarts any node that exits unexpectedly.
//!
//! The cluster has recovered when it is *whole*: every running node responds, sees all members, and reports that all
//! ranges are owned and replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use featuregrid_base::crash::CRASH_AT;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::{DrainRequest, WaitDurableRequest};
use featuregrid_simulations::timeline::{FaultSpan, LaneState, RunTimeline, seconds};
use futures_util::future::join_all;
use rustix::process::Signal;
use tonic::transport::Channel;

use super::kills::{KillSchedule, KillTrigger};
use super::node_faults::FaultFiles;
use super::plan::{ChaosFault, ChaosMembers, ChaosStep};
use crate::processes::local_cluster::{LocalCluster, LocalClusterSettings, OwnershipSummary, SINGLE_NODE, name};

/// The minimum duration of a fault, which is longer than it takes to fence a node.
pub const FAULT_DURATION_MIN: Duration = Duration::from_secs(8);
/// Polling does not back off, because this interval is the resolution of the timeline and of the reported times.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of one attempt of a call that waits for the cluster.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A process that has not reached its crash point after this time is killed.
const CRASH_TIMEOUT: Duration = Duration::from_secs(60);
/// What a node logs when it exits because another node has ended its lease.
const FENCED: &str = "the lease is lost";

pub struct FaultInjector {
    pub cluster: LocalCluster,
    pub timeline: RunTimeline,
    pub began: Instant,
    /// How long each fault lasts at least.
    pub fault_duration: Duration,
    /// The timeout of each wait.
    pub patience: Duration,
    pub poll_interval: Duration,
    /// Whether a recovery also waits until all events are in snapshots.
    pub is_thorough: bool,
    /// The extra time allowed for the snapshots of derived sources. With a shorter timeout, each retry would wait for a
    /// newer end of their parent sources, and none would succeed.
    pub derived_delay: Duration,
    /// For each kill and freeze, the time until other nodes owned all ranges.
    pub takeovers: Vec<Duration>,
    /// The number of processes that exited because they were fenced.
    pub fenced: u32,
    /// A description of each exit of a node that was neither stopped nor fenced.
    pub crashes: Vec<String>,
    members: ChaosMembers,
    /// The ownership report of each node that responded to the last poll.
    pub views: BTreeMap<usize, OwnershipSummary>,
    channels: BTreeMap<usize, Channel>,
    stopping: BTreeSet<usize>,
    frozen: Option<usize>,
    /// The length of each node's log when its process began.
    log_starts: BTreeMap<usize, u64>,
}

impl FaultInjector {
    /// `nodes` is the number of nodes that should run between faults.
    #[must_use]
    pub fn new(cluster: LocalCluster, nodes: usize) -> Self {
        Self {
            cluster,
            timeline: RunTimeline::default(),
            began: Instant::now(),
            fault_duration: Duration::ZERO,
            patience: Duration::from_secs(60),
            poll_interval: POLL_INTERVAL,
            is_thorough: false,
            derived_delay: Duration::ZERO,
            takeovers: Vec::new(),
            fenced: 0,
            crashes: Vec::new(),
            members: ChaosMembers::new(nodes),
            views: BTreeMap::new(),
            channels: BTreeMap::new(),
            stopping: BTreeSet::new(),
            frozen: None,
            log_starts: BTreeMap::new(),
        }
    }

    /// Starts a cluster, and waits until it is whole.
    pub async fn start_cluster(settings: LocalClusterSettings<'_>, nodes: usize) -> anyhow::Result<Self> {
        let mut injector = Self::new(LocalCluster::new(settings, nodes)?, nodes);
        injector.start_nodes(1..=nodes).await?;
        Ok(injector)
    }

    /// Starts these nodes, and waits until the cluster is whole with them.
    pub async fn start_nodes(&mut self, nodes: impl IntoIterator<Item = usize>) -> anyhow::Result<()> {
        for node in nodes {
            self.start(node)?;
        }
        self.await_recovery().await
    }

    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// The owners, as one of the nodes sees them.
    #[must_use]
    pub fn owners(&self) -> String {
        self.views.values().next().map_or_else(|| "no node answers".to_owned(), ToString::to_string)
    }

    fn start(&mut self, node: usize) -> anyhow::Result<()> {
        self.log_starts.insert(node, self.cluster.log_file(node).metadata().map_or(0, |file| file.len()));
        self.cluster.start(node)?;
        self.channels.insert(node, self.cluster.channel(node, POLL_TIMEOUT)?);
        Ok(())
    }

    /// Injects the fault of `step`, heals it, and waits for the recovery. Returns the fault's entry in the timeline.
    ///
    /// # Errors
    /// The cluster does not recover.
    pub async fn run(&mut self, step: ChaosStep) -> anyhow::Result<&FaultSpan> {
        let target = step.node.map_or_else(|| "all nodes".to_owned(), name);
        let what = fault_title(step.fault.name(), &target);
        self.await_target(step).await.with_context(|| format!("before {what}"))?;

        let index = self.timeline.faults.len();
        let at_ms = self.now_ms();
        self.timeline.faults.push(FaultSpan {
            fault: step.fault.name(),
            target,
            at_ms,
            ended_ms: at_ms,
            ..FaultSpan::default()
        });

        let ends =
            Instant::now() + if step.fault == ChaosFault::Freeze { FAULT_DURATION_MIN } else { self.fault_duration };
        let nodes = step.node.map_or_else(|| self.cluster.nodes(), |node| vec![node]);
        self.timeline.faults[index].effect = self.inject(step.fault, &nodes, ends).await.context(what.clone())?;
        self.wait_until(|_| Instant::now() >= ends).await?;

        let ended_ms = self.now_ms();
        self.timeline.faults[index].ended_ms = ended_ms;
        self.heal(step, &nodes).await.context(what.clone())?;
        self.await_recovery().await.with_context(|| format!("after {what}"))?;
        self.timeline.faults[index].recovery_ms = Some(self.now_ms() - ended_ms);
        Ok(&self.timeline.faults[index])
    }

    /// Waits until the target node owns ranges, because a fault in a node that has just returned would affect none.
    /// With few ranges, the placement may assign it none at all, so a balanced cluster is accepted too.
    async fn await_target(&mut self, step: ChaosStep) -> anyhow::Result<()> {
        let target = step.node.filter(|_| step.fault != ChaosFault::Join);
        let has_ranges = |injector: &Self| {
            target.is_none_or(|node| injector.views.values().all(|view| view.owned_by(node) > Some(0)))
        };
        self.wait_until(|injector| injector.is_balanced() && has_ranges(injector)).await?;
        self.require(|injector| injector.is_balanced() || has_ranges(injector), "the node gets no ranges").await
    }

    /// Runs one incarnation of the [`SINGLE_NODE`] for each kill. Before each, `on_start` gets the number of kills that
    /// are pending.
    ///
    /// # Errors
    /// The node ends for another reason, or misses too many crash points.
    pub async fn run_kills(&mut self, schedule: &mut KillSchedule, on_start: impl Fn(usize)) -> anyhow::Result<()> {
        while let Some(trigger) = schedule.next_trigger() {
            on_start(schedule.pending());
            schedule.record_kill(self.run_incarnation(trigger).await?);
            ensure!(
                !schedule.is_stuck(),
                "too many processes did not reach the place where they were to be killed; their logs are in {}",
                self.cluster.log_file(SINGLE_NODE).display()
            );
        }
        Ok(())
    }

    /// Runs one process until `trigger` ends it. Returns `false` if the process missed its crash point and was killed
    /// after a timeout.
    async fn run_incarnation(&mut self, trigger: KillTrigger) -> anyhow::Result<bool> {
        let begin = Instant::now();
        let (how, timeout, crash_message) = match trigger {
            KillTrigger::At(point, nth) => {
                self.cluster.environment.insert(CRASH_AT.to_owned(), format!("{}:{nth}", point.name()));
                (format!("{}, occurrence {nth}", point.name()), CRASH_TIMEOUT, Some(point.crash_message()))
            }
            KillTrigger::After(time) => ("running".to_owned(), time, None),
        };
        self.start(SINGLE_NODE)?;
        self.cluster.environment.remove(CRASH_AT);

        let ended = self.cluster.wait_for_exit(SINGLE_NODE, timeout).await?;
        if let Some(status) = ended {
            let log = self.process_log(SINGLE_NODE)?;
            ensure!(
                log.lines().any(|line| Some(line) == crash_message.as_deref()),
                "{}; its log is in {}",
                describe_exit(SINGLE_NODE, status, &log),
                self.cluster.log_file(SINGLE_NODE).display()
            );
        } else {
            self.cluster.kill(SINGLE_NODE).await?;
        }

        let is_as_scheduled = ended.is_some() || crash_message.is_none();
        let missed = if is_as_scheduled { "" } else { ", which was not reached" };
        eprintln!("killed after {:.1} s: {how}{missed}", begin.elapsed().as_secs_f64());
        Ok(is_as_scheduled)
    }

    /// Starts the fault. Returns a description of its effect, or `None` if no effect was observed in time.
    async fn inject(&mut self, fault: ChaosFault, nodes: &[usize], ends: Instant) -> anyhow::Result<Option<String>> {
        let node = nodes[0];
        let owned = self.views.values().find_map(|view| view.owned_by(node)).unwrap_or(0);
        let since = Instant::now();

        Ok(match fault {
            ChaosFault::Kill | ChaosFault::Freeze => {
                if fault == ChaosFault::Kill {
                    self.cluster.kill(node).await?;
                } else {
                    self.cluster.freeze(node).await?;
                    self.frozen = Some(node);
                }
                let is_replaced = self
                    .wait_until(|injector| {
                        injector.is_missed(node) && injector.views.values().all(OwnershipSummary::is_owned)
                    })
                    .await?;
                self.takeovers.push(since.elapsed());
                is_replaced.then(|| {
                    format!("others owned its {owned} ranges after {}", seconds(since.elapsed().as_millis() as u64))
                })
            }
            ChaosFault::KillAll => {
                self.kill_all().await?;
                Some(format!("{} nodes lost their disks", nodes.len()))
            }
            ChaosFault::Join => {
                self.start(node)?;
                let has_joined = self.wait_until(Self::is_balanced).await?;
                self.views
                    .get(&node)
                    .and_then(|view| view.owned_by(node))
                    .filter(|_| has_joined)
                    .map(|owned| format!("it got {owned} ranges"))
            }
            ChaosFault::Drain | ChaosFault::Restart => {
                self.stop(node, fault == ChaosFault::Drain).await?;
                Some(format!("it handed over {owned} ranges"))
            }
            ChaosFault::Isolate | ChaosFault::OneWay => {
                let lost_messages = self.inject_inside(fault, nodes, ends, |injector| injector.is_missed(node)).await?;
                lost_messages.map(|count| format!("{count} messages were lost, and other nodes considered it down"))
            }
            ChaosFault::StoreCut | ChaosFault::StoreOutage | ChaosFault::StoreErrors | ChaosFault::LogStall => self
                .inject_inside(fault, nodes, ends, |_| true)
                .await?
                .map(|count| format!("{count} requests failed or waited")),
        })
    }

    /// Injects a fault that the nodes simulate internally, and waits until `ends`. Returns the number of affected
    /// messages or requests, or `None` if there were none or `is_noticed` did not hold in time.
    async fn inject_inside(
        &mut self,
        fault: ChaosFault,
        nodes: &[usize],
        ends: Instant,
        is_noticed: impl Fn(&Self) -> bool,
    ) -> anyhow::Result<Option<u64>> {
        let files: Vec<FaultFiles> = nodes.iter().map(|node| self.fault_files(*node)).collect();
        for node_files in &files {
            node_files.inject(fault)?;
        }

        let effects = || files.iter().map(FaultFiles::effects).sum::<u64>();
        let has_effect = self.wait_until(|injector| effects() > 0 && is_noticed(injector)).await?;
        self.wait_until(|_| Instant::now() >= ends).await?;
        Ok(has_effect.then(effects))
    }

    async fn heal(&mut self, step: ChaosStep, nodes: &[usize]) -> anyhow::Result<()> {
        let stays = self.members.apply(step);
        for &node in nodes {
            match step.fault {
                ChaosFault::Freeze => {
                    self.frozen = None;
                    self.cluster.signal(node, Signal::CONT)?;
                }
                ChaosFault::Join if !stays => self.stop(node, true).await?,
                ChaosFault::Kill | ChaosFault::KillAll | ChaosFault::Drain | ChaosFault::Restart if stays => {
                    self.start(node)?
                }
                _ => self.fault_files(node).heal()?,
            }
        }
        Ok(())
    }

    /// Kills all nodes and deletes their data folders.
    pub async fn kill_all(&mut self) -> anyhow::Result<()> {
        for node in self.cluster.nodes() {
            self.cluster.kill(node).await?;
            std::fs::remove_dir_all(self.cluster.data_folder(node)).with_context(|| name(node))?;
        }
        Ok(())
    }

    async fn stop(&mut self, node: usize, drains: bool) -> anyhow::Result<()> {
        if drains {
            let mut admin = AdminClient::new(self.cluster.channel(node, self.patience)?);
            admin.drain(DrainRequest::default()).await.with_context(|| format!("cannot drain {}", name(node)))?;
        }
        self.stopping.insert(node);
        self.cluster.signal(node, Signal::TERM)?;
        self.require(|injector| injector.stopping.is_empty(), &format!("{} does not stop", name(node))).await
    }

    /// Waits until the cluster is whole and, with `is_thorough`, until all events are in snapshots.
    ///
    /// # Errors
    /// The cluster is not whole in time.
    async fn await_recovery(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.patience;
        let mut obstacle = String::new();
        while Instant::now() < deadline {
            let is_met = self.wait_until(|injector| injector.is_whole() || Instant::now() >= deadline).await?;
            if !is_met {
                break;
            }
            let Some(&node) = self.views.keys().next().filter(|_| self.is_whole()) else { break };
            if !self.is_thorough {
                return Ok(());
            }

            let mut request = tonic::Request::new(WaitDurableRequest::default());
            let timeout = CALL_TIMEOUT + self.derived_delay;
            request.set_timeout(timeout);
            let durable = AdminClient::new(self.cluster.channel(node, timeout)?).wait_durable(request).await;
            self.poll().await?;
            match durable {
                Ok(_) if self.is_whole() => return Ok(()),
                Ok(_) => {}
                Err(status) => obstacle = format!("; the snapshots lag: {}", status.message()),
            }
        }

        let limit = seconds(self.patience.as_millis() as u64);
        bail!(
            "the cluster did not become healthy within {limit}: {} of {} nodes answer, {}{obstacle}",
            self.views.len(),
            self.cluster.nodes().len(),
            self.owners()
        )
    }

    fn is_whole(&self) -> bool {
        self.views.len() == self.cluster.nodes().len() && self.views.values().all(|view| self.cluster.is_whole(view))
    }

    /// Whether the cluster is whole, and each range is owned where the placement wants it.
    #[must_use]
    pub fn is_balanced(&self) -> bool {
        self.is_whole() && self.views.values().all(|view| view.misplaced == 0)
    }

    /// Whether other nodes respond, and none of them considers `node` a live member.
    fn is_missed(&self, node: usize) -> bool {
        let mut others = self.views.iter().filter(|(other, _)| **other != node).peekable();
        others.peek().is_some() && others.all(|(_, view)| view.owned_by(node).is_none())
    }

    fn fault_files(&self, node: usize) -> FaultFiles {
        FaultFiles::beside(&self.cluster.data_folder(node))
    }

    /// Supervises the nodes until the condition holds, and returns whether it did in time.
    pub async fn wait_until(&mut self, holds: impl Fn(&Self) -> bool) -> anyhow::Result<bool> {
        let deadline = Instant::now() + self.patience.max(FAULT_DURATION_MIN);
        loop {
            self.poll().await?;
            let is_met = holds(self);
            if is_met || Instant::now() >= deadline {
                return Ok(is_met);
            }
            tokio::time::sleep(self.poll_interval).await;
        }
    }

    /// Like [`Self::wait_until`], but fails with `otherwise`.
    pub async fn require(&mut self, holds: impl Fn(&Self) -> bool, otherwise: &str) -> anyhow::Result<()> {
        let is_met = self.wait_until(holds).await?;
        ensure!(is_met, "{otherwise}: {}; the logs are in {}", self.owners(), self.cluster.log_folder.display());
        Ok(())
    }

    /// Handles exited processes, fetches the ownership report of each node, and records the node states in the
    /// timeline.
    async fn poll(&mut self) -> anyhow::Result<()> {
        for (node, status) in self.cluster.reap() {
            self.on_exit(node, status)?;
        }

        let running = self.cluster.nodes();
        let asked = self.channels.iter().filter(|(node, _)| running.contains(node) && self.frozen != Some(**node));
        let views =
            asked.map(|(node, channel)| async move { Some((*node, OwnershipSummary::fetch(channel.clone()).await?)) });
        self.views = join_all(views).await.into_iter().flatten().collect();

        let at_ms = self.now_ms();
        for &node in self.channels.keys() {
            let (state, owned) = match self.views.get(&node).and_then(|view| view.owned_by(node)) {
                Some(owned) => (LaneState::Serving, owned),
                None if self.frozen == Some(node) => (LaneState::Frozen, 0),
                None if running.contains(&node) => (LaneState::Unready, 0),
                None => (LaneState::Down, 0),
            };
            self.timeline.observe_node(node as u32, at_ms, state, owned);
        }
        Ok(())
    }

    fn on_exit(&mut self, node: usize, status: ExitStatus) -> anyhow::Result<()> {
        let was_stopped = self.stopping.remove(&node);
        let log = self.process_log(node)?;
        if log.contains(FENCED) {
            self.fenced += 1;
        } else if !(was_stopped && status.success()) {
            let crash = describe_exit(node, status, &log);
            // Before the first fault, a restart would fail in the same way.
            if self.timeline.faults.is_empty() {
                bail!(crash);
            }
            self.crashes.push(crash);
        }

        if was_stopped { Ok(()) } else { self.start(node) }
    }

    /// What the latest process of the node has logged.
    fn process_log(&self, node: usize) -> std::io::Result<String> {
        let mut log = Vec::new();
        let mut file = std::fs::File::open(self.cluster.log_file(node))?;
        file.seek(SeekFrom::Start(self.log_starts.get(&node).copied().unwrap_or(0)))?;
        file.read_to_end(&mut log)?;
        Ok(String::from_utf8_lossy(&log).into_owned())
    }
}

fn describe_exit(node: usize, status: ExitStatus, log: &str) -> String {
    format!("{} ended with {status}: {}", name(node), log.lines().next_back().unwrap_or_default())
}

/// The name of an injected fault in messages.
pub(crate) fn fault_title(fault: &str, target: &str) -> String {
    format!("{fault} of {target}")
}
