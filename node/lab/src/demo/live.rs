//! The live demo: loads past records, then appends records in real time and shows their features every second.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_base::clock;
use featuregrid_base::terminal::{TerminalStyle, thousands};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::value::{Value, ValueStatus};
use featuregrid_server::config::ADDRESS;
use featuregrid_server::ingest::embedded::PARTITIONS;
use featuregrid_server::node::Node;
use featuregrid_server::node::status::status;
use featuregrid_server::serve::GrpcServer;

use super::screen::{DemoScreen, ScreenUpdate};
use super::showcase::{self, DemoShowcase};
use super::{DemoResources, DemoSettings, is_empty, start};
use crate::in_process::{catch_up, entity_now, view_read};
use crate::load::drift::drifting;
use crate::load::producer::{ProducerPace, WorkloadProducer, fill};
use crate::load::workload::{GeneratorSettings, UNLIMITED_RECORDS, WorkloadDisplay};

/// Records per second: enough for visible changes at negligible load.
const RATE: u64 = 200;
/// Default number of past records.
const HISTORY: u64 = 20_000;
/// Entities that are shown.
const ENTITIES: u32 = 8;
const READ_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(
    settings: &DemoSettings,
    resources: DemoResources,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let workload = settings.workload;
    let log = Arc::clone(&resources.log);
    let mut stop = std::pin::pin!(stop);
    let (node, server) = tokio::select! {
        begun = begin(settings, resources) => begun?,
        () = &mut stop => return Ok(()),
    };

    let shown = workload.display();
    let mut query = format!("featuregrid get {} {}={}1", shown.view, shown.key, shown.key_prefix);
    if settings.prints_lines {
        eprintln!("read it: {query} --address {}", server.address());
    }
    let showcase = DemoShowcase::start(settings, server.channel()).await?;
    if server.address().to_string() != ADDRESS {
        query.push_str(&format!(" --address {}", server.address()));
    }
    let mut screen = DemoScreen::new(shown, TerminalStyle::stdout(), settings.prints_lines, query);

    let present = GeneratorSettings {
        disorder: Span(0),
        ..GeneratorSettings::real_time(settings.seed + 1, UNLIMITED_RECORDS, PARTITIONS, clock::wall(), RATE)
    };
    let records = drifting(workload.records_with_errors(present), settings.drift_start());
    let producer = WorkloadProducer::start(records, ProducerPace::REAL_TIME, log)?;

    let until = settings.lasts.map(|lasts| Instant::now() + lasts);
    let deadline = settings.deadline.unwrap_or(READ_TIMEOUT);
    let mut previously_appended = 0;
    loop {
        let next = tokio::time::Instant::now() + Duration::from_secs(1);
        tokio::select! {
            () = &mut stop => break,
            () = tokio::time::sleep_until(next) => {}
        }
        let appended = producer.records();
        screen.show(&collect_update(&node, &shown, appended - previously_appended, deadline).await?);
        previously_appended = appended;
        if until.is_some_and(|until| Instant::now() >= until) || producer.is_done() {
            break;
        }
    }

    producer.stop().await.result?;
    showcase.stop().await;
    server.stop().await;
    node.stop_shared().await;
    Ok(())
}

/// Starts a node, waits until it has ingested the past records, and starts its server.
async fn begin(settings: &DemoSettings, resources: DemoResources) -> anyhow::Result<(Arc<Node>, GrpcServer)> {
    let workload = settings.workload;
    let begin = Instant::now();
    let records = workload.display().records;
    let log_name = resources.log.name(PartitionId(0));
    let fresh = is_empty(&*resources.log)?;
    if fresh {
        let events = settings.events.unwrap_or(HISTORY);
        let history =
            workload.records_with_errors(GeneratorSettings::history(settings.seed, events, PARTITIONS, clock::wall()));
        fill(Arc::clone(&resources.log), history).await?;
    }

    let node = start(showcase::definitions(settings), resources).await?;
    catch_up(&node).await?;

    let read: u64 = status(&node).await.totals.records;
    let history = if fresh { "of the last two days" } else { "that already existed" };
    let took = begin.elapsed().as_secs_f64();
    let summary = format!("{} {records} {history}, read in {took:.1} s; now {RATE} per second", thousands(read));
    if settings.prints_lines {
        eprintln!("{summary}; the log is {log_name}");
    } else {
        eprintln!("{}  {summary}", TerminalStyle::stdout().bold("featuregrid demo"));
    }

    node.freshness.reset();
    let server = match GrpcServer::start(Arc::clone(&node), ADDRESS).await {
        Ok(server) => server,
        Err(_) => GrpcServer::start(Arc::clone(&node), "127.0.0.1:0").await?,
    };
    server.set_serving().await;
    Ok((node, server))
}

async fn collect_update(
    node: &Node,
    shown: &WorkloadDisplay,
    rate: u64,
    deadline: Duration,
) -> anyhow::Result<ScreenUpdate> {
    let names: Vec<String> = (1..=ENTITIES).map(|number| format!("{}{number}", shown.key_prefix)).collect();
    let plan = node.router.plan();
    let view = plan.view_index(shown.view).context("the view of the demo is missing")?;
    let read = view_read(&plan, view, names.iter().map(|name| entity_now(name)), deadline);
    let answers = node.router.read(read).await?;

    let columns: Vec<Option<usize>> =
        shown.features.iter().map(|feature| plan.views[view].result_index(feature)).collect();
    let values = |readings: &[featuregrid_protocol::value::FeatureReading]| -> Vec<Option<Value>> {
        let value = |column: &Option<usize>| {
            let reading = readings.get((*column)?)?;
            (reading.status != ValueStatus::NotFound).then(|| reading.value.clone())
        };
        columns.iter().map(value).collect()
    };
    let rows = names.into_iter().zip(answers.of_selection(0).map(|answer| values(&answer.to_reading().readings)));

    let state = status(node).await;
    let millis = |percent| node.freshness.percentile(percent).map(|age: Span| age.0 as f64 / 1000.0);
    Ok(ScreenUpdate {
        rows: rows.collect(),
        rate,
        records: state.totals.records,
        late: state.totals.late,
        dead_lettered: state.totals.dead_lettered,
        keys: state.keys,
        state_bytes: state.bytes,
        accounting_holds: state.accounting_holds,
        freshness: millis(50).zip(millis(99)),
    })
}
