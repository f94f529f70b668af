//! Shares feature health profiles between nodes through the object store, from format level 3 on.
//!
//! A profile summarizes the values that a feature had in one hour. Each incarnation (one run of a node's process)
//! overwrites its own object for that hour, and merges the objects of all others when it reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use featuregrid_actors::health::{HealthHour, HourProfiles, ProfileRecord, ReferenceProfiles};
use featuregrid_actors::ports::{ListedObject, ObjectEtag, ObjectKey, ObjectPrefix};
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::read::{try_get, try_list};
use featuregrid_object_store::write::{overwrite, try_delete};
use futures_util::future::try_join_all;

use super::HealthMonitor;
use super::reference::TOO_LARGE;

pub(super) const PROFILES_TOO_LARGE: &str = "the health profiles of an hour exceed 4 MiB, so a node does not store them, and the reports of other nodes lack its reads; read fewer features, or query each node";
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a node retains profiles that are not stored. Drift is measured against the previous day by default.
const HOURS_IN_MEMORY: u32 = 25;

/// The profiles that were in the object store when it was last read.
#[derive(Debug, Default)]
pub(super) struct StoredProfiles {
    pub(super) listing: Vec<ListedObject>,
    /// The profiles of the current hours and of the previous day, excluding those that this node has in memory.
    pub(super) hours: BTreeMap<HealthHour, HourProfiles>,
    /// Whether a node has stored no profiles of one of these hours, because they were too large.
    pub(super) is_partial: bool,
    pub(super) reference: Option<ReferenceProfiles>,
}

/// The merged profiles that the nodes have stored for one hour.
#[derive(Default)]
pub(super) struct StoredHour {
    pub(super) profiles: HourProfiles,
    is_partial: bool,
}

#[derive(Debug, Default)]
pub(super) struct StoreExchange {
    /// The version of the object that this node wrote last, for the next conditional write.
    versions: BTreeMap<ObjectKey, ObjectEtag>,
    last_read: Option<Instant>,
}

impl HealthMonitor {
    /// Stores the hours that have changed, and forgets the old ones.
    pub(super) async fn write(&self) {
        // Add the queued samples to the profiles of this hour first.
        self.drain();

        let now = HealthHour::of(clock::wall());
        let can_store = self.is_stored();
        self.forget_old_hours(now, can_store);
        if can_store {
            self.store_changed_hours().await;
        }
    }

    fn forget_old_hours(&self, now: HealthHour, can_store: bool) {
        // `own` has this process's profiles by hour, each with a flag for changes that are not stored yet. Stored hours
        // can be read back, so only the current and the previous one stay in memory.
        self.own.lock().retain(|hour, (_, is_changed)| {
            let retained_hours = if can_store && !*is_changed { 1 } else { HOURS_IN_MEMORY };
            *hour >= now.earlier(retained_hours)
        });
    }

    async fn store_changed_hours(&self) {
        let changed: Vec<_> = self
            .own
            .lock()
            .iter()
            .filter(|(_, (_, is_changed))| *is_changed)
            .map(|(hour, (profiles, _))| (*hour, profiles.clone()))
            .collect();

        for (hour, profiles) in changed {
            let Some(body) = self.encode_hour(hour, &profiles) else { continue };
            match self.replace(ObjectKey::Health(hour.0, self.me), body).await {
                Ok(()) => {
                    // The profiles may have changed again during the write.
                    if let Some((current, is_changed)) = self.own.lock().get_mut(&hour) {
                        *is_changed = *current != profiles;
                    }
                }
                Err(error) => tracing::debug!(%error, "cannot store the health profiles yet, will retry"),
            }
        }
    }

    /// Encodes the profiles of an hour. If they are too large, encodes an empty object instead, which tells the other
    /// nodes that this hour is incomplete.
    fn encode_hour(&self, hour: HealthHour, profiles: &HourProfiles) -> Option<Vec<u8>> {
        let level = self.plans.format_level();
        if let Some(body) = profiles.encode(level) {
            return Some(body);
        }

        let last_warned_hour = self.oversized_hour.fetch_max(hour.0, Relaxed);
        if last_warned_hour < hour.0 {
            tracing::warn!("{PROFILES_TOO_LARGE}");
        }
        HourProfiles::default().encode(level)
    }

