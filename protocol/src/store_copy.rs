//! Stored format of the record that `featuregrid store copy` leaves in a copy of an object store.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::{Incarnation, Nonce};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRecord {
    /// The nonce of the first control entry, which identifies the cluster.
    pub cluster: Nonce,
    /// False while the copied objects may be inconsistent with each other.
    pub is_complete: bool,
    /// The holders of the leases that were copied. Any other lease shows that a node has run on the copy.
    pub leases: BTreeSet<Incarnation>,
}
