//! Checks that a store enforces the conditional writes on which ownership depends: of several concurrent writers
//! exactly one must win. Runs before a node starts.
//!
//! A writer wins if its write is acknowledged. A round passes if there is one winner, and its bytes and etag are read
//! back. A read that returns the previous version is stale. Stale reads are unsafe because a node renews its lease by
//! reading it, and would not notice that another node has ended the lease.

mod rare_requests;

use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_actors::ports::{ObjectEtag, ObjectKey, PutCondition, StoredObject};
use featuregrid_base::entropy;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::ids::Nonce;
use featuregrid_protocol::range::RangeId;
use thiserror::Error;
use tokio::sync::Barrier;
use tokio::task::JoinSet;

pub use self::rare_requests::{RareRequest, check_rare_requests};
use super::object::ObjectStore;
use super::read::get;
use super::write::{create, put, try_delete};

/// If a round takes longer, the store is considered down.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);
/// Objects that remain after this many attempts are left to garbage collection.
const REMOVE_TRIES: usize = 5;
const NAME_PREFIX: &str = "selftest-";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SelftestSettings {
    /// Concurrent writers.
    pub writers: u32,
    /// Rounds for each condition.
    pub rounds: u32,
}

impl SelftestSettings {
    /// Used at node startup. A store that ignores conditions fails in the first round.
    pub const AT_BOOT: Self = Self { writers: 4, rounds: 3 };
}

/// The rounds of one condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTally {
    pub rounds: u32,
    /// Rounds with one winner whose write was read back.
    pub held: u32,
    /// Rounds with one winner whose write was not read back.
    pub mismatched: u32,
    /// The lowest number of winners in a round.
    pub fewest: u32,
    /// The highest number of winners in a round.
    pub most: u32,
}

impl RoundTally {
    /// Whether every round passed.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.held == self.rounds
    }

    fn count(&mut self, winners: u32, is_read_back: bool) {
        self.fewest = if self.rounds == 0 { winners } else { self.fewest.min(winners) };
        self.most = self.most.max(winners);
        self.rounds += 1;
        self.held += u32::from(winners == 1 && is_read_back);
        self.mismatched += u32::from(winners == 1 && !is_read_back);
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SelftestReport {
    /// Rounds in which all writers try to create the object.
    pub absent: RoundTally,
    /// Rounds in which all writers try to replace the same version.
    pub etag: RoundTally,
    /// Reads that returned what an acknowledged write had replaced.
    pub stale_reads: u32,
}

impl SelftestReport {
    /// Whether ownership is safe in this store.
    #[must_use]
    pub fn hold(&self) -> bool {
        self.absent.holds() && self.etag.holds() && self.stale_reads == 0
    }
}

#[derive(Debug, Error)]
pub enum SelftestError {
    /// The store does not enforce conditions.
    #[error(
        "{place} ignores the conditions of conditional writes: {what}. Two nodes could own the same range; use a store that supports If-None-Match and If-Match, such as S3, without a cache or proxy that ignores them"
    )]
    IgnoresConditions {
        place: String,
        /// The observed violation.
        what: String,
    },
    #[error(
        "{place} has stale reads: it returned an object that a write had already replaced. Two nodes could own the \
         same range; use a store with strongly consistent reads, such as S3, without a cache or proxy that delays \
         changes"
    )]
    StaleReads { place: String },
    /// The store did not respond in time.
    #[error(
        "{place}: the result of a test write was unknown after 30 s; check the object store and the network, then start again"
    )]
    Timeout { place: String },
}

impl From<SelftestError> for ClassifiedError {
    fn from(error: SelftestError) -> Self {
        match error {
            SelftestError::IgnoresConditions { .. } | SelftestError::StaleReads { .. } => Self::refused(error),
            SelftestError::Timeout { .. } => Self::unavailable(error),
        }
    }
}

/// Fails if the store does not enforce conditions, or has stale reads.
pub async fn check(store: &Arc<dyn ObjectStore>) -> Result<(), SelftestError> {
    let SelftestSettings { writers, .. } = SelftestSettings::AT_BOOT;
    let SelftestReport { absent, etag, stale_reads } = run(store, SelftestSettings::AT_BOOT).await?;
    if stale_reads > 0 {
        return Err(SelftestError::StaleReads { place: store.location() });
    }

    let describe = |tally: RoundTally, action: &str| match tally {
        RoundTally { most: 2.., .. } => {
            Some(format!("{writers} concurrent writers {action}, and {} of them succeeded instead of one", tally.most))
        }
        RoundTally { fewest: 0, .. } => {
            Some(format!("{writers} concurrent writers {action}, and none of them succeeded"))
        }
        RoundTally { mismatched: 1.., .. } => {
            Some(format!("{writers} concurrent writers {action}, and one succeeded, but its object is missing"))
        }
        _ => None,
    };
    match describe(absent, "tried to create one object")
        .or_else(|| describe(etag, "tried to replace one version of an object"))
    {
        Some(what) => Err(SelftestError::IgnoresConditions { place: store.location(), what }),
        None => Ok(()),
    }
}