    async fn replace(&self, key: ObjectKey, body: Vec<u8>) -> Result<(), ClassifiedError> {
        let known = self.exchange.lock().await.versions.remove(&key);
        let written = overwrite(&*self.objects, &key, body.into(), known, WRITE_TIMEOUT).await?;
        // Only one version is remembered, because the next write is usually to the same object.
        self.exchange.lock().await.versions = [(key, written)].into();
        Ok(())
    }

    /// Reads the profiles of the other nodes, unless that was done within `max_age`. Returns false if the store does
    /// not answer.
    pub(super) async fn read(&self, max_age: Duration) -> bool {
        let mut exchange = self.exchange.lock().await;
        let can_store = self.is_stored();
        if !can_store || exchange.last_read.is_some_and(|last| last.elapsed() < max_age) {
            return true;
        }

        let begin = Instant::now();
        let Some(stored) = self.load().await else { return false };
        *self.stored.lock() = Arc::new(stored);
        exchange.last_read = Some(begin);
        true
    }

    async fn load(&self) -> Option<StoredProfiles> {
        let now = clock::wall();
        let mut listing = try_list(&*self.objects, ObjectPrefix::Health).await?;
        // Expired profiles are deleted by a background task, some minutes later.
        let has_expired = |hour| HealthHour(hour).has_expired(now, self.settings.retention);
        listing.retain(|listed| !matches!(listed.key, ObjectKey::Health(hour, _) if has_expired(hour)));

        let mut stored = StoredProfiles { listing, ..StoredProfiles::default() };
        for hour in HealthHour::of(now).current().into_iter().chain(HealthHour::of(now).previous_day()) {
            let StoredHour { profiles, is_partial } = self.load_hour(&stored.listing, hour).await?;
            stored.hours.insert(hour, profiles);
            stored.is_partial |= is_partial;
        }

        if stored.listing.iter().any(|listed| listed.key == ObjectKey::HealthReference) {
            stored.reference = self.get(&ObjectKey::HealthReference).await.ok()?;
        }
        Some(stored)
    }

    /// Merges the stored profiles of `hour`, excluding those that this node has in memory. Returns `None` if the store
    /// does not answer.
    pub(super) async fn load_hour(&self, listing: &[ListedObject], hour: HealthHour) -> Option<StoredHour> {
        let in_memory = self.own.lock().contains_key(&hour);
        let mut requests = Vec::new();
        for listed in listing {
            let ObjectKey::Health(key_hour, node) = &listed.key else { continue };
            let is_own_copy = in_memory && *node == self.me;
            if *key_hour == hour.0 && !is_own_copy {
                requests.push(self.get::<HourProfiles>(&listed.key));
            }
        }

        let mut merged = StoredHour::default();
        for profiles in try_join_all(requests).await.ok()?.iter().flatten() {
            merged.profiles.merge(profiles);
            // An empty object stands for profiles that were too large; see `encode_hour`.
            merged.is_partial |= profiles.0.is_empty();
        }
        Some(merged)
    }

    /// Reads and decodes an object. Returns `None` if the object is missing or damaged.
    async fn get<T: ProfileRecord>(&self, key: &ObjectKey) -> Result<Option<T>, ClassifiedError> {
        let decoded = try_get(&*self.objects, key, None).await?.map(|object| T::decode(&object.bytes));
        if let Some(Err(error)) = &decoded {
            tracing::warn!(%key, %error, "feature health is ignoring an object");
        }
        Ok(decoded.and_then(Result::ok))
    }

    async fn delete(&self, key: ObjectKey) -> Result<(), ClassifiedError> {
        let outage = || ClassifiedError::unavailable(format!("{} is not responding", self.objects.location()));
        try_delete(&*self.objects, &key).await.then_some(()).ok_or_else(outage)
    }

    /// Stores the reference profiles, or removes them if `reference` is `None`. Requires format level 3.
    ///
    /// # Errors
    /// The object store does not answer.
    pub async fn set_reference(&self, reference: Option<ReferenceProfiles>) -> Result<(), ClassifiedError> {
        match reference {
            Some(reference) => {
                let body = ReferenceProfiles { stored: clock::wall(), ..reference }.encode(self.plans.format_level());
                self.replace(ObjectKey::HealthReference, body.ok_or_else(|| ClassifiedError::invalid(TOO_LARGE))?)
                    .await?
            }
            None => self.delete(ObjectKey::HealthReference).await?,
        }
        self.read(Duration::ZERO).await;
        Ok(())
    }
}
