//! One run of `featuregrid chaos`: starts the cluster, applies the steps under load, and judges the result.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use featuregrid_base::convert::encode;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::terminal::thousands;
use featuregrid_base::{clock, entropy};
use featuregrid_files::schemas::RegistryClient;
use featuregrid_kafka::KafkaCluster;
use featuregrid_object_store::open::open;
use featuregrid_object_store::settings::{StoreLocation, StoreSettings};
use featuregrid_protocol::client::{Client, ClientTimeouts};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::{DerivedPlan, Plan, SourcePlan};
use featuregrid_protocol::wire::v1::activity_client::ActivityClient;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::tables_client::TablesClient;
use featuregrid_protocol::wire::v1::{
    DerivedSummary, GetDigestRequest, GetStatusRequest, ListKeysRequest, ListTablesRequest, SyncTableRequest,
    WaitDurableRequest,
};
use featuregrid_server::cluster::snapshots::inventory::verify::verify;
use featuregrid_server::config::FlagValue;
use featuregrid_server::tls::NodeDialer;
use featuregrid_simulations::timeline::{FaultSpan, RunTimeline, RunVerdict, seconds};
use serde::Serialize;
use tokio::sync::Notify;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::definitions::{self, CONNECTION};
use super::injector::{FAULT_DURATION_MIN, FaultInjector, fault_title};
use super::load::ChaosLoad;
use super::plan::ChaosPlan;
use super::replay::{ChaosReplay, EntityKeys, ReplayOutcome, is_placed_by_lookups};
use super::sample::ChaosSample;
use super::servers::ChaosServers;
use crate::processes::local_cluster::{LocalCluster, LocalClusterSettings, name};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of keys that a node lists.
const LISTED_KEYS: u32 = 100;

/// The flags of `featuregrid chaos`. See that command's help for their meaning.
pub struct ChaosSettings {
    pub plan: ChaosPlan,
    pub definitions: String,
    pub brokers: Option<KafkaCluster>,
    pub store: Option<StoreSettings>,
    pub registry: Option<RegistryClient>,
    /// The environment variables that configure the nodes.
    pub node_settings: Vec<(String, String)>,
    pub mutation: Option<String>,
    pub reads: u64,
    pub deadline: Duration,
    pub recover: Duration,
    pub max_failed_reads: Option<u64>,
    pub max_recovery: Option<Duration>,
    /// The folder for the nodes' data folders and other temporary files.
    pub work_folder: PathBuf,
    pub log_folder: PathBuf,
}

/// The content of `result.json`.
#[derive(Default, Serialize)]
pub struct ChaosResult {
    pub verdict: RunVerdict,
    pub events: usize,
    pub reads: usize,
    pub failed_reads: u64,
    pub compared: u64,
    pub present: u64,
    pub differing: u64,
    #[serde(flatten)]
    pub timeline: RunTimeline,
}

struct ChaosRun<'s> {
    settings: &'s ChaosSettings,
    plan: Arc<Plan>,
    injector: FaultInjector,
    load: Arc<ChaosLoad>,
    /// Declared after the fields that hold clients of these servers, so that the clients are dropped first.
    servers: ChaosServers,
    replayed: ReplayOutcome,
}

/// Runs until the end, or until `stop` completes.
///
/// # Errors
/// Nothing has run, because a folder or a client cannot be created.
pub async fn run(
    settings: &ChaosSettings,
    sample: ChaosSample,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<ChaosResult> {
    let mut run = ChaosRun::new(settings, sample)?;
    let progress = print_progress(Arc::clone(&run.load));
    let ended = tokio::select! {
        ended = run.perform() => Some(ended),
        () = stop => None,
        () = progress => None,
    };

    for node in run.injector.cluster.nodes() {
        // The node may have exited already.
        let _ = run.injector.cluster.kill(node).await;
    }

    let timeline = &mut run.injector.timeline;
    match ended {
        Some(Ok(())) => {}
        Some(Err(error)) => timeline.check("the run ends", RunVerdict::Failed, format!("{error:#}")),
        None => timeline.check("the run ends", RunVerdict::Inconclusive, "it was interrupted"),
    }
    Ok(run.finish().await)
}

/// Prints a progress line periodically, and never returns.
async fn print_progress(load: Arc<ChaosLoad>) {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let log = load.reads.lock();
        let counts = [load.appended(), load.sample.records.len(), log.samples.len(), log.failed.len()];
        let [appended, events, reads, failed] = counts.map(|count| thousands(count as u64));
        let at = seconds(log.began.elapsed().as_millis() as u64);
        eprintln!("{at:>8}  {appended} of {events} events; {reads} reads, {failed} failed");
    }
}

