//! Writes the newest values of each entity to Redis, in Feast's layout (`feast_layout`) or one key per feature.
//!
//! Each write runs a Lua script that compares the record's version with a *guard*, the version last written for the
//! entity. A version consists of the epoch, which grows whenever a key range changes its owner, and a sequence number.
//! So a former owner cannot overwrite newer values (`docs/internals/protocols.md`, S R3).
//!
//! A restore takes the epochs back. An owner that is refused, and still has its lease afterwards, knows that the guard
//! is not that of a successor. It writes again, on the condition that the guard is unchanged (S R8).
//!
//! `erasure` deletes erased entities, which `sink_group` recognizes by their keys (`stored_keys`) and guards (`guard`).

mod connection;
mod erasure;
mod feast_layout;
mod guard;
mod sink_group;
mod stored_keys;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{LazyLock, OnceLock};

use anyhow::Context;
use featuregrid_actors::sinks::encode::to_text;
use featuregrid_actors::sinks::{DeliveryOutcome, SinkBatch, SinkError};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::key::{self, KeyHash};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::{RedisDestination, RedisLayout, SinkDestination, SinkPlan, SlotIndex};
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::value::Value;
use futures_util::{StreamExt, stream};
use redis::{Script, ScriptInvocation};
use tokio::sync::Mutex;

use self::connection::{RedisConnection, TIMEOUT, connect, no_answer};
use self::guard::GuardTail;
use crate::sinks::{SinkContext, unavailable};

const IN_FLIGHT: usize = 256;
const TAKEN_OVER_MAX: usize = 4096;
/// How long the status shows another writer after it was last noticed.
const RIVAL_LIFETIME: Span = Span::seconds(60);
/// How long it shows that two entities have the same key.
const COLLISION_LIFETIME: Span = Span::seconds(3600);
/// The script's reply after it has replaced the values of another entity.
const COLLIDED: &str = "=";
static WRITE: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("redis/write.lua")));

#[derive(Default)]
pub(super) struct RedisSink {
    /// Replaced after an error.
    connection: Mutex<Option<RedisConnection>>,
    /// Some entities whose guards this node has replaced. If it must replace one again, the other writer still runs.
    taken_over: parking_lot::Mutex<BTreeSet<KeyHash>>,
    rival: OnceLock<ObstacleReporter>,
    collision: OnceLock<ObstacleReporter>,
}

impl RedisSink {
    pub(super) async fn send(
        &self,
        context: &SinkContext,
        to: &RedisDestination,
        batch: &SinkBatch,
    ) -> anyhow::Result<Vec<DeliveryOutcome>> {
        let mut current = self.connection.lock().await;
        let connection = match current.take() {
            Some(connection) => connection,
            None => connect(context, to).await?,
        };

        // The newest record of an entity replaces the others. That is its last one, unless dead letters are replayed.
        let version = |at: &usize| (batch.records[*at].epoch, batch.records[*at].sequence);
        let mut last: BTreeMap<&[u8], usize> = BTreeMap::new();
        for (at, record) in batch.records.iter().enumerate() {
            let newest = last.entry(&record.key).or_insert(at);
            *newest = std::cmp::max_by_key(*newest, at, version);
        }
        let indexes: Vec<usize> = last.values().copied().collect();
        let writes = stream::iter(indexes)
            .map(|at| self.deliver(connection.clone(), context, to, batch, at))
            .buffered(IN_FLIGHT);
        let written: Vec<_> =
            tokio::time::timeout(2 * TIMEOUT, writes.collect()).await.with_context(|| no_answer(to))?;
        // The connection was taken out above. Put it back for the next batch, unless it has failed.
        if !written.iter().any(|outcome| matches!(outcome, Err(SinkError::Unavailable(_)))) {
            *current = Some(connection);
        }

        let by_key: BTreeMap<_, _> = last.into_keys().zip(written).collect();
        Ok(batch.records.iter().map(|record| by_key[&record.key[..]].clone()).collect())
    }

    /// Writes the record with the index `at`, also over the guard of a lost cluster.
    async fn deliver(
        &self,
        mut connection: RedisConnection,
        context: &SinkContext,
        to: &RedisDestination,
        batch: &SinkBatch,
        at: usize,
    ) -> DeliveryOutcome {
        let Some(guard) = write(&mut connection, context, to, batch, at, "").await? else { return Ok(()) };
        if guard == COLLIDED {
            self.note_collision(&batch.sink.name);
            return Ok(());
        }
        // A replayed dead letter is older than what the entity has got since.
        if batch.ungranted.contains(&at) {
            return Err(SinkError::Ignored);
        }

        // `write` fails if the node has lost the range.
        let reply = write(&mut connection, context, to, batch, at, &guard).await?;
        if reply.as_deref() == Some(COLLIDED) {
            self.note_collision(&batch.sink.name);
            return Ok(());
        }
        self.note_takeover(&batch.sink.name, &batch.records[at].key);
        match reply {
            Some(_) => Err(unavailable(format!("connection `{}`: another writer has a later version", to.connection))),
            None => Ok(()),
        }
    }

