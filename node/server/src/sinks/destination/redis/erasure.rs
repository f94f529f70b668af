//! Deletes erased entities from the Redis of sinks, and searches for them (`docs/internals/protocols.md`, X R11).
//!
//! The cluster keeps only the digests of erased keys, so it scans Redis and checks each entity. An event after the
//! erasure starts a new entity, which must stay. So each guard has the *stamp* of the latest erasure that its record
//! has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};
use std::sync::LazyLock;

use anyhow::anyhow;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_erasure::ErasureFindings;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::{RedisDestination, RedisLayout, SinkPlan};
use redis::{RedisResult, Script};

use super::connection::{KeyScan, RedisConnection, connect};
use super::guard::stamp;
use super::sink_group::{ErasedValues, SinkGroup, StampLookup, ValueName, ValueRecovery};
use super::stored_keys::StoredEntity;
use super::{key_names, redis_sinks};
use crate::sinks::NodeSinks;

static ERASE: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("erase.lua")));

impl NodeSinks {
    /// Whether this node writes to Redis, and erasures reach it.
    pub(crate) fn erases_in_redis(&self) -> bool {
        let services = &self.context.services;
        let is_delivering = self.context.settings.is_enabled && !services.restores.is_drill();
        let has_redis = services.plans.latest().sinks.iter().any(|sink| sink.is_cache());
        is_delivering && has_redis && services.plans.format_level() >= FormatLevel::ERASED_IN_REDIS
    }

    /// Deletes the entities of the erasures after `done`, up to `last`. All sinks must have passed these.
    pub(crate) async fn erase_in_redis(&self, done: ControlIndex, last: ControlIndex) -> anyhow::Result<()> {
        let history = self.context.services.plans.history();
        let plan = &history.latest().plan;
        let among = (Bound::Excluded(done), Bound::Included(last));
        let due = plan.erasures.all().iter().filter(|it| among.contains(&it.index) && it.reach.covers_redis);
        let join_keys = BTreeSet::from_iter(due.flat_map(|erasure| &erasure.request.join_keys).map(String::as_str));
        let stamp_of = |(name, value): &(String, String)| {
            let erasure = plan.erasures.find(name, value.as_bytes(), &among)?;
            erasure.reach.covers_redis.then(|| stamp(erasure))
        };

        for group in self.redis_groups(&history, &join_keys) {
            let erased = self.erase_in_group(plan, &group, &stamp_of).await;
            erased.map_err(|error| anyhow!("cannot delete the keys from {}: {error}", group.place()))?;
        }
        Ok(())
    }

    async fn erase_in_group(
        &self,
        plan: &Plan,
        group: &SinkGroup<'_>,
        stamp_of: &StampLookup<'_>,
    ) -> anyhow::Result<()> {
        let mut scan = GroupScan::open(self, group, stamp_of).await?;
        let mut resent = BTreeSet::new();
        while let Some(found) = scan.next_entity().await? {
            // The request comes first, so that a crash cannot lose it. An entity that it sends before the deletion gets
            // a guard that names its key, and so stays.
            for &name in &found.erased.resends {
                if let Some(sink) = plan.sink(name)
                    && resent.insert(name)
                {
                    self.store_resend(sink).await?;
                }
            }
            scan.delete(found).await?;
        }
        Ok(())
    }

    pub(crate) async fn search_redis(&self, keys: &[ErasureKey]) -> ErasureFindings {
        let history = self.context.services.plans.history();
        let wanted = BTreeSet::from_iter(keys.iter().map(|key| (key.join_key.clone(), key.value.clone())));
        let join_keys = BTreeSet::from_iter(keys.iter().map(|key| key.join_key.as_str()));
        // Values from after an erasure count too.
        let stamp_of = |key: &(String, String)| wanted.contains(key).then_some(u64::MAX);

        let mut findings = ErasureFindings::default();
        for group in self.redis_groups(&history, &join_keys) {
            if let Err(error) = self.search_group(&group, &stamp_of, &mut findings).await {
                findings.problems.push(format!("{} was not searched: {error}", group.place()));
            }
        }
        findings
    }

    async fn search_group(
        &self,
        group: &SinkGroup<'_>,
        stamp_of: &StampLookup<'_>,
        findings: &mut ErasureFindings,
    ) -> anyhow::Result<()> {
        let mut scan = GroupScan::open(self, group, stamp_of).await?;
        // A scan can return a key twice, and the plain layout has a guard for each sink.
        let mut seen = BTreeSet::new();
        let mut spared = BTreeSet::new();
        while let Some(FoundEntity { entity, erased, .. }) = scan.next_entity().await? {
            spared.extend(erased.spared.iter().map(|sink| (*sink, entity.name.escape_ascii().to_string())));
            let count = u64::from(!erased.names.is_empty() && seen.insert(entity.name));
            match erased.is_certain {
                true => findings.add_found(group.place(), count),
                false => findings.add_mentions(group.place(), count),
            }
        }

        let (what, separator) = match group.to.layout {
            RedisLayout::Plain => ("the keys that begin with", ":"),
            RedisLayout::Feast => ("the hash", ""),
        };
        findings.problems.extend(spared.into_iter().map(|(sink, name)| {
            format!(
                "{}: values of sink `{sink}` may belong to this entity or to another one with the same key in Redis; an erasure keeps them, because the sink could not restore the other, so check {what} \"{name}{separator}\", and delete the values and the guards `_fg:` by hand",
                group.place()
            )
        }));
        Ok(())
    }

