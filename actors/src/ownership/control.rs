//! Protocol B: the control log and its activation barrier.
//!
//! The control log is the numbered sequence of changes to the definitions. An entry `n` takes effect on all nodes at
//! the same activation offsets A, or on none. To agree on A, each node *holds*: it pauses its log readers and reports
//! their offsets (its frontier).
//!
//! ```text
//! coordinator: reads leases and manifests -> creates n -> lists leases -> waits for reports -> creates n.decision
//! every node:  reads n -> holds at its frontier, reports it -> reads n.decision -> switches at A, or resumes
//!                                    after 2 s: creates n.decision ABORTED, and follows whichever decision exists
//! ```
//! [`history`] records past activations, [`participant`] runs on every node, and [`coordinator`] runs on the node that
//! proposes an entry. [`stored_log`] checks a whole log.
//!
//! The protocols are specified in `docs/internals/protocols.md`.

pub mod coordinator;
pub mod history;
pub mod participant;
pub mod stored_log;

pub use coordinator::{ControlCoordinator, ControlProposal, LevelUpgrade, MANIFESTS_IN_HOLD_MAX};
pub use history::{ActivationHistory, PlanActivation};
pub use participant::{ControlParticipant, ControlPosition};
pub use stored_log::{
    ActiveEntry, ControlLogDamage, ControlLogReplay, SnapshotLoss, StoredControlLog, StoredManifests,
};
