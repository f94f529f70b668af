//! Benchmark of snapshots, recovery and eviction. Node, log, clients and load share one process and its cores.
//!
//! - Ingest: CPU time per event with and without snapshots.
//! - Stall: how long rows and reads wait for a snapshot slice; read latency with and without snapshots.
//! - Recovery: time from an empty data folder to the first read, and to the end of the log.
//! - Eviction: read latency with memory for a quarter of the state, and for all of it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_object_store::meter::UsageCounts;
use featuregrid_object_store::prices::PriceList;
use featuregrid_object_store::settings::StoreSettings;
use featuregrid_protocol::limits::LEASE_SUCCESSOR;
use featuregrid_protocol::time::Span;
use featuregrid_server::node::Node;
use featuregrid_server::node::status::status;
use featuregrid_server::telemetry::PipelineStage;
use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use serde_json::{Value, json};

use super::ingest::UsageMeter;
use super::traffic::cases::{CASES, USERS, definitions};
use super::traffic::reads::{BenchClients, probe, user_read};
use super::traffic::{now, past_events, under_load};
use crate::in_process::{NodeSeries, catch_up};
use crate::load::producer::fill;
use crate::statistics::{LatencyPercentiles, median, round};

/// A snapshot interval so long that no snapshot is taken during the benchmark.
const NEVER: Span = Span::seconds(1_000_000);
/// Number of sequential single-user reads in a latency measurement.
const PROBES: usize = 5_000;

#[derive(Clone, Debug)]
pub struct DurableBenchSettings {
    /// Each node writes its snapshots below a prefix of this store.
    pub store: StoreSettings,
    /// Entities of the large node.
    pub entities: u32,
    /// The number of events of the payments workload W1 that are ingested with and without snapshots.
    pub events: u64,
    /// Snapshot interval of each range.
    pub interval: Span,
    /// Events per second while reads are measured, and in the minute before the recovery.
    pub rate: u32,
    /// Number of measurements; results are medians.
    pub rounds: usize,
    /// Duration of each read measurement.
    pub duration: Duration,
}

/// Runs the benchmark and returns its report.
///
/// # Errors
/// A component does not respond, or lags so far that the results would be meaningless.
pub async fn durable(settings: &DurableBenchSettings) -> anyhow::Result<Value> {
    let mut report = ingest(settings).await?;

    // Four events per user are enough to create nearly all entities.
    let series = NodeSeries::new(definitions())?;
    fill(Arc::clone(&series.log), past_events(u64::from(settings.entities) * 4, settings.entities)).await?;
    let store = settings.store_below("large");
    let (node, folder) = series.start(&store, NEVER, usize::MAX).await?;
    let node = Arc::new(node);
    let during = reads(settings, &node).await?;
    Arc::into_inner(node).context("the node is still in use")?.stop().await;
    drop(folder);

    for part in [during, recover(settings, &series, &store).await?] {
        let (Value::Object(all), Value::Object(more)) = (&mut report, part) else { continue };
        all.extend(more);
    }
    Ok(report)
}

impl DurableBenchSettings {
    fn store_below(&self, prefix: &str) -> StoreSettings {
        StoreSettings { location: self.store.location.below(prefix), ..self.store.clone() }
    }
}

/// Measures CPU time per event, alternately without and with snapshots.
async fn ingest(settings: &DurableBenchSettings) -> anyhow::Result<Value> {
    let series = NodeSeries::new(definitions())?;
    fill(Arc::clone(&series.log), past_events(settings.events, USERS)).await?;

    let mut with = Vec::new();
    let mut without = Vec::new();
    let mut parts = 0;
    for round in 0..settings.rounds {
        for (name, interval, used) in [("off", NEVER, &mut without), ("on", settings.interval, &mut with)] {
            let meter = UsageMeter::start();
            let store = settings.store_below(&format!("ingest-{name}-{round}"));
            let (node, _folder) = series.start(&store, interval, usize::MAX).await?;
            catch_up(&node).await?;
            used.push(meter.used(settings.events).cpu_us_per_event);
            let facts = node.snapshots.durability();
            parts += facts.bases + facts.deltas;
            node.stop().await;
        }
    }

    let [on, off] = [with, without].map(median);
    eprintln!("ingest: {on:.2} CPU us/event with snapshots, {off:.2} without");
    Ok(json!({
        "ingest_workload": format!("W1, {} events, thirty features; snapshots every {}; {parts} parts", settings.events, settings.interval),
        "ingest_cpu_us_per_event": round(on, 3), "ingest_cpu_us_per_event_without": round(off, 3),
        "ingest_cpu_ratio": round(on / off, 3),
    }))
}

