//! Deletes erased entities from the Redis of sinks, and searches for them (`docs/internals/protocols.md`, X R11).
//!
//! The cluster keeps only the digests of erased keys, so it scans Redis and checks each entity. An event after the
//! erasure starts a new entity, which must stay. So each guard ends with the *stamp* of the latest erasure that its
//! record has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};
use std::sync::LazyLock;

use anyhow::anyhow;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_erasure::ErasureFindings;
use featuregrid_protocol::erasure::{Erasure, ErasureKey};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::{RedisDestination, RedisLayout, SinkDestination, SinkPlan};
use featuregrid_protocol::sinks::SinkRecord;
use futures_util::future::try_join_all;
use redis::cluster_routing::{Route, RoutingInfo, SingleNodeRoutingInfo, SlotAddr};
use redis::{RedisResult, Script};

use super::stored_keys::StoredEntity;
use super::{Connection, connect, feast_time_fields, feast_values, guard_name, key_names, plain_values};
use crate::sinks::NodeSinks;

/// How many keys Redis examines for one page of a scan.
const PAGE_KEYS: usize = 1000;
static ERASE: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("erase.lua")));

/// Rises with each erasure. The index alone would not, because a restore takes it back.
fn stamp(erasure: &Erasure) -> u64 {
    erasure.request.time.0.unsigned_abs() + erasure.index.0
}

/// `None` if the guard of this record needs no stamp. Earlier releases cannot read a guard that has one.
pub(super) fn stamp_of_record(plan: &Plan, record: &SinkRecord) -> Option<u64> {
    let passed = plan.erasures.all().iter().rfind(|erasure| erasure.index <= record.index)?;
    passed.reach.covers_redis.then(|| stamp(passed))
}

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
        let erasures = &history.latest().plan.erasures;
        let among = (Bound::Excluded(done), Bound::Included(last));
        let due = erasures.all().iter().filter(|erasure| among.contains(&erasure.index) && erasure.reach.covers_redis);
        let join_keys = BTreeSet::from_iter(due.flat_map(|erasure| &erasure.request.join_keys).map(String::as_str));
        let stamp_of = |(name, value): &(String, String)| {
            erasures
                .find(name, value.as_bytes(), &among)
                .filter(|erasure| erasure.reach.covers_redis)
                .map(|it| stamp(it))
        };

        for group in self.redis_groups(&history, &join_keys) {
            let erasing = async {
                let mut scan = GroupScan::open(self, &group).await?;
                while let Some(entities) = scan.next_page().await? {
                    let mut may_be_of_others = false;
                    for entity in entities {
                        let certain = entity.join_keys.iter().filter_map(stamp_of).max();
                        let possible = entity.possible_keys.iter().filter_map(stamp_of).max();
                        let Some(stamp) = certain.max(possible) else { continue };
                        let has_deleted = scan.run_script(&entity, Some(stamp)).await?;
                        may_be_of_others |= has_deleted && possible > certain;
                    }
                    if may_be_of_others {
                        tracing::warn!(
                            place = group.place(),
                            "an erased key may have been shared with another entity; a resend restores that, or its next event if the sink has a `where`"
                        );
                        let present = group.sinks.keys().filter_map(|name| history.latest().plan.sink(name));
                        try_join_all(present.filter(|sink| sink.is_cache()).map(|sink| self.store_resend(sink)))
                            .await?;
                    }
                }
                anyhow::Ok(())
            };
            erasing.await.map_err(|error| anyhow!("cannot delete the keys from {}: {error}", group.place()))?;
        }
        Ok(())
    }

    pub(crate) async fn search_redis(&self, keys: &[ErasureKey]) -> ErasureFindings {
        let history = self.context.services.plans.history();
        let wanted = BTreeSet::from_iter(keys.iter().map(|key| (key.join_key.clone(), key.value.clone())));
        let join_keys = BTreeSet::from_iter(keys.iter().map(|key| key.join_key.as_str()));

        let mut findings = ErasureFindings::default();
        for group in self.redis_groups(&history, &join_keys) {
            // A scan can return a key twice, and the plain layout has a guard for each sink.
            let mut seen = BTreeSet::new();
            let searching = async {
                let mut scan = GroupScan::open(self, &group).await?;
                while let Some(entities) = scan.next_page().await? {
                    for entity in entities {
                        let is_certain = entity.join_keys.iter().any(|key| wanted.contains(key));
                        if !is_certain && !entity.possible_keys.iter().any(|key| wanted.contains(key)) {
                            continue;
                        }
                        let is_new = scan.run_script(&entity, None).await? && seen.insert(entity.name);
                        match is_certain {
                            true => findings.add_found(group.place(), is_new.into()),
                            false => findings.add_mentions(group.place(), is_new.into()),
                        }
                    }
                }
                anyhow::Ok(())
            };
            if let Err(error) = searching.await {
                findings.problems.push(format!("{} was not searched: {error}", group.place()));
            }
        }
        findings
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

        let mut groups = BTreeMap::new();
        for (sink, to) in history.plans().iter().flat_map(|plan| redis_sinks(plan)) {
            let key_names = Vec::from_iter(key_names(sink));
            if !key_names.iter().any(|name| join_keys.contains(name)) {
                continue;
            }
            let is_plain = to.layout == RedisLayout::Plain;
            for &connection in in_use.iter().filter(|name| !(is_plain && is_cluster(name))) {
                let new_group = || {
                    let to = RedisDestination { connection: connection.clone(), ..to.clone() };
                    SinkGroup::new(&latest.project, to, key_names.clone())
                };
                groups.entry((connection, is_plain, key_names.clone())).or_insert_with(new_group).add(sink);
            }
        }
        groups.into_values().collect()
    }
}