impl<'s> ChaosRun<'s> {
    fn new(settings: &'s ChaosSettings, sample: ChaosSample) -> anyhow::Result<Self> {
        let ChaosSettings { plan: size, work_folder: folder, .. } = settings;
        let run = format!("featuregrid-chaos-{:08x}", entropy::number() as u32);
        let text = definitions::rewrite(&settings.definitions, &run);
        let plan = Arc::new(definition::compile(&text, "the definitions of the run", None, ControlIndex(0))?);

        let servers = ChaosServers::new(&run, settings.brokers.clone(), settings.store.clone(), &folder.join("store"))?;
        let brokers = servers.brokers.brokers();
        let store = vec![FlagValue { name: "store.url", flag: "--store", value: servers.store.location.to_string() }];
        let mut cluster = LocalCluster::new(
            LocalClusterSettings { folder, definitions: &text, brokers, store, tls: None },
            size.nodes,
        )?;
        cluster.ranges = size.ranges;
        cluster.copies = size.copies;
        cluster.log_folder.clone_from(&settings.log_folder);
        // The replay needs the history of the tables.
        cluster.flags.retain(|(flag, _)| *flag != "--history-every");
        cluster.flags.push(("--kafka-group", "off".into()));
        // A repair would change the lookups of replies that the replay has yet to check.
        cluster.flags.push(("--backfill-repair", "off".into()));
        cluster.flags.extend(settings.mutation.iter().map(|name| ("--plant", name.into())));

        cluster.launcher.command = vec!["chaos-node".into()];
        if let Some(millis) = size.store_latency_ms {
            cluster.launcher.command.push(format!("--store-latency={millis}ms").into());
        }
        if servers.is_mock() {
            cluster.launcher.command.push("--mock-brokers".into());
            // The mock lets a fetch wait this long even if records arrive.
            cluster.flags.push(("--kafka-setting", "fetch.wait.max.ms=50".into()));
        }

        // The nodes must not inherit settings from the user's environment.
        let is_setting = |name: &OsString| {
            name.to_str().is_some_and(|name| {
                name != "FEATUREGRID_LOG" && (name.starts_with("FEATUREGRID_") || name.starts_with("OTEL_"))
            })
        };
        cluster.launcher.hidden_variables = std::env::vars_os().map(|(name, _)| name).filter(is_setting).collect();
        let tables = write_tables(&plan, &sample, &folder.join("tables"))?;
        cluster
            .environment
            .insert(format!("FEATUREGRID_CONNECTIONS__{}__URL", CONNECTION.to_uppercase()), tables.to_string());
        cluster.environment.extend(settings.node_settings.iter().cloned());

        let mut injector = FaultInjector::new(cluster, size.nodes);
        injector.fault_duration = FAULT_DURATION_MIN;
        injector.patience = settings.recover;
        injector.is_thorough = true;
        injector.derived_delay = plan.sources.iter().filter_map(|source| source.derived()).map(longest_delay).sum();
        injector.timeline.title = format!("chaos run of {}, seed {}", plan.project, size.seed);
        injector.timeline.notes.push(format!(
            "{} nodes, {} ranges with {} replicas, {} partitions. The log is in {}, and the object store in {}.",
            size.nodes,
            size.ranges,
            size.copies,
            size.partitions,
            if servers.is_mock() { "librdkafka's mock cluster" } else { "Kafka" },
            if matches!(servers.store.location, StoreLocation::Folder(_)) { "a folder" } else { "a bucket" }
        ));

        let load = ChaosLoad::new(Arc::clone(&plan), sample, &servers.brokers, injector.began, size.seed)?;
        Ok(Self { settings, plan, injector, servers, load, replayed: ReplayOutcome::default() })
    }