/// Measures reads under load, alternately without and with snapshots. Afterwards all events are in snapshots.
async fn reads(settings: &DurableBenchSettings, node: &Arc<Node>) -> anyhow::Result<Value> {
    let ends = catch_up(node).await?;
    let entities = status(node).await.keys;
    eprintln!("{entities} pages of entities");
    // Keep the initial base snapshots out of the measurement: they are not typical.
    node.make_durable(&ends).await;

    let (server, readers) = BenchClients::serve(node).await?;
    let mut quiet = Vec::new();
    let mut during = Vec::new();
    let mut usage = UsageCounts::default();
    let rounds = async {
        for _ in 0..settings.rounds {
            for (interval, percentiles) in [(NEVER, &mut quiet), (settings.interval, &mut during)] {
                node.snapshots.set_interval(interval);
                let before = node.objects.usage().total;
                percentiles.push(readers.round(CASES[0], settings.duration).await?.percentiles);
                if interval != NEVER {
                    usage = usage.with(node.objects.usage().total.since(before));
                }
            }
        }
        Ok(())
    };
    let reached = under_load(Arc::clone(&node.log), settings.rate.into(), settings.entities, rounds).await?;
    server.stop().await;

    let [during, quiet] = [during, quiet].map(|rounds| LatencyPercentiles::median(&rounds));
    eprintln!("reads: p99 {:.2} ms while snapshots are taken, {:.2} ms while none is", during.p99_ms, quiet.p99_ms);
    let stall =
        |percent| node.metrics.stage(PipelineStage::Snapshot).percentile(percent).map(|edge| edge.0 as f64 / 1e3);
    let prices = settings.store.prices.unwrap_or(PriceList::UsEast1);
    let report = json!({
        "entities": entities,
        "load_events_per_s": reached.round(),
        "snapshot_stall_ms": { "p50": stall(50), "p99": stall(99), "slices": node.metrics.stage(PipelineStage::Snapshot).count() },
        "read_p99_ms": during.p99_ms, "read_p99_ms_without": quiet.p99_ms,
        "read_p99_ratio": round(during.p99_ms / quiet.p99_ms.max(0.001), 3),
        "requests_per_minute": usage.per_minute(usage.requests).round(),
        "mib_per_minute": round(usage.per_minute(usage.bytes) / f64::from(1 << 20), 3),
        "dollars_per_month": round(prices.dollars(&usage) * 30.0 * 86_400.0 / usage.time.as_secs_f64().max(1.0), 3),
    });

    node.make_durable(&catch_up(node).await?).await;
    Ok(report)
}

/// Appends one minute of events, and measures the start of a new node from the snapshots in `store`.
async fn recover(settings: &DurableBenchSettings, series: &NodeSeries, store: &StoreSettings) -> anyhow::Result<Value> {
    let events = u64::from(settings.rate) * 60;
    let users = settings.entities;
    let missed = W1Parameters { users, start: now(), span: Span::seconds(60), ..W1Parameters::new(9, events) };
    fill(Arc::clone(&series.log), W1Workload::new(missed)).await?;
    let probed_users = || {
        let mut random = RandomStream::new(12);
        (0..PROBES).map(move |_| random.below(users.into()) + 1)
    };

    let begin = Instant::now();
    let (node, _folder) = series.start(store, NEVER, usize::MAX).await?;
    let started = begin.elapsed();
    node.router.read(user_read(&node, 1)).await?;
    let first = begin.elapsed();
    catch_up(&node).await?;
    let all = begin.elapsed();
    eprintln!("recovery: a first read after {first:.1?}, everything after {all:.1?}");

    let restored = node.recovery.bytes();
    let resident = probe(&node, probed_users()).await?;
    let bytes = node.router.bytes();
    node.stop().await;

    // Start again with memory for a quarter of the state, so that most entities are evicted.
    let (node, _folder) = series.start(store, NEVER, bytes / 4).await?;
    catch_up(&node).await?;
    let evicted = probe(&node, probed_users()).await?;
    let state = status(&node).await;
    node.stop().await;

    let ms = |took: Duration| took.as_millis() as u64;
    Ok(json!({
        "recovery_workload": format!(
            "an empty folder, {:.0} MiB of parts, then {events} events of a minute; the successor of a killed node makes nothing durable for {LEASE_SUCCESSOR} more",
            restored as f64 / f64::from(1 << 20)
        ),
        "recovery_ms": { "restored": ms(started), "first_read": ms(first), "all": ms(all) },
        "passivated_workload": format!(
            "{PROBES} reads of one user each, one after the other; {} of {} keys on disk, or in what the system keeps of it",
            state.evicted, state.keys
        ),
        "passivated_read_ms": evicted, "resident_read_ms": resident,
    }))
}
