//! `featuregrid erase status`: what the erasures still wait for.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::say;
use featuregrid_base::terminal::escaped_line;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::{ErasureStatus, GetErasuresRequest, GetErasuresResponse};
use featuregrid_server::client;
use serde_json::json;

use super::waiting::timed;
use crate::cli::errors::needing;
use crate::cli::output::{OutputFormat, print_warnings, table};
use crate::cli::progress::ProgressLine;

const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Each call reads from the object store, so the pause grows with the wait.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The exit code if an erasure is not complete.
const INCOMPLETE: u8 = 3;

pub(super) async fn fetch(address: &str) -> anyhow::Result<GetErasuresResponse> {
    let mut client = client::admin(address, Duration::ZERO).await?;
    Ok(client.get_erasures(timed(GetErasuresRequest {}, CALL_TIMEOUT)).await.map_err(needing("erasure"))?.into_inner())
}

pub(super) async fn run(address: &str, wait: Duration, output: OutputFormat) -> anyhow::Result<ExitCode> {
    let GetErasuresResponse { complete, erasures, warnings, .. } = wait_until_complete(address, wait).await?;
    match output {
        OutputFormat::Json => {
            let erasures = Vec::from_iter(erasures.iter().map(to_json));
            say!("{}", json!({ "complete": complete, "erasures": erasures, "warnings": warnings }));
        }
        OutputFormat::Table if erasures.is_empty() => say!("the cluster has no erasures"),
        OutputFormat::Table => show(&erasures),
    }
    print_warnings(&warnings);
    Ok(if complete { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) })
}

/// Polls until all erasures are complete or `wait` expires. After the first answer, transient errors are retried,
/// because the node may restart.
async fn wait_until_complete(address: &str, wait: Duration) -> anyhow::Result<GetErasuresResponse> {
    let began = Instant::now();
    let mut progress = ProgressLine::default();
    let mut last = anyhow::Ok(fetch(address).await?);
    while let Some(left) = wait.checked_sub(began.elapsed()) {
        match &last {
            Ok(status) if status.complete => break,
            Ok(status) => progress.show(|| {
                // `pending` names the steps that an erasure still waits for.
                let steps: BTreeSet<&str> =
                    status.erasures.iter().flat_map(|erasure| &erasure.pending).map(String::as_str).collect();
                format!("waiting for {}", Vec::from_iter(steps).join(", "))
            }),
            Err(error) if ClassifiedError::of(error).is_permanent() => break,
            Err(error) => progress.show(|| format!("{error:#}")),
        }

        let pause = (began.elapsed() / 20).clamp(PAUSE_MIN, PAUSE_MAX);
        tokio::time::sleep(pause.min(left)).await;
        last = fetch(address).await;
    }
    last
}

fn to_json(erasure: &ErasureStatus) -> serde_json::Value {
    json!({
        "control_index": erasure.control_index,
        "time": Timestamp(erasure.time_micros).to_string(),
        "keys": erasure.keys,
        "complete": erasure.complete,
        "pending": erasure.pending,
        "absent_nodes": erasure.absent_nodes,
        "problems": erasure.problems,
    })
}

fn show(erasures: &[ErasureStatus]) {
    let row = |erasure: &ErasureStatus| {
        let time = Timestamp(erasure.time_micros).floor(Span::seconds(1));
        let state =
            if erasure.complete { "complete".to_owned() } else { format!("pending: {}", erasure.pending.join(", ")) };
        vec![
            erasure.control_index.to_string(),
            time.to_string(),
            erasure.keys.to_string(),
            state,
            erasure.absent_nodes.join(", "),
        ]
    };
    table(&["control index", "time", "keys", "state", "absent nodes"], &Vec::from_iter(erasures.iter().map(row)));

    for erasure in erasures {
        for problem in &erasure.problems {
            say!("erasure {}: {}", erasure.control_index, escaped_line(problem));
        }
    }
    if erasures.iter().any(|erasure| !erasure.absent_nodes.is_empty()) {
        say!(
            "an absent node may still have the records; start it, or delete its data folder and run `featuregrid members forget`"
        );
    }
}