    fn note_collision(&self, sink: &str) {
        let obstacle = self.collision.get_or_init(|| ObstacleReporter::new(ObstacleCause::Sink));
        obstacle.report(
            format!("distinct keys in Redis for sink `{sink}`, which delivers two entities that overwrite each other"),
            "use `layout: feast` without `entity_types`, or avoid keys with `:` and integers such as 007",
        );
        obstacle.expire_after(COLLISION_LIFETIME);
    }

    fn note_takeover(&self, sink: &str, key: &[u8]) {
        let mut taken_over = self.taken_over.lock();
        if taken_over.is_empty() {
            tracing::warn!(sink, "Redis has later versions than this cluster, as after a restore; they are replaced");
        }
        let hash = KeyHash::of(key);
        if taken_over.contains(&hash) {
            let obstacle = self.rival.get_or_init(|| ObstacleReporter::new(ObstacleCause::Sink));
            obstacle.report(
                format!(
                    "sink `{sink}`: another cluster, started from a copy of this store, is writing to the same Redis"
                ),
                "stop it, and run `featuregrid sinks resend`; to try a backup, use `serve --drill`",
            );
            obstacle.expire_after(RIVAL_LIFETIME);
        } else if taken_over.len() < TAKEN_OVER_MAX {
            taken_over.insert(hash);
        }
    }
}

/// Runs the script, which may replace the guard `replaced`. Returns a guard that has refused it, or [`COLLIDED`].
async fn write(
    connection: &mut RedisConnection,
    context: &SinkContext,
    to: &RedisDestination,
    batch: &SinkBatch,
    at: usize,
    replaced: &str,
) -> Result<Option<String>, SinkError> {
    let plan = context.services.plans.latest();
    // The erasure may have come after the batch was made, and may have deleted the entity already.
    if plan.erasure_rules().erases_sink_record(&batch.sink, &batch.records[at]) {
        return Err(SinkError::Ignored);
    }

    let call = script_call(context, &plan, to, &batch.sink, &batch.records[at], replaced)?;
    context.check_rights(batch)?;
    connection.invoke(&call).await.map_err(|error| {
        let why = format!("connection `{}`: {error}", to.connection);
        // Before Redis 7, the code of a command that fails in a script is only in the text.
        if why.contains("WRONGTYPE") { SinkError::refused(why) } else { unavailable(why) }
    })
}

/// Builds the call of the write script for one record. The first arguments are the guard's value, the TTL in
/// milliseconds and `replaced`; the rest depends on the layout.
fn script_call(
    context: &SinkContext,
    plan: &Plan,
    to: &RedisDestination,
    sink: &SinkPlan,
    record: &SinkRecord,
    replaced: &str,
) -> Result<ScriptInvocation<'static>, SinkError> {
    let mut version = format!("{:016x}:{}:{}", context.cluster.0, record.epoch.0, record.sequence);
    // Earlier releases cannot read a guard that has a tail.
    if context.services.plans.format_level() >= FormatLevel::ERASED_IN_REDIS {
        version = format!("{version}:{}", GuardTail::of_record(plan, to, sink, record));
    }

    let mut call = WRITE.prepare_invoke();
    call.arg(version).arg(to.ttl.map_or(0, |ttl| ttl.0 / 1000)).arg(replaced);
    if to.layout == RedisLayout::Plain {
        add_plain_arguments(&mut call, sink, record);
    } else {
        add_feast_arguments(&mut call, &plan.project, to, sink, record)?;
    }
    Ok(call)
}

