//! `featuregrid serve`: runs a node and its servers until the process is told to stop.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_lab::processes::attend_parent;
use featuregrid_server::clock;
use featuregrid_server::config::{Config, Effective, Given, Listen};
use featuregrid_server::node::Node;
use featuregrid_server::node::lag::tell_durable;
use featuregrid_server::serve::monitoring::MonitoringServer;
use featuregrid_server::serve::{FeastServer, Server};
use featuregrid_server::telemetry::traces::Collector;
use featuregrid_server::tls::Tls;

use super::node::{NodeArguments, Prepared};
use super::store::StoreArguments;
use super::{plant, stopped};

/// `featuregrid serve`
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    node: NodeArguments,
    #[command(flatten)]
    store: StoreArguments,
    /// Data folder; only one process can use it at a time.
    #[arg(long)]
    data: Option<PathBuf>,
    /// S3 list prices for the costs in `featuregrid status`, or off [default: us-east-1].
    #[arg(long, value_name = "REGION")]
    store_prices: Option<String>,
    /// Interval between snapshots of a range [default: 60s].
    #[arg(long, value_name = "INTERVAL")]
    snapshot_interval: Option<String>,
    /// Interval at which new events are written to --store as Parquet, or off [default: 5m].
    #[arg(long, value_name = "INTERVAL")]
    history_every: Option<String>,
    /// Retention of these Parquet files [default: forever].
    #[arg(long, value_name = "TIME")]
    history_keep: Option<String>,
    /// Consumer group to which snapshot offsets are committed, for lag monitoring, or off [default: featuregrid-PROJECT].
    #[arg(long, value_name = "GROUP")]
    kafka_group: Option<String>,
    /// Name of the node, unique in its cluster [default: host name and port].
    #[arg(long)]
    name: Option<String>,
    /// Availability zone; the replicas of a range are placed in different zones.
    #[arg(long)]
    zone: Option<String>,
    /// Share of the ranges: a node of weight 2 owns twice as many as one of weight 1 [default: 1].
    #[arg(long)]
    weight: Option<String>,
    /// Address for other nodes (TCP and UDP), or off for a single node [default: off].
    #[arg(long, value_name = "HOST:PORT")]
    gossip: Option<String>,
    /// Host name or address at which other nodes reach this node.
    #[arg(long, value_name = "HOST")]
    advertise: Option<String>,
    /// Gossip addresses of some nodes, to find the others.
    #[arg(long, value_name = "HOST:PORT,...")]
    seeds: Option<String>,
    /// Accept messages of other nodes without a key.
    ///
    /// Anybody who reaches the --gossip port can take part. For trials on one machine; otherwise set FEATUREGRID_GOSSIP__KEYS.
    #[arg(long)]
    insecure: bool,
    /// Failure detection: fast (about 1 s) or mid (2 to 3 s, for machines that stall) [default: fast].
    #[arg(long)]
    gossip_profile: Option<String>,
    /// Number of replicas of each range, its owner included [default: 2].
    #[arg(long, value_name = "NODES")]
    copies: Option<String>,
    /// Address for gRPC clients [default: 127.0.0.1:7450].
    #[arg(long)]
    listen: Option<String>,
    /// Address for Feast clients (`online_store: {type: remote}`), or off [default: 127.0.0.1:6566, if it is free].
    #[arg(long)]
    feast: Option<String>,
    /// Address for /metrics, /livez and /readyz, or off [default: 127.0.0.1:9464, if it is free].
    #[arg(long)]
    metrics: Option<String>,
    /// Certificate authority (PEM) of nodes and clients; turns mutual TLS on.
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<String>,
    /// Certificate chain of this node (PEM).
    #[arg(long, value_name = "FILE")]
    tls_certificate: Option<String>,
    /// Private key of --tls-certificate (PEM).
    #[arg(long, value_name = "FILE")]
    tls_key: Option<String>,
    /// DNS name in the certificates of all nodes [default: featuregrid].
    #[arg(long, value_name = "NAME")]
    tls_name: Option<String>,
    /// Enable a fault, to test that it is handled; needs a build with `--features plants`.
    #[arg(long, hide = true)]
    plant: Option<String>,
}