fn redis_sinks(plan: &Plan) -> impl Iterator<Item = (&SinkPlan, &RedisDestination)> {
    plan.sinks.iter().filter_map(|sink| match &sink.destination {
        SinkDestination::Redis(to) => Some((&**sink, to)),
        _ => None,
    })
}

/// A field of the hash in Feast's layout, or the end of a key in the plain one.
type ValueName = Vec<u8>;

/// Sinks that may have written the same entities to the same place, and so may share keys or fields.
struct SinkGroup<'p> {
    project: &'p str,
    to: RedisDestination,
    key_names: Vec<&'p str>,
    /// What the last definition of each sink writes, beginning with its guard.
    sinks: BTreeMap<&'p str, Vec<ValueName>>,
    /// What earlier definitions of these sinks wrote besides.
    former_names: BTreeSet<ValueName>,
}

impl<'p> SinkGroup<'p> {
    fn new(project: &'p str, to: RedisDestination, key_names: Vec<&'p str>) -> Self {
        Self { project, to, key_names, sinks: BTreeMap::new(), former_names: BTreeSet::new() }
    }

    /// Adds the next definition of a sink.
    fn add(&mut self, sink: &'p SinkPlan) {
        let mut names = vec![guard_name(sink).into_bytes()];
        match self.to.layout {
            RedisLayout::Plain => names.extend(plain_values(sink).map(|(name, _)| name.into_bytes())),
            RedisLayout::Feast => {
                names.extend(feast_time_fields(sink).map(String::into_bytes));
                names.extend(feast_values(sink).map(|(field, _)| field.to_vec()));
            }
        }
        let earlier = self.sinks.remove(sink.name.as_str()).unwrap_or_default();
        if earlier != names {
            self.former_names.extend(earlier.into_iter().filter(|name| !names.contains(name)));
        }
        self.sinks.insert(&sink.name, names);
    }

    fn place(&self) -> String {
        format!("Redis `{}`, entities of {}", self.to.connection, self.key_names.join(" and "))
    }