    /// What sinks may have written for entities with one of these join keys, to the connections that they use now. That
    /// includes removed sinks and earlier definitions, whatever their connection, which may be another name for it.
    fn redis_groups<'p>(&self, history: &'p ActivationHistory, join_keys: &BTreeSet<&str>) -> Vec<SinkGroup<'p>> {
        if !self.erases_in_redis() {
            return Vec::new();
        }
        let latest = &history.latest().plan;
        let in_use = BTreeSet::from_iter(redis_sinks(latest).map(|(_, to)| &to.connection));
        let is_cluster = |name: &String| self.context.settings.connections.get(name).is_some_and(|it| it.is_cluster);

        let mut previous: BTreeMap<&str, &SinkPlan> = BTreeMap::new();
        let mut definitions = Vec::from_iter(history.plans().iter().flat_map(|plan| redis_sinks(plan)));
        // Most control entries change no sink, and share its plan with the entry before.
        definitions.retain(|&(sink, _)| {
            !previous.insert(&sink.name, sink).is_some_and(|before| std::ptr::eq(before, sink) || before == sink)
        });

        let mut groups = BTreeMap::new();
        for &(sink, to) in definitions.iter().filter(|(sink, _)| key_names(sink).any(|name| join_keys.contains(name))) {
            let key_names = Vec::from_iter(key_names(sink));
            let is_plain = to.layout == RedisLayout::Plain;
            for &connection in in_use.iter().filter(|name| !(is_plain && is_cluster(name))) {
                groups.entry((connection, is_plain, key_names.clone())).or_insert_with(|| {
                    let to = RedisDestination { connection: connection.clone(), ..to.clone() };
                    SinkGroup::new(&latest.project, to, key_names.clone())
                });
            }
        }

        for ((_, _, names), group) in &mut groups {
            let layout = group.to.layout;
            for &(sink, _) in definitions.iter().filter(|(_, to)| to.layout == layout) {
                // A plain key does not tell the type of its entity, so all sinks of that layout may share it.
                if layout == RedisLayout::Plain || key_names(sink).eq(names.iter().copied()) {
                    group.add(sink, ValueRecovery::of(latest.sink(&sink.name).map(|current| &**current)));
                }
            }
        }
        groups.into_values().collect()
    }
}

/// An entity in Redis whose name can be that of an erased one.
struct FoundEntity<'g> {
    entity: StoredEntity,
    stored: BTreeMap<&'g ValueName, Vec<u8>>,
    erased: ErasedValues<'g>,
}

/// A scan for the erased entities of one group.
struct GroupScan<'g> {
    group: &'g SinkGroup<'g>,
    stamp_of: &'g StampLookup<'g>,
    connection: RedisConnection,
    keys: KeyScan,
    /// The entities that were found, and have yet to be read.
    pending: Vec<StoredEntity>,
}

impl<'g> GroupScan<'g> {
    async fn open(sinks: &NodeSinks, group: &'g SinkGroup<'g>, stamp_of: &'g StampLookup<'g>) -> anyhow::Result<Self> {
        let connection = connect(&sinks.context, &group.to).await?;
        let pattern = if group.to.layout == RedisLayout::Plain { "*:_fg:*" } else { "*" };
        let keys = KeyScan::open(connection.clone(), pattern).await?;
        Ok(Self { group, stamp_of, connection, keys, pending: Vec::new() })
    }

    async fn next_entity(&mut self) -> RedisResult<Option<FoundEntity<'g>>> {
        loop {
            if let Some(entity) = self.pending.pop() {
                let stored = self.read(&entity).await?;
                let erased = self.group.erased_values(&entity, &stored, self.stamp_of);
                return Ok(Some(FoundEntity { entity, stored, erased }));
            }

            let Some(keys) = self.keys.next_page().await? else { return Ok(None) };
            let may_be_erased = |entity: &StoredEntity| {
                entity.join_keys.iter().chain(&entity.possible_keys).any(|key| (self.stamp_of)(key).is_some())
            };
            self.pending = keys.iter().filter_map(|key| self.group.entity_of(key)).filter(may_be_erased).collect();
        }
    }

    async fn read(&mut self, entity: &StoredEntity) -> RedisResult<BTreeMap<&'g ValueName, Vec<u8>>> {
        let names = Vec::from_iter(self.group.names());
        let command = match self.group.to.layout {
            RedisLayout::Plain => redis::cmd("MGET").arg(plain_keys(entity, &names)).clone(),
            RedisLayout::Feast => redis::cmd("HMGET").arg(&entity.name).arg(&names).clone(),
        };
        let values: Vec<Option<Vec<u8>>> = match self.connection.query(&command).await {
            // A key of another type is not from a sink.
            Err(error) if error.code() == Some("WRONGTYPE") => Vec::new(),
            values => values?,
        };
        Ok(names.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?))).collect())
    }

    /// Deletes the erased values. If a sink has written the entity since it was read, the scan returns it again.
    async fn delete(&mut self, FoundEntity { entity, stored, erased }: FoundEntity<'g>) -> RedisResult<()> {
        if erased.names.is_empty() {
            return Ok(());
        }

        let mut call = ERASE.prepare_invoke();
        call.arg(erased.guards.len());
        for guard in &erased.guards {
            call.arg(stored.get(guard).map_or(&[][..], Vec::as_slice));
        }
        let names = Vec::from_iter(erased.guards.into_iter().chain(erased.names));
        match self.group.to.layout {
            RedisLayout::Plain => call.key(plain_keys(&entity, &names)),
            RedisLayout::Feast => call.key(&entity.name).arg(&names),
        };

        let is_deleted: bool = self.connection.invoke(&call).await?;
        if !is_deleted {
            self.pending.push(entity);
        }
        Ok(())
    }
}

fn plain_keys(entity: &StoredEntity, names: &[&ValueName]) -> Vec<Vec<u8>> {
    names.iter().map(|name| [&entity.name[..], b":", name].concat()).collect()
}