    async fn perform(&mut self) -> anyhow::Result<()> {
        let ChaosSettings { plan: size, .. } = self.settings;
        self.servers.create_topics(&self.plan, size.partitions).await?;
        self.load.produce(self.load.sample.initial).await?;
        self.injector.start_nodes(1..=size.nodes).await.context("at the start")?;
        self.sync_tables().await?;
        eprintln!("{:>8}  the cluster is healthy", seconds(self.injector.now_ms()));

        let timeouts = ClientTimeouts { deadline: self.settings.deadline, ..ClientTimeouts::default() };
        let client = NodeDialer::default().client(&self.injector.cluster.addresses(), timeouts)?;
        let Some(reads) = self.find_read_rate(&client).await? else {
            let why = "reads fail before the first fault, even at one per second; raise --deadline, lower --nodes and --ranges, or use an optimized build on an idle machine";
            self.injector.timeline.check("the machine carries the load", RunVerdict::Inconclusive, why);
            return Ok(());
        };

        self.apply_steps(client, reads).await?;
        self.injector.timeline.check(
            "the cluster recovers",
            RunVerdict::Passed,
            format!("after each of {} faults", size.steps.len()),
        );

        eprintln!("{:>8}  checking the replies and the state", seconds(self.injector.now_ms()));
        self.check_values().await?;
        self.check_derived_counts().await?;
        self.check_state().await
    }

    /// Returns the rate of `--reads`, or a lower one if the machine cannot sustain it even without faults. Returns
    /// `None` if even one read per second fails.
    async fn find_read_rate(&mut self, client: &Client) -> anyhow::Result<Option<u64>> {
        self.injector.wait_until(FaultInjector::is_balanced).await?;
        let mut rate = self.settings.reads;
        while !self.load.is_carried(client.clone(), rate).await? {
            if rate <= 1 {
                return Ok(None);
            }
            let lower = rate.div_ceil(4);
            let note =
                format!("The machine cannot sustain {rate} reads per second, so the rate is lowered to {lower}.");
            eprintln!("{:>8}  {note}", seconds(self.injector.now_ms()));
            self.injector.timeline.notes.push(note);
            rate = lower;
        }
        Ok(Some(rate))
    }

    async fn apply_steps(&mut self, client: Client, reads: u64) -> anyhow::Result<()> {
        let plan = &self.settings.plan;
        let load = &self.load;
        let ended = Notify::new();
        let steps = async {
            for (at, step) in plan.steps.iter().enumerate() {
                load.begin_step(plan.steps.len() - at);
                let FaultSpan { fault, target, at_ms, effect, recovery_ms, .. } = self.injector.run(*step).await?;
                let title = fault_title(fault, target);
                let effect = effect.as_deref().unwrap_or("no effect");
                let recovery = seconds(recovery_ms.unwrap_or(0));
                eprintln!(
                    "{:>8}  {}/{} {title}: {effect}; whole after {recovery}",
                    seconds(*at_ms),
                    at + 1,
                    plan.steps.len()
                );
            }
            load.end_steps();
            ended.notify_one();
            anyhow::Ok(())
        };
        tokio::try_join!(steps, load.produce(load.sample.records.len()), load.read(client, reads, ended.notified()))
            .map(drop)
    }