    fn entity_of(&self, key: &[u8]) -> Option<StoredEntity> {
        match self.to.layout {
            RedisLayout::Plain => {
                self.sinks.values().find_map(|names| StoredEntity::of_guard(key, &names[0], &self.key_names))
            }
            RedisLayout::Feast => StoredEntity::of_hash(key, self.project, &self.key_names),
        }
    }
}

/// A scan of the entities of one group.
struct GroupScan<'g> {
    group: &'g SinkGroup<'g>,
    connection: Connection,
    /// A hash slot of each server that is left to scan. The last one is being scanned.
    servers: Vec<u16>,
    cursor: u64,
}

impl<'g> GroupScan<'g> {
    async fn open(sinks: &NodeSinks, group: &'g SinkGroup<'g>) -> anyhow::Result<Self> {
        let mut connection = connect(&sinks.context, &group.to).await?;
        let servers = match &mut connection {
            Connection::Single(_) => vec![0],
            Connection::Cluster(cluster) => {
                first_slots(redis::cmd("CLUSTER").arg("SLOTS").query_async(cluster).await?)?
            }
        };
        Ok(Self { group, connection, servers, cursor: 0 })
    }

    async fn next_page(&mut self) -> RedisResult<Option<Vec<StoredEntity>>> {
        let Some(&slot) = self.servers.last() else { return Ok(None) };
        let mut scan = redis::cmd("SCAN");
        scan.arg(self.cursor).arg("COUNT").arg(PAGE_KEYS);
        if self.group.to.layout == RedisLayout::Plain {
            scan.arg("MATCH").arg("*:_fg:*");
        }

        let (cursor, keys): (u64, Vec<Vec<u8>>) = match &mut self.connection {
            Connection::Single(connection) => scan.query_async(connection).await?,
            Connection::Cluster(cluster) => {
                let server = SingleNodeRoutingInfo::SpecificNode(Route::new(slot, SlotAddr::Master));
                redis::from_redis_value(
                    cluster.route_command(scan, RoutingInfo::SingleNode(server)).await?.extract_error()?,
                )?
            }
        };
        self.cursor = cursor;
        if cursor == 0 {
            self.servers.pop();
        }
        Ok(Some(keys.iter().filter_map(|key| self.group.entity_of(key)).collect()))
    }

    /// Returns whether Redis has values of the entity. With a stamp, only those from before that erasure count, and
    /// they are deleted.
    async fn run_script(&mut self, entity: &StoredEntity, stamp: Option<u64>) -> RedisResult<bool> {
        let SinkGroup { sinks, former_names, .. } = self.group;
        let mut call = ERASE.prepare_invoke();
        call.arg(stamp.map(|stamp| stamp.to_string()).unwrap_or_default()).arg(sinks.len());
        call.arg(Vec::from_iter(sinks.values().map(Vec::len)));

        let names = sinks.values().flatten().chain(former_names);
        match self.group.to.layout {
            RedisLayout::Plain => call.key(Vec::from_iter(names.map(|name| [&entity.name[..], b":", name].concat()))),
            RedisLayout::Feast => call.key(&entity.name).arg(Vec::from_iter(names)),
        };
        self.connection.invoke(&call).await
    }
}

/// One slot of each primary in the reply of `CLUSTER SLOTS`. A range is a list of its first slot, its last slot, its
/// primary and its replicas.
fn first_slots(ranges: Vec<Vec<redis::Value>>) -> anyhow::Result<Vec<u16>> {
    let mut primaries = Vec::new();
    let mut slots = Vec::new();
    for range in &ranges {
        let [first, _, primary, ..] = &range[..] else { anyhow::bail!("CLUSTER SLOTS names no server for a range") };
        if !primaries.contains(&primary) {
            primaries.push(primary);
            slots.push(redis::from_redis_value_ref(first)?);
        }
    }
    Ok(slots)
}