/// Runs all rounds and deletes the test objects.
///
/// # Errors
/// [`SelftestError::Timeout`].
pub async fn run(store: &Arc<dyn ObjectStore>, settings: SelftestSettings) -> Result<SelftestReport, SelftestError> {
    let mut selftest = SelftestRun { store: Arc::clone(store), settings, nonce: entropy::number(), left: Vec::new() };
    let found = selftest.run_rounds().await;
    while let Some(key) = selftest.left.pop() {
        remove(&**store, &key).await;
    }
    found.ok_or_else(|| SelftestError::Timeout { place: store.location() })
}

/// The key of a test object. The object is named like a snapshot file (a part) that no snapshot references, so garbage
/// collection deletes any leftover.
pub(super) fn trial(name: &str) -> ObjectKey {
    ObjectKey::Part(RangeId::WHOLE, name.to_owned())
}

/// Whether `key` names a self-test object. Unlike other parts, these objects are replaced, so they must not be cached.
#[must_use]
pub fn is_trial(key: &ObjectKey) -> bool {
    matches!(key, ObjectKey::Part(_, name) if name.starts_with(NAME_PREFIX))
}

struct SelftestRun {
    store: Arc<dyn ObjectStore>,
    settings: SelftestSettings,
    /// Makes the object names unique.
    nonce: u64,
    /// Objects that may still need deleting.
    left: Vec<ObjectKey>,
}

/// The etag and body of an acknowledged write.
type Winner = (ObjectEtag, Arc<[u8]>);

impl SelftestRun {
    /// Runs the create rounds and then the replace rounds. Returns `None` if the store times out.
    async fn run_rounds(&mut self) -> Option<SelftestReport> {
        let mut findings = SelftestReport::default();
        self.run_create_rounds(&mut findings).await?;
        self.run_replace_rounds(&mut findings).await?;
        Some(findings)
    }

    async fn run_create_rounds(&mut self, findings: &mut SelftestReport) -> Option<()> {
        for round in 0..self.settings.rounds {
            let key = self.key(&round.to_string());
            let winners = self.race(&key, &PutCondition::Absent, round).await?;
            let found = get(&*self.store, &key, None).await.ok()?;
            findings.absent.count(winners.len() as u32, matches_sole_winner(&winners, found.as_ref()));
            self.left.retain(|left| *left != key);
            remove(&*self.store, &key).await;
        }
        Some(())
    }

    async fn run_replace_rounds(&mut self, findings: &mut SelftestReport) -> Option<()> {
        let key = self.key("etag");
        create(&*self.store, &key, b"begin"[..].into(), ROUND_TIMEOUT).await.ok()?;
        for round in 0..self.settings.rounds {
            // Read the current version: a faulty store may have had no winner, or several.
            let condition = match get(&*self.store, &key, None).await.ok()? {
                Some(found) => PutCondition::Matches(found.etag),
                None => PutCondition::Absent,
            };
            let winners = self.race(&key, &condition, round).await?;
            let found = get(&*self.store, &key, None).await.ok()?;

            let is_old_or_missing = match &found {
                Some(object) => condition == PutCondition::Matches(object.etag.clone()),
                None => true,
            };
            if !winners.is_empty() && is_old_or_missing {
                findings.stale_reads += 1;
            }
            findings.etag.count(winners.len() as u32, matches_sole_winner(&winners, found.as_ref()));
        }
        Some(())
    }

    /// A key unique to this run. Garbage collection deletes the object if this process dies first.
    fn key(&mut self, name: &str) -> ObjectKey {
        let key = trial(&format!("{NAME_PREFIX}{}-{name}", ObjectKey::part_name(Nonce(self.nonce))));
        self.left.push(key.clone());
        key
    }

    /// Starts the writers simultaneously and returns the winners, or `None` if an outcome is unknown.
    async fn race(&self, key: &ObjectKey, condition: &PutCondition, round: u32) -> Option<Vec<Winner>> {
        let mut writers = JoinSet::new();
        let begin = Arc::new(Barrier::new(self.settings.writers as usize));
        for writer in 0..self.settings.writers {
            let body: Arc<[u8]> = format!("{:016x} {round} {writer}", self.nonce).into_bytes().into();
            let key = key.clone();
            let condition = condition.clone();
            let store = Arc::clone(&self.store);
            let begin = Arc::clone(&begin);
            writers.spawn(async move {
                begin.wait().await;
                let verdict = put(&*store, &key, Arc::clone(&body), condition, ROUND_TIMEOUT).await;
                (verdict, body)
            });
        }

        let mut winners = Vec::new();
        while let Some(done) = writers.join_next().await {
            // A panic or a timeout of any writer leaves the round without a result.
            let Ok((Ok(verdict), body)) = done else { return None };
            if let WriteVerdict::Done { etag, .. } = verdict {
                winners.push((etag, body));
            }
        }
        Some(winners)
    }
}

async fn remove(store: &dyn ObjectStore, key: &ObjectKey) {
    for _ in 0..REMOVE_TRIES {
        if try_delete(store, key).await {
            return;
        }
    }
    tracing::warn!(store = store.location(), %key, "cannot delete a test object");
}

/// Whether there is exactly one winner and `found` is its write.
fn matches_sole_winner(winners: &[Winner], found: Option<&StoredObject>) -> bool {
    let [(etag, body)] = winners else { return false };
    found.is_some_and(|object| object.etag == *etag && object.bytes == *body)
}

#[cfg(test)]
mod tests;
