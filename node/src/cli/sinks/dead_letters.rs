//! Lists and replays the dead letters of a sink. A dead letter is either one undelivered record, which has an id, or a
//! range of offsets or times that the sink skipped.

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::{remark, say};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{SinkDeadLetterFilter, UndeliveredRecord};
use featuregrid_server::client;
use serde_json::json;

use super::{Client, answer};
use crate::cli::output::{OutputFormat, table};

pub(super) async fn for_each(
    client: &mut Client,
    filter: SinkDeadLetterFilter,
    limit: u64,
    mut visit: impl FnMut(UndeliveredRecord),
) -> anyhow::Result<()> {
    let mut stream = answer(client.list_sink_dead_letters(filter).await)?;
    for _ in 0..limit {
        let Some(dead) = stream.message().await.map_err(ClassifiedError::from)? else { break };
        visit(dead);
    }
    Ok(())
}

/// Prints up to `limit` dead letters, and returns their number.
pub(in crate::cli) async fn list(
    address: &str,
    filter: SinkDeadLetterFilter,
    limit: u64,
    output: OutputFormat,
) -> anyhow::Result<u64> {
    let mut rows = Vec::new();
    let mut count = 0;
    let print = |dead: UndeliveredRecord| {
        count += 1;
        match output {
            OutputFormat::Json => say!("{}", as_json(&dead)),
            OutputFormat::Table => rows.push(vec![subject(&dead), dead.reason, dead.explanation]),
        }
    };
    for_each(&mut client::sinks(address).await?, filter, limit, print).await?;

    if output == OutputFormat::Table {
        table(&["record", "reason", "explanation"], &rows);
    }
    Ok(count)
}

/// Returns the numbers of matched and of replayed dead letters.
pub(in crate::cli) async fn replay(
    address: &str,
    filter: SinkDeadLetterFilter,
    dry_run: bool,
) -> anyhow::Result<(u64, u64)> {
    let mut client = client::sinks(address).await?;
    if dry_run {
        // Only undelivered records can be replayed. Skipped ranges have an empty id.
        let mut records = 0;
        for_each(&mut client, filter, u64::MAX, |dead| records += u64::from(!dead.id.is_empty())).await?;
        return Ok((records, 0));
    }

    let reply = answer(client.replay_sink_dead_letters(filter).await)?;
    if reply.replayed < reply.matched {
        remark!(
            "warning: {} dead letters lack values for the columns of the sink, and remain",
            reply.matched - reply.replayed
        );
    }
    Ok((reply.matched, reply.replayed))
}

/// Identifies a dead letter by the id of its record, or else by its skipped range.
fn subject(dead: &UndeliveredRecord) -> String {
    if !dead.id.is_empty() {
        return dead.id.clone();
    }
    match dead.partition {
        Some(partition) => format!("partition {partition}, offsets {} to {}", dead.offset, dead.end_offset - 1),
        None => format!("intervals from {} to {}", Timestamp(dead.from_micros()), Timestamp(dead.until_micros())),
    }
}

fn as_json(dead: &UndeliveredRecord) -> serde_json::Value {
    let [from, until] = [dead.from_micros, dead.until_micros].map(|micros| Some(Timestamp(micros?).to_string()));
    let id = (!dead.id.is_empty()).then_some(&dead.id);
    let has_offsets = dead.partition.is_some();
    json!({
        "reason": dead.reason, "explanation": dead.explanation, "id": id,
        "record": dead.record.parse::<serde_json::Value>().ok(), "from": from, "until": until, "partition": dead.partition,
        "offset": has_offsets.then_some(dead.offset), "end_offset": has_offsets.then_some(dead.end_offset),
    })
}