    /// Repeats a call at a node until it succeeds or the time for a recovery has passed.
    async fn call<R, T>(
        &mut self,
        what: &str,
        node: usize,
        request: R,
        send: impl AsyncFn(Channel, tonic::Request<R>) -> Result<Response<T>, Status>,
    ) -> anyhow::Result<T>
    where
        R: Clone,
    {
        let deadline = Instant::now() + self.settings.recover;
        let mut backoff = RetryPolicy::TRANSITION.backoff();
        loop {
            let mut request = tonic::Request::new(request.clone());
            request.set_timeout(self.settings.recover.min(Duration::from_secs(30)));
            match send(self.injector.cluster.channel(node, self.settings.recover)?, request).await {
                Ok(reply) => return Ok(reply.into_inner()),
                Err(status)
                    if Instant::now() >= deadline
                        || matches!(status.code(), Code::FailedPrecondition | Code::DataLoss) =>
                {
                    return Err(anyhow!("{what} at {}: {}", name(node), status.message()));
                }
                Err(_) => backoff.pause().await,
            }
            // Poll the nodes, which restarts any that have exited.
            self.injector.wait_until(|_| true).await?;
        }
    }

    fn first_node(&self) -> usize {
        self.injector.cluster.nodes().first().copied().unwrap_or(1)
    }

    async fn sync_tables(&mut self) -> anyhow::Result<()> {
        for table in Arc::clone(&self.plan).sources.iter().filter(|source| source.has_table_log()) {
            let request = SyncTableRequest { table: table.name.clone(), ..SyncTableRequest::default() };
            let send = async |node, request| TablesClient::new(node).sync_table(request).await;
            self.call(&format!("the load of `{}`", table.name), self.first_node(), request, send).await?;
        }
        Ok(())
    }

    async fn check_values(&mut self) -> anyhow::Result<()> {
        self.sync_tables().await?;
        let wait_durable = async |node, request| AdminClient::new(node).wait_durable(request).await;
        let ends = self
            .call("the last snapshots", self.first_node(), WaitDurableRequest::default(), wait_durable)
            .await?
            .token;
        let ends = encode::offsets(ends);

        let timeouts = ClientTimeouts { deadline: self.settings.recover, ..ClientTimeouts::default() };
        let client = NodeDialer::default().client(&self.injector.cluster.addresses(), timeouts)?;
        let mut replies = self.load.read_all(&client, |_| true, self.load.newest(), &ends).await?;
        for (at, view) in Arc::clone(&self.plan).views.iter().enumerate().filter(|(_, view)| is_placed_by_lookups(view))
        {
            let entities = self.listed_entities(&view.name).await?;
            replies.extend(self.load.read_entities(&client, at, entities, self.load.newest(), &ends).await?);
        }
        replies.append(&mut self.load.reads.lock().replies);

        // Which rows of a dated table are loaded depends on the clock.
        let is_undated = |view: usize| {
            self.plan
                .views
                .get(view)
                .and_then(|view| self.plan.source_of(view).table())
                .is_some_and(|table| table.dated.is_none())
        };
        let table_rows = self.load.read_all(&client, is_undated, clock::wall(), &ends).await?;
        if self.plan.sources.iter().any(SourcePlan::has_segments) {
            self.call("the event history", self.first_node(), WaitDurableRequest { history: true }, wait_durable)
                .await?;
        }

        let plan = Arc::clone(&self.plan);
        let load = Arc::clone(&self.load);
        let store = self.servers.store.clone();
        let registry = self.settings.registry.clone();
        let folder = self.settings.work_folder.clone();
        let replay = move || {
            ChaosReplay { plan: &plan, sample: &load.sample, store: &store, registry, folder: &folder }
                .compare(&replies, &table_rows)
        };
        self.replayed = tokio::task::spawn_blocking(replay).await??;

        let ReplayOutcome { compared, present, differing, .. } = self.replayed;
        let verdict = if differing == 0 && present == 0 {
            RunVerdict::Inconclusive
        } else {
            RunVerdict::failed_if(differing > 0)
        };
        let [compared, present, differing] = [compared, present, differing].map(thousands);
        self.injector.timeline.check(
            "values equal a replay",
            verdict,
            format!("{differing} of {compared} differ; {present} are present"),
        );
        Ok(())
    }

