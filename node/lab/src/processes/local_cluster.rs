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
use featuregrid_object_store::settings::StoreLocation;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::{GetMembersRequest, GetRangesRequest, Member, Range};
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
pub const REPLICAS: u32 = 2;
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
    pub(crate) launcher: NodeLauncher,
    /// Flags shared by all nodes.
    pub(crate) flags: Vec<(&'static str, OsString)>,
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) ranges: u32,
    pub(crate) copies: u32,
    pub(crate) log_folder: PathBuf,
    dial: NodeDialer,
    folder: PathBuf,
    /// The object store, if it is a folder.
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
            ("--seeds", seeds.into()),
            ("--history-every", "off".into()),
            ("--feast", "off".into()),
            ("--metrics", "off".into()),
            ("--console", "off".into()),
            ("--health-every", "5s".into()),
        ];
        let url = store.iter().find(|given| given.name == "store.url").map(|given| StoreLocation::parse(&given.value));
        let location = url.transpose()?.unwrap_or(StoreLocation::Folder(std::path::absolute(folder.join("store"))?));
        let shared = if let StoreLocation::Folder(path) = &location { Some(LocalStore::open(path)?) } else { None };
        flags.extend(store.is_empty().then(|| ("--store", location.to_string().into())));
        flags.extend(store.into_iter().map(|given| (given.flag, OsString::from(given.value))));
        if let Some(TlsSettings { ca, identity: Some(own), name }) = &tls {
            let files = [("--tls-ca", ca), ("--tls-certificate", &own.certificate), ("--tls-key", &own.key)];
            flags.extend(files.map(|(flag, file)| (flag, file.into())));
            flags.push(("--tls-name", name.into()));
        }
        let launcher = NodeLauncher::new()?;
        let environment = [
            ("FEATUREGRID_GOSSIP__KEYS", ClusterKeyring::new_key()),
            ("FEATUREGRID_STORE__SNAPSHOT_INTERVAL", "5s".to_owned()),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value)).into();
        let folder = folder.to_owned();
        let dial = NodeDialer::new(tls.map(TlsContext::load).transpose()?);
        Ok(Self {
            launcher,
            flags,
            environment,
            ranges: RANGES,
            copies: REPLICAS,
            log_folder: folder.clone(),
            dial,
            folder,
            shared,
            ports,
            running: BTreeMap::new(),
        })
    }

    /// Starts or restarts a node.
    pub fn start(&mut self, node: usize) -> anyhow::Result<()> {
        let node_ports = match self.ports.entry(node) {
            Entry::Occupied(node_ports) => node_ports.into_mut(),
            Entry::Vacant(free) => free.insert(NodePorts::reserve()?),
        };
        let own: [(&str, OsString); 6] = [
            ("--ranges", self.ranges.to_string().into()),
            ("--copies", self.copies.to_string().into()),
            ("--name", name(node).into()),
            ("--data", self.folder.join(name(node)).into()),
            ("--listen", node_ports.listen.address.clone().into()),
            ("--gossip", node_ports.gossip.address.clone().into()),
        ];
        let flags = self.flags.iter().cloned().chain(own).collect::<Vec<_>>();
        let environment: Vec<_> = self.environment.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
        let child = self.launcher.start(&flags, &environment, &self.log_file(node))?;
        self.running.insert(node, child);
        Ok(())
    }

    pub fn data_folder(&self, node: usize) -> PathBuf {
        self.folder.join(name(node))
    }

    pub fn log_file(&self, node: usize) -> PathBuf {
        self.log_folder.join(format!("{}.log", name(node)))
    }

    /// A new connection to a node. No call on it takes longer than `timeout`.
    pub fn channel(&self, node: usize, timeout: Duration) -> anyhow::Result<Channel> {
        let node_ports = self.ports.get(&node).context("there is no such node")?;
        let endpoint = Endpoint::from_shared(format!("http://{}", node_ports.listen.address))?;
        Ok(self.dial.connect_lazy(&endpoint.timeout(timeout)))
    }

    /// Removes the nodes that have ended from the running ones.
    pub fn reap(&mut self) -> Vec<(usize, ExitStatus)> {
        let ended: Vec<_> =
            self.running.iter_mut().filter_map(|(node, child)| Some((*node, child.try_wait().ok()??))).collect();
        ended.iter().for_each(|(node, _)| _ = self.running.remove(node));
        ended
    }

    /// The numbers of the running nodes.
    pub fn nodes(&self) -> Vec<usize> {
        self.running.keys().copied().collect()
    }

    /// The client addresses of the running nodes.
    pub fn addresses(&self) -> Vec<String> {
        self.running.keys().filter_map(|node| Some(self.ports.get(node)?.listen.address.clone())).collect()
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

    pub fn signal(&self, node: usize, signal: Signal) -> anyhow::Result<()> {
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
        self.wait_until(None, |summary| self.is_whole(summary)).await.context("the cluster is not complete")
    }

    pub fn is_whole(&self, summary: &OwnershipSummary) -> bool {
        let nodes = self.running.len();
        summary.owned.len() == nodes
            && summary.is_owned()
            && summary.held >= self.ranges * self.copies.min(nodes as u32)
    }

    /// Waits until all ranges are owned by nodes other than `node`.
    pub async fn wait_for_takeover(&self, node: usize) -> anyhow::Result<OwnershipSummary> {
        let without = |summary: &OwnershipSummary| summary.is_owned() && summary.owned_by(node).is_none();
        self.wait_until(Some(node), without).await.context("no node takes over the ranges")
    }

    /// Waits until `node` is no longer reported as alive.
    pub async fn wait_for_failure_detection(&self, node: usize) -> anyhow::Result<OwnershipSummary> {
        self.wait_until(Some(node), |summary| summary.owned_by(node).is_none())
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
        let targets = self.nodes().into_iter().filter(|node| Some(*node) != excluded);
        let nodes = targets.map(|node| self.channel(node, Duration::from_secs(1))).collect::<Result<Vec<_>, _>>()?;
        let mut last = None;
        for turn in 0.. {
            let turn = turn % nodes.len().max(1);
            if let Some(summary) = OwnershipSummary::fetch(nodes[turn].clone()).await {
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
    pub misplaced: usize,
    ranges: u32,
}

impl OwnershipSummary {
    pub fn is_owned(&self) -> bool {
        self.ranges > 0 && self.owned.values().sum::<u32>() == self.ranges
    }

    /// `None` if the node is no live member.
    pub fn owned_by(&self, node: usize) -> Option<u32> {
        self.owned.get(&name(node)).copied()
    }

    /// `None` if the node does not answer.
    pub async fn fetch(node: Channel) -> Option<Self> {
        let mut node = AdminClient::new(node);
        let members = node.get_members(GetMembersRequest {}).await.ok()?.into_inner().members;
        let ranges = node.get_ranges(GetRangesRequest::default()).await.ok()?.into_inner().ranges;
        let takes_part = |member: &&Member| member.state == "alive" && !member.address.is_empty();
        let members: Vec<&Member> = members.iter().filter(takes_part).collect();
        let owned = |member: &&Member| ranges.iter().filter(|range: &&Range| range.owner == member.name).count() as u32;
        Some(Self {
            owned: members.iter().map(|member| (member.name.clone(), owned(member))).collect(),
            held: members.iter().map(|member| member.held).sum(),
            misplaced: ranges.iter().filter(|range| range.is_misplaced()).count(),
            ranges: ranges.len() as u32,
        })
    }
}

impl fmt::Display for OwnershipSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let owned = self.owned.iter().map(|(name, ranges)| format!("{name} owns {ranges:>2}")).collect::<Vec<_>>();
        f.write_str(&owned.join(", "))
    }
}
