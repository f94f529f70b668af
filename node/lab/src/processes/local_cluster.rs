//! Nodes in local child processes: starts, kills and freezes them, and asks them who owns the ranges.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf, absolute};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::Context;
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
/// The node number of a standalone node. Cluster members are numbered from 1.
pub const SINGLE_NODE: usize = 0;
const SNAPSHOT_INTERVAL: &str = "FEATUREGRID_STORE__SNAPSHOT_INTERVAL";
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The ports of a node; they stay the same across restarts.
struct NodePorts {
    listen: ReservedPort,
    gossip: ReservedPort,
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
    pub(crate) environment: BTreeMap<String, String>,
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
    /// Prepares the folder for the [`SINGLE_NODE`], whose store is by default in its data folder. Nothing runs yet.
    pub fn single(settings: LocalClusterSettings<'_>) -> anyhow::Result<Self> {
        let LocalClusterSettings { folder, definitions: text, brokers, store, tls } = settings;
        std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        let definitions = folder.join("definitions.yaml");
        std::fs::write(&definitions, text).with_context(|| definitions.display().to_string())?;

        let mut flags: Vec<(&'static str, OsString)> = vec![
            ("--definitions", definitions.into()),
            ("--brokers", brokers.into()),
            ("--feast", "off".into()),
            ("--metrics", "off".into()),
            ("--console", "off".into()),
        ];
        flags.extend(store.into_iter().map(|given| (given.flag, OsString::from(given.value))));
        if let Some(TlsSettings { ca, identity: Some(identity), name }) = &tls {
            let files = [("--tls-ca", ca), ("--tls-certificate", &identity.certificate), ("--tls-key", &identity.key)];
            flags.extend(files.map(|(flag, file)| (flag, file.into())));
            flags.push(("--tls-name", name.into()));
        }

        Ok(Self {
            launcher: NodeLauncher::new()?,
            flags,
            environment: BTreeMap::new(),
            ranges: RANGES,
            copies: REPLICAS,
            log_folder: folder.to_owned(),
            dial: NodeDialer::new(tls.map(TlsContext::load).transpose()?),
            folder: folder.to_owned(),
            shared: None,
            ports: BTreeMap::new(),
            running: BTreeMap::new(),
        })
    }

    /// Prepares the folder for a cluster whose seeds are the first `nodes`. Nothing runs yet.
    pub fn new(mut settings: LocalClusterSettings<'_>, nodes: usize) -> anyhow::Result<Self> {
        let url =
            settings.store.iter().find(|flag| flag.name == "store.url").map(|flag| StoreLocation::parse(&flag.value));
        let location = url.transpose()?.unwrap_or(StoreLocation::Folder(absolute(settings.folder.join("store"))?));
        if settings.store.is_empty() {
            settings.store.push(FlagValue { name: "store.url", flag: "--store", value: location.to_string() });
        }

        let mut cluster = Self::single(settings)?;
        if let StoreLocation::Folder(path) = &location {
            cluster.shared = Some(LocalStore::open(path)?);
        }

        let seeds = (1..=nodes).map(|node| Ok(cluster.ports_of(node)?.gossip.address.clone()));
        let seeds = seeds.collect::<std::io::Result<Vec<_>>>()?.join(",");
        let flags = [("--seeds", seeds.as_str()), ("--history-every", "off"), ("--health-every", "5s")];
        cluster.flags.extend(flags.map(|(flag, value)| (flag, value.into())));
        cluster.environment.insert("FEATUREGRID_GOSSIP__KEYS".to_owned(), ClusterKeyring::new_key());
        cluster.environment.insert(SNAPSHOT_INTERVAL.to_owned(), "5s".to_owned());
        Ok(cluster)
    }

    /// Turns the event history on, and takes snapshots and profiles as rarely as a node does by default.
    pub(crate) fn use_default_intervals(&mut self) {
        self.flags.retain(|(flag, _)| !flag.ends_with("-every"));
        self.environment.remove(SNAPSHOT_INTERVAL);
    }

    fn ports_of(&mut self, node: usize) -> std::io::Result<&NodePorts> {
        Ok(match self.ports.entry(node) {
            Entry::Occupied(ports) => ports.into_mut(),
            Entry::Vacant(free) => {
                free.insert(NodePorts { listen: ReservedPort::reserve()?, gossip: ReservedPort::reserve()? })
            }
        })
    }

