//! A cluster of local child processes: starts, stops, kills and freezes nodes, and waits for ownership to settle.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_object_store::local::LocalStore;
use featuregrid_object_store::object::ObjectStore as _;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::{DrainRequest, GetMembersRequest, GetRangesRequest, Member, Range};
use featuregrid_server::cluster::gossip::ClusterKeyring;
use featuregrid_server::config::FlagValue;
use featuregrid_server::tls::{NodeDialer, TlsContext, TlsSettings};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::process::Child;
use tonic::transport::{Channel, Endpoint};

use super::{NodeLauncher, ReservedPort};
use crate::cpu;

/// Few enough ranges that a small machine snapshots all of them in seconds.
pub const RANGES: u32 = 64;
/// Replicas per range.
const REPLICAS: usize = 2;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The ports of a node; they stay the same across restarts.
struct NodePorts {
    listen: ReservedPort,
    gossip: ReservedPort,
}

impl NodePorts {
    fn reserve() -> std::io::Result<Self> {
        Ok(Self { listen: ReservedPort::reserve()?, gossip: ReservedPort::reserve()? })
    }
}

/// The settings shared by all nodes.
pub struct LocalClusterSettings<'a> {
    /// The parent of the nodes' data folders.
    pub folder: &'a Path,
    pub definitions: &'a str,
    pub brokers: &'a str,
    /// Flags of the object store. If empty, a shared folder is used.
    pub store: Vec<FlagValue>,
    /// TLS settings of nodes and clients.
    pub tls: Option<TlsSettings>,
}

pub struct LocalCluster {
    launcher: NodeLauncher,
    /// Flags shared by all nodes.
    flags: Vec<(&'static str, OsString)>,
    key: String,
    dial: NodeDialer,
    folder: PathBuf,
    /// The shared folder, if no object store was configured.
    shared: Option<LocalStore>,
    ports: BTreeMap<usize, NodePorts>,
    running: BTreeMap<usize, Child>,
}

impl LocalCluster {
    /// Prepares the folder. Nothing runs yet.
    pub fn new(settings: LocalClusterSettings<'_>, nodes: usize) -> anyhow::Result<Self> {
        let LocalClusterSettings { folder, definitions: text, brokers, store, tls } = settings;
        std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        let definitions = folder.join("definitions.yaml");
        std::fs::write(&definitions, text).with_context(|| definitions.display().to_string())?;
        let node_ports = |node| Ok((node, NodePorts::reserve()?));
        let ports = (1..=nodes).map(node_ports).collect::<std::io::Result<BTreeMap<_, _>>>()?;
        let seeds = ports.values().map(|node_ports| node_ports.gossip.address.as_str()).collect::<Vec<_>>().join(",");
        let mut flags: Vec<(&'static str, OsString)> = vec![
            ("--definitions", definitions.into()),
            ("--brokers", brokers.into()),
            ("--ranges", RANGES.to_string().into()),
            ("--copies", REPLICAS.to_string().into()),
            ("--seeds", seeds.into()),
            ("--snapshot-interval", "5s".into()),
            ("--history-every", "off".into()),
            ("--feast", "off".into()),
            ("--metrics", "off".into()),
            ("--console", "off".into()),
            ("--health-every", "5s".into()),
        ];
        let shared = if store.is_empty() { Some(LocalStore::open(&folder.join("store"))?) } else { None };
        flags.extend(shared.iter().map(|shared| ("--store", shared.location().into())));
        flags.extend(store.into_iter().map(|given| (given.flag, OsString::from(given.value))));
        if let Some(TlsSettings { ca, identity: Some(own), name }) = &tls {
            let files = [("--tls-ca", ca), ("--tls-certificate", &own.certificate), ("--tls-key", &own.key)];
            flags.extend(files.map(|(flag, file)| (flag, file.into())));
            flags.push(("--tls-name", name.into()));
        }
        let launcher = NodeLauncher::new()?;
        let key = ClusterKeyring::new_key();
        let folder = folder.to_owned();
        let dial = NodeDialer::new(tls.map(TlsContext::load).transpose()?);
        Ok(Self { launcher, flags, key, dial, folder, shared, ports, running: BTreeMap::new() })
    }