    /// Asks a node for recent and busy entities, for a view whose keys cannot be derived from the sample.
    async fn listed_entities(&mut self, view: &str) -> anyhow::Result<BTreeSet<EntityKeys>> {
        let request = ListKeysRequest { view: view.to_owned(), limit: LISTED_KEYS };
        let send = async |node, request| ActivityClient::new(node).list_keys(request).await;
        let listed = self.call(&format!("the keys of `{view}`"), self.first_node(), request, send).await?;
        Ok(listed.recent.into_iter().chain(listed.busy).map(|entity| entity.keys.into_iter().collect()).collect())
    }

    async fn check_derived_counts(&mut self) -> anyhow::Result<()> {
        if self.plan.derivations().derived_sources().is_empty() {
            return Ok(());
        }
        let send = async |node, request| TablesClient::new(node).list_tables(request).await;
        let tables = self.call("the derived sources", self.first_node(), ListTablesRequest {}, send).await?.tables;

        for id in self.plan.derivations().derived_sources() {
            let name = &self.plan.sources[id].name;
            let summary = tables.iter().find(|table| table.name == *name).and_then(|table| table.derived.clone());
            let DerivedSummary { copied, refused, .. } = summary.unwrap_or_default();
            let records = self.load.sample.of_source(self.plan.sources.root_source(id)).len() as u64;
            let verdict = RunVerdict::failed_if(copied + refused != records);
            let detail = format!("`{name}` has copied {copied} and refused {refused} of {records}");
            self.injector.timeline.check("each record is derived one time", verdict, detail);
        }
        Ok(())
    }

    async fn check_state(&mut self) -> anyhow::Result<()> {
        let mut unbalanced = Vec::new();
        for node in self.injector.cluster.nodes() {
            let send = async |node, request| AdminClient::new(node).get_status(request).await;
            let status = self.call("the status", node, GetStatusRequest::default(), send).await?;
            if !status.accounting_holds {
                unbalanced.push(name(node));
            }
        }
        let detail =
            if unbalanced.is_empty() { "on all nodes".to_owned() } else { format!("not on {}", unbalanced.join(", ")) };
        self.injector.timeline.check("accounting holds", RunVerdict::failed_if(!unbalanced.is_empty()), detail);

        let get_digest = async |node, request| AdminClient::new(node).get_digest(request).await;
        let request = GetDigestRequest { at_log_end: true };
        let digest = self.call("the digest", self.first_node(), request, get_digest).await?.sha256;
        self.injector.kill_all().await?;
        let mut damage = None;
        let verified = verify(&open(&self.servers.store).await?, &mut |found| damage = Some(found.to_string())).await?;
        let detail = damage.unwrap_or_else(|| format!("{} parts of {} ranges", verified.parts, verified.ranges));
        self.injector.timeline.check("snapshots are intact", RunVerdict::failed_if(verified.damaged > 0), detail);

        // Use a fresh node number: joins may have used the two numbers after the initial nodes.
        let node = self.settings.plan.nodes + 3;
        self.injector.start_nodes([node]).await.context("with only a new node")?;
        let restored = self.call("the digest", node, request, get_digest).await?.sha256;
        let detail = if restored == digest {
            format!("digest {digest:.16}")
        } else {
            format!("digest {restored}, not {digest}")
        };
        self.injector.timeline.check(
            "a new node restores the state",
            RunVerdict::failed_if(restored != digest),
            detail,
        );
        Ok(())
    }

