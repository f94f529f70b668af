//! `featuregrid snapshot ls`: prints the latest snapshot of each range.
//!
//! A range is a part of the key hash space, and its manifest lists the parts of its snapshot. In the output, `epoch`
//! counts the range's owners, `index` is the version of the definitions, and `v` has the next offset of each partition.

use std::collections::BTreeMap;
use std::process::ExitCode;

use featuregrid_base::say;
use featuregrid_object_store::open::open;
use featuregrid_server::cluster::snapshots::inventory::{RangeInventory, inventory};
use serde_json::json;

use crate::cli::output::{OutputFormat, table};
use crate::cli::store::StoreArguments;

/// `featuregrid snapshot ls`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct SnapshotListArguments {
    #[command(flatten)]
    store: StoreArguments,
    /// Output format.
    ///
    /// `json` prints an object for each range.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

pub(super) async fn run(arguments: SnapshotListArguments) -> anyhow::Result<ExitCode> {
    let store = open(&arguments.store.settings()?).await?;
    let stored = inventory(&store).await?;
    match arguments.output {
        OutputFormat::Json => {
            for range in &stored {
                say!("{}", as_json(range));
            }
        }
        OutputFormat::Table => {
            let heading = ["range", "epoch", "owner", "index", "age", "bytes", "v", "parts"];
            table(&heading, &stored.iter().map(row).collect::<Vec<_>>());
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The first part is the base, every other one a delta.
fn kind(index: usize) -> &'static str {
    if index == 0 { "base" } else { "delta" }
}

fn as_json(stored: &RangeInventory) -> serde_json::Value {
    let manifest = &stored.manifest;
    // A partition id combines a source and a partition number. For the first source, it equals the number.
    let offsets: BTreeMap<String, u64> =
        stored.offsets().0.into_iter().map(|(partition, next)| (partition.0.to_string(), next)).collect();
    let parts = manifest.parts.iter().enumerate();
    let parts = parts.map(|(at, part)| json!({ "name": part.name, "kind": kind(at), "bytes": part.bytes }));
    json!({
        "range": manifest.range.to_string(), "epoch": manifest.epoch.0,
        "owner": manifest.owner.map(|owner| owner.to_string()), "control_index": manifest.index.0, "v": offsets,
        "parts": parts.collect::<Vec<_>>(), "bytes": stored.bytes(), "age_ms": stored.age.0 / 1000,
    })
}

fn row(stored: &RangeInventory) -> Vec<String> {
    let manifest = &stored.manifest;
    let offsets: Vec<String> =
        stored.offsets().0.iter().map(|(partition, next)| format!("{partition}:{next}")).collect();
    let parts = manifest.parts.iter().enumerate();
    let parts: Vec<String> = parts.map(|(at, part)| format!("{} {} {}", kind(at), part.name, part.bytes)).collect();
    vec![
        manifest.range.to_string(),
        manifest.epoch.0.to_string(),
        manifest.owner.map_or_else(|| "-".to_owned(), |owner| owner.to_string()),
        manifest.index.0.to_string(),
        format!("{}s", stored.age.0 / 1_000_000),
        stored.bytes().to_string(),
        offsets.join(" "),
        parts.join(", "),
    ]
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation, NodeId, Nonce, PartitionId, SourceId};
    use featuregrid_protocol::manifest::{Manifest, SnapshotPart};
    use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
    use featuregrid_protocol::range::RangeId;
    use featuregrid_protocol::time::Span;

    use super::*;

    #[test]
    fn a_range_has_one_line() {
        let part = |name: &str, bytes| SnapshotPart { name: name.to_owned(), bytes, v: OffsetVector::default() };
        let second = PartitionId::of(SourceId(1), 2).unwrap();
        let positions = [(PartitionId(0), 70), (second, 9)];
        let manifest = Manifest {
            range: RangeId::split_evenly(256)[31],
            epoch: Epoch(3),
            owner: Some(Incarnation { node: NodeId(2), boot: 7 }),
            released_to: None,
            positions: positions.into_iter().map(|(at, next)| (at, PartitionPosition::start(next))).collect(),
            index: ControlIndex(1),
            parts: vec![part("aa", 500), part("bb", 20)],
            nonce: Nonce(1),
        };
        let stored = RangeInventory { manifest, age: Span::millis(12_345) };
        let cells = ["1f/8", "3", "n2.7", "1", "12s", "520", "p0:70 s1p2:9", "base aa 500, delta bb 20"];
        assert_eq!(row(&stored), cells);
        let json = as_json(&stored);
        assert_eq!((&json["v"], &json["age_ms"]), (&json!({ "0": 70, "1048578": 9 }), &json!(12_345)));
        assert_eq!(json["parts"][1], json!({ "name": "bb", "kind": "delta", "bytes": 20 }));
    }
}
