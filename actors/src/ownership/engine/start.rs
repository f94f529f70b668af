//! The boot sequence of an incarnation, which is one run of a node's process.
//!
//! ```text
//! FindBoot -> Lease -> ReadControl -> RestoreManifests -> Running
//! ```
//!
//! A *lease* is a stored record that lets an incarnation write for a limited time. The *control log* is the numbered
//! list of changes to the cluster. The order of the steps matters in two places:
//!
//! - The lease is created before the control log is read, so this node cannot miss an entry that is being proposed.
//!   Either the proposer sees the lease and waits for this node, or the entry already exists when this node reads the
//!   log (PROTOCOLS B3, trace B4).
//! - State that was built without a lease is dropped before the node sends, applies or claims anything (PROTOCOLS B6,
//!   trace B7).
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! PROTOCOLS is `docs/internals/protocols.md`, and a *trace* is a failure scenario listed there.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::mutations::{Mutation, enabled};

use crate::ownership::OwnershipEffect;
use crate::ownership::control::participant::decode_or_report;
use crate::ports::batch_get::FetchedObjects;
use crate::ports::{ObjectEtag, ObjectKey};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BootStep {
    /// Lists the leases of the node's earlier incarnations.
    FindBoot,
    /// Creates the lease of the new incarnation.
    Lease,
    /// Reads the control log to its end, or to an undecided entry that the node must wait for.
    ReadControl,
    /// The caller drops state built without a lease and restores the required ranges.
    RestoreManifests,
    /// The node may claim ranges, and send and apply rows.
    Running,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BootProgress {
    /// The incarnation number is chosen.
    pub chosen: bool,
    /// The lease of the new incarnation exists.
    pub leased: bool,
    /// The control log was read to its end.
    pub caught_up: bool,
    /// The caller has dropped the state that was built without a lease.
    pub restored: bool,
}

impl BootStep {
    /// The step that follows, if this one is complete.
    #[must_use]
    pub fn next(self, progress: BootProgress) -> Option<Self> {
        match self {
            Self::FindBoot => progress.chosen.then_some(Self::Lease),
            Self::Lease => progress.leased.then_some(Self::ReadControl),
            Self::ReadControl if progress.caught_up && enabled(Mutation::B7NoRestore) => Some(Self::Running),
            Self::ReadControl => progress.caught_up.then_some(Self::RestoreManifests),
            Self::RestoreManifests => progress.restored.then_some(Self::Running),
            Self::Running => None,
        }
    }
}

/// The new incarnation, derived from the leases of the earlier ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootPlan {
    /// The new incarnation, which is greater than all earlier ones of the node.
    pub me: Incarnation,
    /// Earlier incarnations whose leases still have to be fenced (ended by force).
    pub predecessors: Vec<Incarnation>,
    /// An existing lease to continue. Set only by the deliberate bug of trace C9.
    pub adopt: Option<(Lease, ObjectEtag)>,
}

impl BootPlan {
    #[must_use]
    pub fn choose(node: NodeId, leases: &FetchedObjects, out: &mut Vec<OwnershipEffect>) -> Self {
        let mut incarnations: BTreeMap<Incarnation, Option<(Lease, ObjectEtag)>> = BTreeMap::new();
        for (key, object) in leases {
            let ObjectKey::Lease(incarnation) = key else { continue };
            let lease =
                object.as_ref().and_then(|object| Some((decode_or_report(key, object, out)?, object.etag.clone())));
            incarnations.insert(*incarnation, lease);
        }

        let boot = incarnations.keys().map(|incarnation| incarnation.boot + 1).max().unwrap_or(1);
        incarnations.retain(|_, stored| match stored {
            Some((lease, _)) => lease.state.is_open(),
            // A lease that could not be read may still be open, so it is fenced too.
            None => true,
        });

        if let Some(Some((lease, etag))) = incarnations.values().next_back()
            && enabled(Mutation::C9OldIncarnation)
        {
            return Self { me: lease.holder, predecessors: Vec::new(), adopt: Some((lease.clone(), etag.clone())) };
        }
        Self { me: Incarnation { node, boot }, predecessors: incarnations.into_keys().collect(), adopt: None }
    }
}

#[cfg(test)]
mod tests;
