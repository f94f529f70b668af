//! The memory of a node in `featuregrid status`.

use featuregrid_protocol::wire::v1::MemoryStatus;
use serde_json::{Map, Value, json};

pub(super) fn as_json(memory: &MemoryStatus) -> Value {
    let uses: Map<_, _> = memory.uses.iter().map(|usage| (usage.name.clone(), usage.bytes.into())).collect();
    json!({ "limit_bytes": memory.limit_bytes, "needed_bytes": memory.needed_bytes, "bytes": uses })
}

pub(super) fn line(memory: &MemoryStatus) -> String {
    let used: u64 = memory.uses.iter().map(|usage| usage.bytes).sum();
    let uses: Vec<String> = memory.uses.iter().map(|usage| format!("{} {}", usage.name, usage.bytes >> 20)).collect();
    format!("memory {} of {} MiB: {}", used >> 20, memory.limit_bytes >> 20, uses.join(", "))
}