    /// Starts or restarts a node.
    pub fn start(&mut self, node: usize) -> anyhow::Result<()> {
        let node_ports = match self.ports.entry(node) {
            Entry::Occupied(node_ports) => node_ports.into_mut(),
            Entry::Vacant(free) => free.insert(NodePorts::reserve()?),
        };
        let own: [(&str, OsString); 4] = [
            ("--name", name(node).into()),
            ("--data", self.folder.join(name(node)).into()),
            ("--listen", node_ports.listen.address.clone().into()),
            ("--gossip", node_ports.gossip.address.clone().into()),
        ];
        let flags = self.flags.iter().cloned().chain(own).collect::<Vec<_>>();
        let log_file = self.folder.join(format!("{}.log", name(node)));
        let child = self.launcher.start(&flags, &[("FEATUREGRID_GOSSIP__KEYS", self.key.clone())], &log_file)?;
        self.running.insert(node, child);
        Ok(())
    }

    /// The numbers of the running nodes.
    pub fn nodes(&self) -> Vec<usize> {
        self.running.keys().copied().collect()
    }

    /// The client addresses of the running nodes.
    pub fn addresses(&self) -> Vec<String> {
        self.running.keys().filter_map(|node| Some(self.ports.get(node)?.listen.address.clone())).collect()
    }

    /// Drains a node for permanent removal.
    pub async fn drain(&self, node: usize) -> anyhow::Result<()> {
        let node_ports = self.ports.get(&node).context("there is no such node")?;
        let endpoint = Endpoint::from_shared(format!("http://{}", node_ports.listen.address))?;
        let mut admin = AdminClient::new(self.dial.connect_lazy(&endpoint));
        admin.drain(DrainRequest::default()).await.context("cannot drain a node")?;
        Ok(())
    }

    /// Stops a node with SIGTERM and waits until it has transferred its ranges and exited.
    pub async fn stop(&mut self, node: usize) -> anyhow::Result<()> {
        self.signal(node, Signal::TERM)?;
        let status = self.wait_for_exit(node).await?;
        if !status.success() {
            bail!("{} ended with {status}; its log is in {}", name(node), self.folder.display());
        }
        Ok(())
    }

    pub async fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        self.signal(node, Signal::KILL)?;
        self.wait_for_exit(node).await.map(drop)
    }

    /// Suspends a node with SIGSTOP. With a shared folder as the store, this happens between writes: otherwise the node
    /// would block all other writers, which cannot happen with a bucket.
    pub async fn freeze(&self, node: usize) -> anyhow::Result<()> {
        let process = self.process(node)?;
        let stop = move || {
            kill_process(process, Signal::STOP)?;
            waitid(WaitId::Pid(process), WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT)?;
            Ok(())
        };
        let shared = self.shared.clone();
        let stopped = move || shared.map_or_else(stop, |store| store.between_writes(stop));
        tokio::task::spawn_blocking(stopped).await?.with_context(|| name(node))
    }

    /// Resumes a frozen node and waits until it exits because it was replaced.
    pub async fn wake(&mut self, node: usize) -> anyhow::Result<()> {
        self.signal(node, Signal::CONT)?;
        self.wait_for_exit(node).await.map(drop)
    }

    fn signal(&self, node: usize, signal: Signal) -> anyhow::Result<()> {
        kill_process(self.process(node)?, signal).with_context(|| name(node))
    }

    fn process(&self, node: usize) -> anyhow::Result<Pid> {
        let process = self.running.get(&node).and_then(Child::id);
        process.and_then(|id| Pid::from_raw(id as i32)).with_context(|| self.unexpected_exit_message(node))
    }

    async fn wait_for_exit(&mut self, node: usize) -> anyhow::Result<ExitStatus> {
        let mut child = self.running.remove(&node).with_context(|| self.unexpected_exit_message(node))?;
        let ended = tokio::time::timeout(WAIT_TIMEOUT, child.wait()).await;
        Ok(ended.with_context(|| format!("{} does not stop", name(node)))??)
    }

    fn unexpected_exit_message(&self, node: usize) -> String {
        format!("{} ended unexpectedly; its log is in {}", name(node), self.folder.display())
    }