    /// Where a node listens for clients whenever it runs.
    pub fn address(&mut self, node: usize) -> std::io::Result<String> {
        Ok(self.ports_of(node)?.listen.address.clone())
    }

    /// Starts or restarts a node.
    pub fn start(&mut self, node: usize) -> anyhow::Result<()> {
        let mut flags = self.flags.clone();
        flags.push(("--ranges", self.ranges.to_string().into()));
        flags.push(("--data", self.data_folder(node).into()));
        flags.push(("--listen", self.address(node)?.into()));
        if node != SINGLE_NODE {
            flags.push(("--copies", self.copies.to_string().into()));
            flags.push(("--name", name(node).into()));
            flags.push(("--gossip", self.ports_of(node)?.gossip.address.clone().into()));
        }

        let child = self.launcher.start(&flags, &self.environment, &self.log_file(node))?;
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

    /// Removes the nodes that have exited from the running set, and returns their exit statuses.
    pub fn reap(&mut self) -> Vec<(usize, ExitStatus)> {
        let ended: Vec<_> =
            self.running.iter_mut().filter_map(|(node, child)| Some((*node, child.try_wait().ok()??))).collect();
        for (node, _) in &ended {
            self.running.remove(node);
        }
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

    pub async fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        self.signal(node, Signal::KILL)?;
        self.wait_for_exit(node, EXIT_TIMEOUT).await?.map(drop).with_context(|| format!("{} does not stop", name(node)))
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
        process
            .and_then(|id| Pid::from_raw(id as i32))
            .with_context(|| format!("{} ended unexpectedly; its log is in {}", name(node), self.log_folder.display()))
    }

    /// Waits for the node's exit status. Returns `None` if the node still runs after `timeout`.
    pub async fn wait_for_exit(&mut self, node: usize, timeout: Duration) -> anyhow::Result<Option<ExitStatus>> {
        let child = self.running.get_mut(&node).with_context(|| format!("{} does not run", name(node)))?;
        let ended = tokio::time::timeout(timeout, child.wait()).await.ok().transpose()?;
        if ended.is_some() {
            self.running.remove(&node);
        }
        Ok(ended)
    }

    /// Whether all running nodes are members, and every range has an owner and all its replicas.
    pub fn is_whole(&self, summary: &OwnershipSummary) -> bool {
        let nodes = self.running.len();
        summary.owned.len() == nodes
            && summary.is_owned()
            && summary.held >= self.ranges * self.copies.min(nodes as u32)
    }

    /// The CPU time of the running nodes, by the name of the thread.
    pub fn cpu_by_thread(&self) -> BTreeMap<String, Duration> {
        let mut totals = BTreeMap::new();
        for (name, time) in self.running.values().filter_map(Child::id).flat_map(cpu::by_thread) {
            *totals.entry(name).or_default() += time;
        }
        totals
    }

    /// Total CPU time of the running nodes.
    pub fn cpu(&self) -> Duration {
        self.running.values().filter_map(Child::id).map(cpu::of).sum()
    }
}

pub fn name(node: usize) -> String {
    if node == SINGLE_NODE { "node".to_owned() } else { format!("node-{node}") }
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
    /// Whether every range is owned by a live member.
    pub fn is_owned(&self) -> bool {
        self.ranges > 0 && self.owned.values().sum::<u32>() == self.ranges
    }

    /// The number of ranges that `node` owns, or `None` if it is not a live member.
    pub fn owned_by(&self, node: usize) -> Option<u32> {
        self.owned.get(&name(node)).copied()
    }

    /// Asks a node for its members and ranges. Returns `None` if the node does not respond.
    pub async fn fetch(node: Channel) -> Option<Self> {
        let mut node = AdminClient::new(node);
        let members = node.get_members(GetMembersRequest {}).await.ok()?.into_inner().members;
        let ranges = node.get_ranges(GetRangesRequest::default()).await.ok()?.into_inner().ranges;

        let is_live = |member: &&Member| member.state == "alive" && !member.address.is_empty();
        let members: Vec<&Member> = members.iter().filter(is_live).collect();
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
