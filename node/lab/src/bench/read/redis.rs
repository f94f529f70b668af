//! The Redis baseline: `MGET` of precomputed blobs, decoded to floats, on a dedicated thread and connection.

use std::net::TcpListener;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_server::disk::WorkFolder;
use redis::Connection;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;

use crate::bench::traffic::cases::{CASES, ReadCase, USERS};
use crate::load::pace::schedule;
use crate::statistics::LatencyPercentiles;

/// The reads that Redis gets too: 1000 keys, with a blob of ten floats each.
const CASE: ReadCase = CASES[2];
const KEYS: usize = CASE.entities;
const FLOATS: usize = CASE.features;
/// The number of blobs written in one pipeline of `SET` commands.
const FILL: u32 = 1000;
/// Time to live of the keys, so that they do not stay in the server.
const EXPIRE_S: u64 = 3600;
/// How long to retry connecting to a server that has just started.
const START_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub enum RedisTarget {
    /// The address of a running server.
    Address(String),
    /// A local `redis-server`, started for the benchmark.
    Spawned,
}

/// A Redis with a blob for each user.
pub(super) struct RedisBaseline {
    connection: Option<Connection>,
    version: String,
    rounds: Vec<LatencyPercentiles>,
    /// Killed when dropped.
    _server: Option<Child>,
}

impl RedisBaseline {
    pub(super) async fn start(peer: RedisTarget, folder: &WorkFolder) -> anyhow::Result<Self> {
        let (address, server) = match peer {
            RedisTarget::Address(address) => (address, None),
            RedisTarget::Spawned => {
                let (address, server) = spawn_server(folder)?;
                (address, Some(server))
            }
        };

        let filled = spawn_blocking(move || {
            let mut connection = connect(&address)?;
            let version = version(&mut connection)?;
            fill(&mut connection)?;
            anyhow::Ok((connection, version))
        });
        let (connection, version) = filled.await.context("the Redis client panicked")??;
        Ok(Self { connection: Some(connection), version, rounds: Vec::new(), _server: server })
    }

    /// Sends the requests at their rate and measures their latency.
    pub(super) async fn round(&mut self, duration: Duration) -> anyhow::Result<()> {
        let mut connection = self.connection.take().context("the Redis connection was lost in an earlier round")?;
        let task = spawn_blocking(move || {
            let requests: Vec<Vec<String>> =
                CASE.users().iter().map(|users| users.iter().map(|user| key(user)).collect()).collect();
            let mut latencies = Vec::new();
            let mut sum = 0.0;
            for (intended, keys) in schedule(CASE.rate, duration).zip(requests.iter().cycle()) {
                let blobs: Vec<Vec<u8>> = redis::cmd("MGET").arg(keys).query(&mut connection)?;
                let floats = decode(&blobs);
                latencies.push(intended.elapsed());
                if floats.len() != KEYS * FLOATS {
                    bail!("Redis answered {} floats for {KEYS} keys of {FLOATS}", floats.len());
                }
                sum += floats.iter().sum::<f64>();
            }
            std::hint::black_box(sum);
            anyhow::Ok((connection, LatencyPercentiles::of(latencies)))
        });

        let (connection, percentiles) = task.await.context("the Redis client panicked")??;
        eprintln!("Redis MGET: p50 {:.2} ms, p99 {:.2} ms", percentiles.p50_ms, percentiles.p99_ms);
        self.connection = Some(connection);
        self.rounds.push(percentiles);
        Ok(())
    }

    pub(super) fn report(&self) -> Value {
        let LatencyPercentiles { p50_ms, p99_ms, p999_ms } = LatencyPercentiles::median(&self.rounds);
        json!({ "p50_ms": p50_ms, "p99_ms": p99_ms, "p999_ms": p999_ms, "server": "redis", "version": self.version })
    }
}

/// Starts a server without persistence on a port that was free a moment ago.
fn spawn_server(folder: &WorkFolder) -> anyhow::Result<(String, Child)> {
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port().to_string();
    let mut command = Command::new("redis-server");
    command.args(["--port", &port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--dir"]);
    command.arg(folder.path()).stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
    let server = command.spawn().context(
        "redis-server is missing; install it (Debian: apt-get install redis-server), set --redis to a running one, or use --no-redis",
    )?;
    Ok((format!("127.0.0.1:{port}"), server))
}

fn connect(address: &str) -> anyhow::Result<Connection> {
    let url = if address.contains("://") { address.to_owned() } else { format!("redis://{address}/") };
    let client =
        redis::Client::open(url).with_context(|| format!("`{address}` is not an address of a Redis server"))?;

    let begin = Instant::now();
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        match client.get_connection_with_timeout(Duration::from_secs(1)) {
            Ok(connection) => return Ok(connection),
            Err(_) if begin.elapsed() < START_TIMEOUT => backoff.pause_thread(),
            Err(error) => return Err(error).with_context(|| format!("no Redis server answers at {address}")),
        }
    }
}

fn version(connection: &mut Connection) -> anyhow::Result<String> {
    let text: String = redis::cmd("INFO").arg("server").query(connection)?;
    let version = text.lines().find_map(|line| line.strip_prefix("redis_version:"));
    Ok(version.unwrap_or("unknown").trim().to_owned())
}

fn key(user: &str) -> String {
    format!("featuregrid-bench:{user}")
}

fn fill(connection: &mut Connection) -> anyhow::Result<()> {
    for first in (1..=USERS).step_by(FILL as usize) {
        let mut pipeline = redis::pipe();
        for user in first..(first + FILL).min(USERS + 1) {
            let blob: Vec<u8> = (0..FLOATS).flat_map(|at| (f64::from(user) + at as f64).to_le_bytes()).collect();
            pipeline.cmd("SET").arg(key(&format!("u{user}"))).arg(blob).arg("EX").arg(EXPIRE_S).ignore();
        }
        pipeline.query::<()>(connection).context("cannot fill Redis")?;
    }
    Ok(())
}

fn decode(blobs: &[Vec<u8>]) -> Vec<f64> {
    let mut floats = Vec::with_capacity(blobs.len() * FLOATS);
    for blob in blobs {
        floats.extend(blob.as_chunks::<8>().0.iter().map(|bytes| f64::from_le_bytes(*bytes)));
    }
    floats
}