    /// Waits until all running nodes are members, and every range has an owner and all its replicas.
    pub async fn settle(&self) -> anyhow::Result<OwnershipSummary> {
        let nodes = self.running.len();
        let copies = REPLICAS.min(self.running.len()) as u32;
        let is_whole = |summary: &OwnershipSummary| {
            summary.owned.len() == nodes && summary.is_owned() && summary.held >= RANGES * copies
        };
        self.wait_until(None, is_whole).await.context("the cluster is not complete")
    }

    /// Waits until all ranges are owned by nodes other than `node`.
    pub async fn wait_for_takeover(&self, node: usize) -> anyhow::Result<OwnershipSummary> {
        let without = |summary: &OwnershipSummary| summary.is_owned() && !summary.owned.contains_key(&name(node));
        self.wait_until(Some(node), without).await.context("no node takes over the ranges")
    }

    /// Waits until `node` is no longer reported as alive.
    pub async fn wait_for_failure_detection(&self, node: usize) -> anyhow::Result<OwnershipSummary> {
        self.wait_until(Some(node), |summary| !summary.owned.contains_key(&name(node)))
            .await
            .context("the lost node is not detected")
    }

    /// Waits until all owners match the placement.
    pub async fn wait_for_placement(&self) -> anyhow::Result<OwnershipSummary> {
        self.wait_until(None, |summary| summary.is_owned() && summary.misplaced == 0)
            .await
            .context("ranges are still moving")
    }

    /// Total CPU time of the running nodes.
    pub fn cpu(&self) -> Duration {
        self.running.values().filter_map(Child::id).map(cpu::of).sum()
    }

    /// Polls the running nodes except `excluded`, round-robin, until the condition holds.
    async fn wait_until(
        &self,
        excluded: Option<usize>,
        holds: impl Fn(&OwnershipSummary) -> bool,
    ) -> anyhow::Result<OwnershipSummary> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let targets = self.ports.iter().filter(|(node, _)| self.running.contains_key(node) && Some(**node) != excluded);
        let connect = |(_, node_ports): (&usize, &NodePorts)| {
            let endpoint = Endpoint::from_shared(format!("http://{}", node_ports.listen.address))?;
            anyhow::Ok(AdminClient::new(self.dial.connect_lazy(&endpoint.timeout(Duration::from_secs(1)))))
        };
        let mut nodes = targets.map(connect).collect::<Result<Vec<_>, _>>()?;
        let mut last = None;
        for turn in 0.. {
            let turn = turn % nodes.len().max(1);
            if let Some(summary) = fetch_summary(&mut nodes[turn]).await {
                if holds(&summary) {
                    return Ok(summary);
                }
                last = Some(summary);
            }
            if Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let last = last.map_or_else(|| "no node answers".to_owned(), |summary| summary.to_string());
        bail!("{last}; the logs of the nodes are in {}", self.folder.display())
    }
}

pub fn name(node: usize) -> String {
    format!("node-{node}")
}

/// Range ownership as reported by one node.
pub struct OwnershipSummary {
    /// Number of owned ranges per live member.
    owned: BTreeMap<String, u32>,
    /// Number of serving replicas.
    held: u32,
    /// Number of ranges whose owner differs from the placement.
    misplaced: usize,
}

impl OwnershipSummary {
    fn is_owned(&self) -> bool {
        self.owned.values().sum::<u32>() == RANGES
    }
}

impl fmt::Display for OwnershipSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let owned = self.owned.iter().map(|(name, ranges)| format!("{name} owns {ranges:>2}")).collect::<Vec<_>>();
        f.write_str(&owned.join(", "))
    }
}

async fn fetch_summary(node: &mut AdminClient<Channel>) -> Option<OwnershipSummary> {
    let members = node.get_members(GetMembersRequest {}).await.ok()?.into_inner().members;
    let ranges = node.get_ranges(GetRangesRequest::default()).await.ok()?.into_inner().ranges;
    let takes_part = |member: &&Member| member.state == "alive" && !member.address.is_empty();
    let members: Vec<&Member> = members.iter().filter(takes_part).collect();
    let owned = |member: &&Member| ranges.iter().filter(|range: &&Range| range.owner == member.name).count() as u32;
    Some(OwnershipSummary {
        owned: members.iter().map(|member| (member.name.clone(), owned(member))).collect(),
        held: members.iter().map(|member| member.held).sum(),
        misplaced: ranges.iter().filter(|range| range.is_misplaced()).count(),
    })
}
