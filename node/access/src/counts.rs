//! Counts the decisions about calls, for metrics.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_protocol::time::Span;
use parking_lot::Mutex;

use crate::calls::ClientApi;
use crate::roles::AccessRole;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessOutcome {
    Allowed,
    Unauthenticated,
    Denied,
    Limited,
    /// The audit log could not be written.
    Unaudited,
    /// The keys of the issuer are missing, or older than the JWT.
    Undecided,
}

/// The metric labels, in the order of the variants of `AccessOutcome`.
const OUTCOMES: [&str; 6] = ["allowed", "unauthenticated", "denied", "limited", "unaudited", "undecided"];
/// The number of role slots, the last of which is for calls that need no role.
const ROLES: usize = AccessRole::ALL.len() + 1;

impl AccessOutcome {
    pub(crate) fn name(self) -> &'static str {
        OUTCOMES[self as usize]
    }
}

#[derive(Debug)]
pub struct AccessSample {
    /// The number of calls by port, role and outcome.
    pub calls: Vec<([&'static str; 3], u64)>,
    /// The number of rate-limited calls for each grant with limits.
    pub limited: Vec<(String, u64)>,
    /// The age of each issuer's keys; `None` if it has supplied none.
    pub key_ages: Vec<(String, Option<Span>)>,
    pub is_file_valid: bool,
}

#[derive(Default)]
pub(crate) struct AccessCounts {
    /// Indexed by port, role and outcome.
    calls: [[[AtomicU64; OUTCOMES.len()]; ROLES]; ClientApi::ALL.len()],
    /// The number of rate-limited calls, by the subject of the grant that set the limit.
    pub(crate) limited: Mutex<BTreeMap<String, u64>>,
}

impl AccessCounts {
    pub(crate) fn add(&self, api: ClientApi, role: Option<AccessRole>, outcome: AccessOutcome) {
        let role = role.map_or(ROLES - 1, |role| role as usize);
        self.calls[api as usize][role][outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn calls(&self) -> Vec<([&'static str; 3], u64)> {
        let mut calls = Vec::new();
        for (api, by_role) in ClientApi::ALL.into_iter().zip(&self.calls) {
            let role_names = AccessRole::ALL.map(AccessRole::name).into_iter().chain(["none"]);
            for (role, by_outcome) in role_names.zip(by_role) {
                // The routes of the HTTP ports need either the role `read` or none.
                if api != ClientApi::Grpc && !["read", "none"].contains(&role) {
                    continue;
                }
                for (outcome, count) in OUTCOMES.into_iter().zip(by_outcome) {
                    calls.push(([api.name(), role, outcome], count.load(Ordering::Relaxed)));
                }
            }
        }
        calls
    }
}
