//! The records that the topics had before the first start of the cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::Offset;

/// The end offsets at the cluster's first start, by source name and partition number.
///
/// For earlier records, the event history stores the time at which the cluster read them, which does not show when they
/// could first have been known. This object is written once, and only if there were such records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstBacklog {
    pub sources: BTreeMap<String, BTreeMap<u32, Offset>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn stored_layout_is_fixed() {
        let bytes = codec::encode(&FirstBacklog { sources: [("a".to_owned(), [(2, 7)].into())].into() }).unwrap();
        assert_eq!(bytes[4..8], [29, 0, 1, 0]);
        assert_eq!(bytes[16..], [1, 1, b'a', 1, 2, 7]);
    }
}