/// A warning for each pair of sinks that write a value of one name for different types of entity. A plain key has no
/// type, so user 8 and shop 8 would overwrite each other.
pub(crate) fn shared_plain_keys(plan: &Plan) -> Vec<String> {
    let plain = Vec::from_iter(redis_sinks(plan).filter(|(_, to)| to.layout == RedisLayout::Plain));
    let mut warnings = Vec::new();
    for (at, &(sink, to)) in plain.iter().enumerate() {
        for &(other, _) in plain[..at].iter().filter(|(_, other_to)| other_to.connection == to.connection) {
            let shared = plain_values(sink).find(|(name, _)| plain_values(other).any(|(other, _)| other == *name));
            if let Some((name, _)) = shared
                && !key_names(sink).eq(key_names(other))
            {
                warnings.push(format!(
                    "sinks `{}` and `{}` write `KEY:{name}` to Redis for different entities, which overwrite each other if their keys are equal; rename one feature, or use `layout: feast`",
                    other.name, sink.name
                ));
            }
        }
    }
    warnings
}

fn redis_sinks(plan: &Plan) -> impl Iterator<Item = (&SinkPlan, &RedisDestination)> {
    plan.sinks.iter().filter_map(|sink| match &sink.destination {
        SinkDestination::Redis(to) => Some((&**sink, to)),
        _ => None,
    })
}

fn guard_name(sink: &SinkPlan) -> String {
    format!("_fg:{}", sink.name)
}

/// The features to write, each as the name of its view and the index of its slot.
///
/// A record is a list of values, and the sink's slot with the same index has the name and type of each. Only the first
/// `sink.columns` values are sent.
fn features(sink: &SinkPlan) -> impl Iterator<Item = (&str, SlotIndex)> {
    let all = sink.views.iter().flat_map(|view| view.current.slots.iter().map(move |at| (&*view.name, *at)));
    all.filter(|(_, at)| *at < sink.columns)
}

/// The values of the plain layout, each with the part of its key that follows the entity.
fn plain_values(sink: &SinkPlan) -> impl Iterator<Item = (String, SlotIndex)> {
    // The flag for approximate inputs has the sink's name in its key, because several sinks may write one entity.
    let flag = sink.inexact_input.map(|at| (format!("{}:{}", sink.slots[at].name, sink.name), at));
    features(sink).map(|(_, at)| (sink.slots[at].name.clone(), at)).chain(flag)
}

/// The values of Feast's layout, each with its field in the hash.
fn feast_values(sink: &SinkPlan) -> impl Iterator<Item = ([u8; 4], SlotIndex)> {
    // The flag for approximate inputs is written like a feature of the first view.
    let flag = sink.inexact_input.map(|at| (&*sink.views[0].name, at));
    features(sink).chain(flag).map(|(view, at)| (feast_layout::field(view, &sink.slots[at].name), at))
}

/// The fields in which Feast expects the time of each view's values.
fn feast_time_fields(sink: &SinkPlan) -> impl Iterator<Item = String> {
    sink.views.iter().map(|view| format!("_ts:{}", view.name))
}

fn key_names(sink: &SinkPlan) -> impl Iterator<Item = &str> {
    sink.keys().iter().map(|slot| sink.slots[*slot].name.as_str())
}

/// The plain layout has one key for the guard, and one for each feature. The script deletes a key whose argument is
/// empty, and otherwise stores what follows the `=`.
fn add_plain_arguments(call: &mut ScriptInvocation<'static>, sink: &SinkPlan, record: &SinkRecord) {
    let entity = key::parts(&record.key).join(":");
    call.key(format!("{entity}:{}", guard_name(sink)));
    for (name, at) in plain_values(sink) {
        let value = &record.values[at];
        let argument = if *value == Value::Null { String::new() } else { format!("={}", to_text(value)) };
        call.key(format!("{entity}:{name}")).arg(argument);
    }
}

/// Feast's layout has one hash per entity. The name of the guard's field is followed by pairs of field and value.
fn add_feast_arguments(
    call: &mut ScriptInvocation<'static>,
    project: &str,
    to: &RedisDestination,
    sink: &SinkPlan,
    record: &SinkRecord,
) -> Result<(), SinkError> {
    let parts = key::parts(&record.key);
    // Feast gives an entity without join keys a dummy key with an empty value.
    let keyless = parts.is_empty().then_some((key::FEAST_KEYLESS_COLUMN, ""));
    let entity = feast_layout::entity_key(
        &key_names(sink).zip(parts.iter().map(String::as_str)).chain(keyless).collect(),
        &to.entity_types,
    )?;
    call.key([&entity, project.as_bytes()].concat()).arg(guard_name(sink));
    for field in feast_time_fields(sink) {
        call.arg(field).arg(feast_layout::timestamp(record.at.0));
    }
    for (field, at) in feast_values(sink) {
        feast_layout::check_items(&sink.slots[at], &record.values[at])?;
        call.arg(&field[..]).arg(feast_layout::value(sink.slots[at].of, &record.values[at]));
    }
    Ok(())
}
