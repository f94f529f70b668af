//! `featuregrid actor show`: the location and state of one entity on a running node.
//!
//! The state consists of ladders. A ladder holds tiles (aggregates of time slices) in levels, from fine and recent to
//! coarse and old. A level's hop is the length of its tiles, and its span is their retention.

use std::collections::HashMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use clap::Subcommand;
use featuregrid_base::say;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::{ActorLadder, ActorView, GetActorRequest, GetActorResponse};
use featuregrid_server::client;
use serde_json::json;

use super::errors::at;
use super::output::{OutputFormat, table};

/// `featuregrid actor`
#[derive(Debug, Subcommand)]
pub(super) enum ActorCommand {
    /// Show which node and range hold an entity, along with the entity's memory usage, tiles and latest offsets.
    Show(ActorShowArguments),
}

/// `featuregrid actor show`
#[derive(Debug, clap::Args)]
pub(super) struct ActorShowArguments {
    /// The entity's join keys, as KEY=VALUE pairs. To show only one feature view, also give the view's name [default:
    /// all views].
    #[arg(required = true, value_name = "VIEW? KEY=VALUE")]
    what: Vec<String>,
    /// Address of the node.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

/// Parses the positional arguments into a view and keys. An empty view name means all views.
fn parse_view_and_keys(what: &[String]) -> anyhow::Result<(String, HashMap<String, String>)> {
    let mut view = None;
    let mut keys = HashMap::new();
    for word in what {
        match word.split_once('=') {
            Some((name, value)) => {
                let previous = keys.insert(name.to_owned(), value.to_owned());
                if previous.is_some() {
                    bail!("`{name}` is set twice");
                }
            }
            None if view.is_none() => view = Some(word.clone()),
            None => bail!("`{word}` is not KEY=VALUE; write the entity, for example, as user_id=u1"),
        }
    }

    if keys.is_empty() && view.is_none() {
        bail!("the entity is missing; write it as KEY=VALUE, for example user_id=u1");
    }
    Ok((view.unwrap_or_default(), keys))
}

pub(super) async fn run(command: ActorCommand) -> anyhow::Result<ExitCode> {
    let ActorCommand::Show(arguments) = command;
    let (view, keys) = parse_view_and_keys(&arguments.what)?;
    let mut client = client::admin(&arguments.address, Duration::ZERO).await?;
    let reply = client.get_actor(GetActorRequest { keys, view }).await.map_err(at(&arguments.address))?.into_inner();
    match arguments.output {
        OutputFormat::Json => say!("{}", as_json(&reply)),
        OutputFormat::Table => show(&arguments.what, &reply),
    }
    Ok(ExitCode::SUCCESS)
}

/// Where the entity's state for `view` is. `view.resident` means that state exists, whether in memory or on disk. The
/// status "passivated" means evicted to disk.
fn residency(reply: &GetActorResponse, view: &ActorView) -> &'static str {
    match (view.resident, reply.passivated) {
        (false, _) => "absent",
        (true, false) => "resident",
        (true, true) => "passivated",
    }
}

fn as_json(reply: &GetActorResponse) -> serde_json::Value {
    let ladder_json = |ladder: &ActorLadder| {
        let levels = ladder.levels.iter().map(|level| {
            json!({"hop": Span(level.hop_micros).to_string(), "kept": Span(level.span_micros).to_string(), "tiles": level.tiles})
        });
        let positions = ladder.positions.iter().map(|position| {
            json!({
                "source": position.source, "partition": position.partition, "offset": position.offset,
                "newest_event": Timestamp(position.newest_event_micros).to_string(),
            })
        });
        json!({
            "bytes": ladder.bytes, "raw_rows": ladder.raw_rows, "levels": levels.collect::<Vec<_>>(),
            "lifetime": ladder.lifetime, "positions": positions.collect::<Vec<_>>(),
        })
    };

    let views = reply.views.iter().map(|view| {
        json!({
            "view": view.view, "entity": view.entity, "state": residency(reply, view), "bytes": view.bytes,
            "newest_event": view.newest_event_micros.map(|at| Timestamp(at).to_string()),
            "ladders": view.ladders.iter().map(ladder_json).collect::<Vec<_>>(),
        })
    });

    // The token is the next offset of each partition.
    let offsets = reply.token.clone().unwrap_or_default().offsets;
    let token: std::collections::BTreeMap<String, u64> =
        offsets.into_iter().map(|(partition, next)| (partition.to_string(), next)).collect();
    json!({
        "node": reply.node, "boot": reply.boot, "range": reply.range, "epoch": reply.epoch,
        "control_index": reply.control_index, "token": token, "views": views.collect::<Vec<_>>(),
    })
}

fn show(what: &[String], reply: &GetActorResponse) {
    say!(
        "{}: node {} (incarnation {}), range {}, epoch {}, control index {}",
        what.join(" "),
        reply.node,
        reply.boot,
        reply.range,
        reply.epoch,
        reply.control_index
    );

    for view in &reply.views {
        say!("");
        let newest =
            view.newest_event_micros.map_or_else(String::new, |at| format!(", newest event {}", Timestamp(at)));
        let residency = residency(reply, view).replace("passivated", "evicted to disk");
        say!("{} ({}): {residency}, {} bytes{newest}", view.view, view.entity, view.bytes);

        for ladder in &view.ladders {
            let forever = if ladder.lifetime { "; older events are in one lifetime tile" } else { "" };
            say!("  {} events are not in tiles yet{forever}", ladder.raw_rows);

            let level_row = |level: &featuregrid_protocol::wire::v1::ActorLevel| {
                let hop = Span(level.hop_micros).to_string();
                // A span of 0 means that no window needs this level. The level then covers only the "slack": the recent
                // time that late events can still change.
                let span =
                    if level.span_micros == 0 { "slack".to_owned() } else { Span(level.span_micros).to_string() };
                vec![format!("  {hop}"), span, level.tiles.to_string()]
            };
            table(&["  tile size", "retention", "tiles"], &ladder.levels.iter().map(level_row).collect::<Vec<_>>());

            let position_row = |at: &featuregrid_protocol::wire::v1::ActorPosition| {
                let newest = Timestamp(at.newest_event_micros).to_string();
                vec![format!("  {} {}", at.source, at.partition), at.offset.to_string(), newest]
            };
            table(
                &["  partition", "last offset", "newest event"],
                &ladder.positions.iter().map(position_row).collect::<Vec<_>>(),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_split_into_view_and_keys() {
        let typed =
            |words: &[&str]| parse_view_and_keys(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>());
        let (view, keys) = typed(&["user_spend", "user_id=u=1", "card=7"]).unwrap();
        assert_eq!((view.as_str(), keys["user_id"].as_str(), keys.len()), ("user_spend", "u=1", 2));
        assert_eq!(typed(&["user_id=u1"]).unwrap().0, "");
        assert!(typed(&["everyone"]).unwrap().1.is_empty());
        assert!([&[][..], &["a", "b", "c=1"], &["a=1", "a=2"]].iter().all(|words| typed(words).is_err()));
    }
}