    /// Adds the checks that need no node, and cleans up after a pass.
    async fn finish(mut self) -> ChaosResult {
        let ChaosSettings { max_failed_reads, max_recovery, log_folder, .. } = self.settings;
        let mut timeline = std::mem::take(&mut self.injector.timeline);
        let (regressions, failures) = {
            let mut reads = self.load.reads.lock();
            timeline.reads = std::mem::take(&mut reads.samples);
            (reads.regressions, reads.failures.clone())
        };
        timeline.violation = self.replayed.violation;
        timeline.finish(self.injector.now_ms());

        let detail =
            format!("{regressions} of {} went back", thousands(self.load.monotonic_reads.load(Ordering::Relaxed)));
        timeline.check("reads are monotonic", RunVerdict::failed_if(regressions > 0), detail);

        let crash = first_panic(log_folder).or_else(|| self.injector.crashes.first().cloned());
        let fenced = format!("{} were fenced and started again", self.injector.fenced);
        timeline.check("no node panics or crashes", RunVerdict::failed_if(crash.is_some()), crash.unwrap_or(fenced));

        let ineffective: Vec<_> = timeline
            .faults
            .iter()
            .filter(|span| span.effect.is_none())
            .map(|span| fault_title(span.fault, &span.target))
            .collect();
        match ineffective[..] {
            [] => timeline.check(
                "each fault has an effect",
                RunVerdict::Passed,
                format!("{} faults", timeline.faults.len()),
            ),
            _ => timeline.check(
                "each fault has an effect",
                RunVerdict::Inconclusive,
                format!("not {}", ineffective.join(", ")),
            ),
        }

        let failed_reads: u64 = failures.values().sum();
        if let Some(limit) = max_failed_reads {
            timeline.check(
                "few reads fail",
                RunVerdict::failed_if(failed_reads > *limit),
                format!("{failed_reads} failed reads; the limit is {limit}"),
            );
        }
        if let Some(limit) = max_recovery.map(|limit| limit.as_millis() as u64) {
            let longest = timeline.faults.iter().filter_map(|fault| fault.recovery_ms).max().unwrap_or(0);
            let detail = format!("the longest took {}; the limit is {}", seconds(longest), seconds(limit));
            timeline.check("recoveries are short", RunVerdict::failed_if(longest > limit), detail);
        }

        timeline
            .notes
            .extend(failures.iter().take(10).map(|(message, count)| format!("{count} reads failed with {message}")));
        if timeline.verdict() == RunVerdict::Passed
            && let Err(error) = self.servers.clean_up().await
        {
            timeline.notes.push(format!("The clean-up failed: {error:#}"));
        }
        if let leftovers @ [_, ..] = &self.servers.leftovers()[..] {
            timeline.notes.push(format!(
                "The run left behind {}. Delete them when you no longer need them.",
                leftovers.join(", ")
            ));
        }

        let ReplayOutcome { compared, present, differing, .. } = self.replayed;
        ChaosResult {
            verdict: timeline.verdict(),
            events: self.load.appended(),
            reads: timeline.reads.len(),
            failed_reads,
            compared,
            present,
            differing,
            timeline,
        }
    }
}

/// The longest time until a record of the parent source is visible in the derived source, with a margin for a busy
/// machine.
fn longest_delay(derived: &DerivedPlan) -> Duration {
    let pauses = derived.lookups.iter().map(|lookup| lookup.wait).chain([derived.every]);
    Duration::from_secs(5) + Duration::from_micros(pauses.map(|pause| pause.0.unsigned_abs()).sum())
}

/// Writes the sample's rows of each file-backed table to a file in `folder`.
fn write_tables(plan: &Plan, sample: &ChaosSample, folder: &Path) -> anyhow::Result<StoreLocation> {
    std::fs::create_dir_all(folder)?;
    for (id, table) in plan.sources.with_ids().filter(|(_, source)| source.files().is_some()) {
        let rows: Vec<&[u8]> =
            sample.of_source(id).into_iter().filter_map(|placed| placed.record.payload.as_deref()).collect();
        std::fs::write(folder.join(definitions::table_file(&table.name)), rows.join(&b'\n'))?;
    }
    Ok(StoreLocation::Folder(folder.to_owned()))
}

fn first_panic(log_folder: &Path) -> Option<String> {
    std::fs::read_dir(log_folder).ok()?.flatten().find_map(|file| {
        let log = String::from_utf8_lossy(&std::fs::read(file.path()).ok()?).into_owned();
        Some(format!("{}: {}", file.file_name().display(), log.lines().find(|line| line.contains("panicked at"))?))
    })
}
