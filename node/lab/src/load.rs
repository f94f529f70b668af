//! Load on a running grid, and what became of it: events and reads come at their own times, whatever the answers, and every reply is
//! kept in mind. Knows no command line, and of the grid only what clients see.
//!
//! ```text
//! records, in time -> topic -> grid <- reads, in time      replies -> what failed, how long it took, how old it was -> oracle
//!                               ^---- who owns what, looked at beside
//! ```

pub mod definitions;
mod owners;
mod readers;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Context;
use featuregrid_protocol::client::Patience;
use featuregrid_protocol::time::Span;
use featuregrid_server::clock;
use featuregrid_server::ingest::Log;
use featuregrid_server::tls::Dial;
use serde::Serialize;

use self::owners::Owners;
use self::readers::Readers;
pub use self::readers::Reads;
use crate::bench::cpu::Machine;
use crate::demo::play::{Pace, Player};
use crate::demo::verify::{Comparison, read_log};
use crate::demo::workload::{Play, Workload};

/// What is loaded, and how.
#[derive(Clone)]
pub struct Settings {
    /// Which records, and whose features are read.
    pub workload: Workload,
    /// `HOST:PORT` of some nodes.
    pub addresses: Vec<String>,
    /// Records each second.
    pub events: u64,
    /// Reads each second.
    pub reads: u64,
    /// Of how many entities each.
    pub entities: usize,
    /// How long.
    pub lasts: Duration,
    /// Whether a client demands at least what it has seen before.
    pub monotonic: bool,
    /// How nodes are reached.
    pub dial: Dial,
    /// How patient clients are.
    pub patience: Patience,
    /// Equal seeds ask for equal things.
    pub seed: u64,
    /// Kept up to date while it runs.
    pub counts: Arc<Counts>,
}

/// What became of reads so far.
#[derive(Debug, Default)]
pub struct Counts {
    /// How many there were.
    pub reads: AtomicU64,
    /// Those that got no answer, or too late.
    pub failed: AtomicU64,
}

/// What became of it.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Records that were appended.
    pub events: u64,
    /// See [`Reads`].
    #[serde(flatten)]
    pub reads: Reads,
    /// Ranges that got another owner.
    pub owner_changes: u64,
    /// See [`Machine::stolen_percent`].
    pub stolen_percent: f64,
    /// Questions that went to a second node because the first took long.
    pub hedged: u64,
    /// Questions that went on to another node because one did not answer.
    pub moved_on: u64,
    /// Values compared with the oracle, and how many of them differ; `None` where nothing was.
    pub compared: Option<u64>,
    /// See `compared`.
    pub differing: Option<u64>,
}

/// Loads a grid that reads `log`, and compares replies with the oracle if that is wanted.
///
/// # Errors
/// When the log does not take or deliver records, or nobody answers in the end.
pub async fn run(settings: Settings, log: Arc<dyn Log>, verify: bool) -> anyhow::Result<(Report, Comparison)> {
    let asked = Arc::clone(&log);
    let partitions = tokio::task::spawn_blocking(move || asked.partitions()).await.context("asking the brokers")??;
    let Settings { workload, events, seed, ref counts, .. } = settings;
    let total = (events as f64 * settings.lasts.as_secs_f64()).ceil() as u64;
    let play = Play::present(seed, total.max(1), partitions.len() as u32, clock::wall(), events);
    let client = settings.dial.client(&settings.addresses, settings.patience)?;
    let owners = Owners::watch(&settings.dial, &settings.addresses);
    let player = Player::start(workload.records(play), Pace::InTime, Arc::clone(&log))?;
    let readers = Readers::new(client.clone(), &settings);
    let machine = Machine::now();
    let heard = readers.read(settings.reads, settings.lasts, Arc::clone(counts)).await?;
    let stolen_percent = machine.stolen_percent();
    let played = tokio::task::spawn_blocking(move || player.stop()).await.context("the record generator")?;
    played.done.context("appending records")?;

    let ends_of = Arc::clone(&log);
    let ends = tokio::task::spawn_blocking(move || ends_of.ends(&partitions)).await.context("asking the brokers")??;
    // Everybody's values once everything is there, whatever happened on the way.
    let last = readers.read_everybody(&ends).await?;
    let mut comparison = Comparison::default();
    if verify {
        // They may have changed meanwhile.
        let history = definitions::of_grid(&settings.dial, &settings.addresses).await?;
        let (heard, last) = (heard.replies.clone(), last);
        comparison = tokio::task::spawn_blocking(move || {
            let mut oracle = read_log(&*log, &history, &ends)?;
            let mut comparison = Comparison::default();
            heard.iter().chain(&last).try_for_each(|reply| reply.compare(&mut oracle, &mut comparison))?;
            anyhow::Ok(comparison)
        })
        .await
        .context("comparing")??;
    }
    let asked = client.asked();
    let is_compared = comparison.compared > 0;
    let report = Report {
        events: played.records,
        reads: heard.reads,
        owner_changes: owners.changes(),
        stolen_percent,
        hedged: asked.hedged,
        moved_on: asked.moved_on,
        compared: is_compared.then_some(comparison.compared),
        differing: is_compared.then_some(comparison.differing),
    };
    Ok((report, comparison))
}

/// In milliseconds, for people.
fn millis(span: Span) -> f64 {
    (span.0 as f64 / 100.0).round() / 10.0
}