impl Arguments {
    /// What is in force.
    pub(super) fn effective(&self) -> anyhow::Result<Effective> {
        let data = self.data.as_ref().map(|data| data.display().to_string());
        let given = [
            ("node.data", "--data", data),
            ("store.snapshot_interval", "--snapshot-interval", self.snapshot_interval.clone()),
            ("store.prices", "--store-prices", self.store_prices.clone()),
            ("history.every", "--history-every", self.history_every.clone()),
            ("history.keep", "--history-keep", self.history_keep.clone()),
            ("kafka.group", "--kafka-group", self.kafka_group.clone()),
            ("node.name", "--name", self.name.clone()),
            ("node.zone", "--zone", self.zone.clone()),
            ("node.weight", "--weight", self.weight.clone()),
            ("gossip.listen", "--gossip", self.gossip.clone()),
            ("gossip.advertise", "--advertise", self.advertise.clone()),
            ("gossip.seeds", "--seeds", self.seeds.clone()),
            ("gossip.insecure", "--insecure", self.insecure.then(|| "true".to_owned())),
            ("gossip.profile", "--gossip-profile", self.gossip_profile.clone()),
            ("gossip.copies", "--copies", self.copies.clone()),
            ("serve.listen", "--listen", self.listen.clone()),
            ("serve.feast", "--feast", self.feast.clone()),
            ("serve.metrics", "--metrics", self.metrics.clone()),
            ("tls.ca", "--tls-ca", self.tls_ca.clone()),
            ("tls.certificate", "--tls-certificate", self.tls_certificate.clone()),
            ("tls.key", "--tls-key", self.tls_key.clone()),
            ("tls.name", "--tls-name", self.tls_name.clone()),
        ];
        let given = given.into_iter().filter_map(|(name, flag, value)| Some(Given { name, flag, value: value? }));
        self.node.effective(&given.chain(self.store.given()).collect::<Vec<_>>())
    }
}

pub(super) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    plant(arguments.plant.as_deref())?;
    attend_parent()?;
    let effective = arguments.effective()?;
    let config = Config::of(&effective)?;
    let Some(data) = &config.data else {
        bail!("no data folder; set --data DIR, or node.data in the configuration file");
    };
    let collector = Collector::start(effective.get("node.name"))?;
    let monitoring = match &config.metrics {
        None => None,
        Some(listen) => had(listen, MonitoringServer::start(&listen.address).await)?,
    };
    let stop = stopped();
    let prepared = Prepared::new(&config)?;
    let tls = prepared.tls.clone();
    let starting = async {
        prepared.wait_for_topics().await?;
        prepared.start(data).await
    };
    let node = tokio::select! {
        node = starting => Arc::new(node?),
        () = stop => return Ok(ExitCode::SUCCESS),
    };
    if let Some(monitoring) = &monitoring {
        monitoring.watch(&node);
    }
    let served = serve(&config, &node, tls.as_ref(), monitoring.as_ref()).await;
    if let Some(monitoring) = monitoring {
        monitoring.stop().await;
    }
    // After an error, too: the threads of the node use the runtime, which ends with this command.
    if let Ok(node) = Arc::try_unwrap(node) {
        node.stop().await;
    }
    if let Some(collector) = collector {
        collector.stop().await;
    }
    served
}

/// Answers clients until the process is told to stop or the node fails. No server is left when it returns.
async fn serve(
    config: &Config,
    node: &Arc<Node>,
    tls: Option<&Arc<Tls>>,
    monitoring: Option<&MonitoringServer>,
) -> anyhow::Result<ExitCode> {
    let server = Server::start_for(Arc::clone(node), &config.listen, tls).await?;
    let feast = match &config.feast {
        None => Ok(None),
        // Feast clients present no certificate, so with TLS this endpoint must be enabled explicitly.
        Some(listen) if tls.is_some() && !listen.is_asked => Ok(None),
        Some(listen) => had(listen, FeastServer::start(Arc::clone(node), &listen.address).await),
    };
    let feast = match feast {
        Ok(feast) => feast,
        Err(error) => {
            server.stop().await;
            return Err(error.into());
        }
    };
    let gave_up = node.take_gave_up();
    let serving = async {
        let ends = node.log_ends()?;
        // A halted partition is in the log and in GetStatus, and does not block the others.
        node.rebuilt(&ends).await;
        node.progress.rebuild.end(clock::monotonic());
        tracing::info!("the state is rebuilt; the node answers reads");
        node.freshness.reset();
        server.set_serving().await;
        if let Some(neighbours) = &node.neighbours {
            neighbours.set_serving(server.address());
        }
        if let Some(feast) = &feast {
            feast.set_serving();
        }
        if let Some(monitoring) = monitoring {
            monitoring.set_serving();
        }
        std::future::pending::<anyhow::Result<()>>().await
    };
    let served = tokio::select! {
        () = stopped() => {
            node.leave().await;
            Ok(ExitCode::SUCCESS)
        }
        why = gave_up => {
            tracing::error!(error = why.unwrap_or_default(), "the node stops because of an error");
            Ok(ExitCode::FAILURE)
        }
        ended = serving => ended.map(|()| ExitCode::SUCCESS),
        () = tell_durable(node) => Ok(ExitCode::SUCCESS),
    };
    if let Some(feast) = feast {
        feast.stop().await;
    }
    server.stop().await;
    served
}

/// An error for a configured address; for a default address that is in use, a warning and no server.
fn had<S, E: std::fmt::Display>(listen: &Listen, started: Result<S, E>) -> Result<Option<S>, E> {
    match started {
        Ok(server) => Ok(Some(server)),
        Err(error) if listen.is_asked => Err(error),
        Err(error) => {
            tracing::warn!(%error, "the default address is in use; the endpoint is disabled");
            Ok(None)
        }
    }
}
