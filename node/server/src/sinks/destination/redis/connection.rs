//! A connection to one Redis server or to a Redis cluster, and the scan of its keys.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use featuregrid_protocol::plan::sink::{RedisDestination, RedisLayout};
use redis::aio::MultiplexedConnection;
use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::cluster_routing::{Route, RoutingInfo, SingleNodeRoutingInfo, SlotAddr};
use redis::{
    AsyncConnectionConfig, Client, Cmd, FromRedisValue, IntoConnectionInfo, RedisResult, ScriptInvocation,
    TlsCertificates,
};

use crate::sinks::SinkContext;

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// How many keys Redis examines for one page of a scan.
const PAGE_KEYS: usize = 1000;

#[derive(Clone)]
pub(super) enum RedisConnection {
    Single(MultiplexedConnection),
    Cluster(ClusterConnection),
}

impl RedisConnection {
    pub(super) async fn invoke<T: FromRedisValue>(&mut self, call: &ScriptInvocation<'_>) -> RedisResult<T> {
        match self {
            Self::Single(connection) => call.invoke_async(connection).await,
            Self::Cluster(connection) => call.invoke_async(connection).await,
        }
    }

    pub(super) async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> RedisResult<T> {
        match self {
            Self::Single(connection) => command.query_async(connection).await,
            Self::Cluster(connection) => command.query_async(connection).await,
        }
    }
}

pub(super) async fn connect(context: &SinkContext, to: &RedisDestination) -> anyhow::Result<RedisConnection> {
    let name = &to.connection;
    let settings = context.settings.connection(name, "redis")?;
    ensure!(
        !settings.is_cluster || to.layout == RedisLayout::Feast,
        "`layout: plain` does not work with a Redis cluster; use `feast`"
    );
    let certificates =
        settings.read_authorities()?.map(|pem| TlsCertificates { client_tls: None, root_cert: Some(pem) });

    let connect = async {
        let address = settings.url.as_str().into_connection_info()?;
        let mut login = address.redis_settings().clone();
        if let Some(user) = &settings.user {
            login = login.set_username(user);
        }
        if let Some(password) = &settings.password {
            login = login.set_password(&*password.get());
        }
        let address = address.set_redis_settings(login);

        if settings.is_cluster {
            let mut client = ClusterClient::builder([address]);
            if let Some(certificates) = certificates {
                client = client.certs(certificates);
            }
            return client
                .response_timeout(TIMEOUT)
                .build()?
                .get_async_connection()
                .await
                .map(RedisConnection::Cluster);
        }

        let client = match certificates {
            Some(certificates) => Client::build_with_tls(address, certificates)?,
            None => Client::open(address)?,
        };
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(TIMEOUT));
        client.get_multiplexed_async_connection_with_config(&config).await.map(RedisConnection::Single)
    };
    let connected = tokio::time::timeout(TIMEOUT, connect).await.with_context(|| no_answer(to))?;
    connected.map_err(|error| anyhow::anyhow!("connection `{name}`: {error}"))
}

pub(super) fn no_answer(to: &RedisDestination) -> String {
    format!("connection `{}` is not responding", to.connection)
}

/// A scan of the keys that match a pattern, on all servers. The scan can return a key more than once.
pub(super) struct KeyScan {
    connection: RedisConnection,
    pattern: &'static str,
    /// A hash slot of each server that is left to scan. The last one is being scanned.
    servers: Vec<u16>,
    cursor: u64,
}

impl KeyScan {
    pub(super) async fn open(mut connection: RedisConnection, pattern: &'static str) -> anyhow::Result<Self> {
        let servers = match connection {
            RedisConnection::Single(_) => vec![0],
            RedisConnection::Cluster(_) => first_slots(connection.query(redis::cmd("CLUSTER").arg("SLOTS")).await?)?,
        };
        Ok(Self { connection, pattern, servers, cursor: 0 })
    }

    pub(super) async fn next_page(&mut self) -> RedisResult<Option<Vec<Vec<u8>>>> {
        let Some(&slot) = self.servers.last() else { return Ok(None) };
        let mut scan = redis::cmd("SCAN");
        scan.arg(self.cursor).arg("COUNT").arg(PAGE_KEYS).arg("MATCH").arg(self.pattern);

        let (cursor, keys): (u64, Vec<Vec<u8>>) = match &mut self.connection {
            RedisConnection::Single(connection) => scan.query_async(connection).await?,
            RedisConnection::Cluster(cluster) => {
                let server = SingleNodeRoutingInfo::SpecificNode(Route::new(slot, SlotAddr::Master));
                let reply = cluster.route_command(scan, RoutingInfo::SingleNode(server)).await?;
                redis::from_redis_value(reply.extract_error()?)?
            }
        };
        self.cursor = cursor;
        if cursor == 0 {
            self.servers.pop();
        }
        Ok(Some(keys))
    }
}

/// One slot of each primary in the reply of `CLUSTER SLOTS`. A range is a list of its first slot, its last slot, its
/// primary and its replicas.
fn first_slots(ranges: Vec<Vec<redis::Value>>) -> anyhow::Result<Vec<u16>> {
    let mut primaries = Vec::new();
    let mut slots = Vec::new();
    for range in &ranges {
        let [first, _, primary, ..] = &range[..] else { bail!("CLUSTER SLOTS names no server for a range") };
        if !primaries.contains(&primary) {
            primaries.push(primary);
            slots.push(redis::from_redis_value_ref(first)?);
        }
    }
    Ok(slots)
}
