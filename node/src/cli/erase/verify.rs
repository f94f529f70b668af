//! `featuregrid erase verify`: searches the object store and the live nodes for remaining data of some keys.

use std::process::ExitCode;
use std::time::Duration;

use featuregrid_base::terminal::escaped_line;
use featuregrid_base::{remark, say};
use featuregrid_protocol::wire::v1::{ErasurePlace, VerifyErasureRequest, VerifyErasureResponse};
use featuregrid_server::client;
use serde_json::json;

use super::keys::{self, KeyArguments};
use super::waiting::{timed, with_progress};
use crate::cli::output::{OutputFormat, print_warnings, table};

pub(super) async fn run(
    address: &str,
    keys: &KeyArguments,
    timeout: Option<Duration>,
    output: OutputFormat,
) -> anyhow::Result<ExitCode> {
    let keys = keys.read(address).await?;
    let mut client = client::admin(address, Duration::ZERO).await?;
    let message = VerifyErasureRequest { keys: keys::to_wire(&keys) };
    let request = match timeout {
        Some(timeout) => timed(message, timeout),
        None => tonic::Request::new(message),
    };
    let reply = with_progress("searching the store and the nodes", client.verify_erasure(request)).await?;

    match output {
        OutputFormat::Json => say!("{}", to_json(&reply)),
        OutputFormat::Table => show(&reply, &keys::counts(&keys)),
    }
    print_warnings(&reply.warnings);
    if !reply.mentions.is_empty() {
        remark!("warning: other entities or records mention the text of a key; an erasure does not change them");
    }
    Ok(if reply.found.is_empty() && reply.problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn to_json(reply: &VerifyErasureResponse) -> serde_json::Value {
    let place = |hit: &ErasurePlace| json!({ "place": hit.place, "count": hit.count });
    json!({
        "found": Vec::from_iter(reply.found.iter().map(place)),
        "mentions": Vec::from_iter(reply.mentions.iter().map(place)),
        "not_changed": reply.not_changed,
        "problems": reply.problems,
        "warnings": reply.warnings,
    })
}

fn show(reply: &VerifyErasureResponse, counts: &str) {
    for (heading, places) in [("found in", &reply.found), ("mentioned in", &reply.mentions)] {
        let rows = Vec::from_iter(places.iter().map(|hit| vec![hit.place.clone(), hit.count.to_string()]));
        if !rows.is_empty() {
            table(&[heading, "count"], &rows);
        }
    }

    for problem in &reply.problems {
        say!("not searched: {}", escaped_line(problem));
    }
    for place in &reply.not_changed {
        say!("not changed: {}", escaped_line(place));
    }

    if !reply.found.is_empty() {
        say!("data remains for {counts}; if `featuregrid erase status` shows nothing pending, run `featuregrid erase`");
    } else if reply.problems.is_empty() {
        say!("nothing was found for {counts}");
    } else {
        say!("the search is incomplete, so data may remain for {counts}");
    }
}
