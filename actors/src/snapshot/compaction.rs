//! Decides when a new base (a full snapshot) replaces the deltas (incremental ones). The owner holds the whole range,
//! so it writes a base instead of merging parts.
//!
//! A range's manifest lists its *parts*: the base first, and then the deltas. After a split, a range *inherits* the
//! parts of the range that it was split from.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use featuregrid_protocol::limits::DELTAS_MAX;
use featuregrid_protocol::manifest::{Manifest, SnapshotPart};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;

use crate::shard::SnapshotScope;

/// Whether no further delta may be appended: there is no base yet, there are too many deltas, or they are larger than
/// the base. `SnapshotScope::next` then chooses between a new base and one delta that replaces all others.
///
/// This keeps the parts of a range at about twice its state, and the bytes written over time at about twice the
/// changes, plus one base for each change of its size.
#[must_use]
pub fn base_is_due(parts: &[SnapshotPart]) -> bool {
    let Some((base, deltas)) = parts.split_first() else { return true };
    deltas.len() >= DELTAS_MAX || deltas.iter().map(|delta| delta.bytes).sum::<u64>() > base.bytes
}

/// The offsets from which an appended delta would hold the changes; `None` if no delta may be appended.
#[must_use]
pub fn next_delta_start(manifest: &Manifest) -> Option<OffsetVector> {
    (!base_is_due(&manifest.parts) && !manifest.has_inherited_parts()).then(|| manifest.parts_offsets())
}

/// Whether a range must write a base even without new rows, so that its parts can be deleted: they were inherited in a
/// split, or may contain an erased key.
#[must_use]
pub fn must_replace_parts(manifest: &Manifest, plan: &Plan) -> bool {
    let has_erased = manifest.precedes_erasure(plan.erasures.last_index()) && !enabled(Mutation::X3DeltaOnOldBase);
    has_erased || manifest.has_inherited_parts()
}

impl SnapshotScope {
    /// The scope of the next snapshot. Many small deltas are replaced by one delta instead of a base. So unchanged
    /// entities, which may be on disk, are rewritten only when the deltas exceed half the size of the base.
    #[must_use]
    pub fn next(manifest: &Manifest, plan: &Plan) -> Self {
        if must_replace_parts(manifest, plan) {
            return Self::All;
        }
        if let Some(since) = next_delta_start(manifest) {
            return Self::Since(since);
        }

        let Some(base) = manifest.parts.first() else { return Self::All };
        let delta_bytes = manifest.bytes() - base.bytes;
        if delta_bytes <= base.bytes / 2 {
            // There are too many deltas, but they are small. `base.v` has the offsets of the base.
            Self::SinceBase(base.v.clone())
        } else {
            Self::All
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::position::OffsetVector;

    use super::*;

    #[test]
    fn a_base_comes_first_and_when_deltas_outweigh_it() {
        let parts = |bytes: &[u64]| -> Vec<SnapshotPart> {
            bytes
                .iter()
                .map(|bytes| SnapshotPart { name: String::new(), bytes: *bytes, v: OffsetVector::default() })
                .collect()
        };
        assert!(base_is_due(&parts(&[])));
        assert!(!base_is_due(&parts(&[100])));
        assert!(!base_is_due(&parts(&[100, 60, 40])));
        assert!(base_is_due(&parts(&[100, 60, 41])));
        assert!(base_is_due(&parts(&[1 << 40; DELTAS_MAX + 1])));
        let mut many = vec![1; DELTAS_MAX];
        many[0] = 1 << 40;
        assert!(!base_is_due(&parts(&many)));
        many.push(1);
        assert!(base_is_due(&parts(&many)));
    }
}
