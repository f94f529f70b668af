//! The tail of a guard, which tells an erasure whose values a sink has stored, and whether they are older than it.
//!
//! A guard is `CLUSTER:EPOCH:SEQUENCE`, followed by `:STAMP:KEY` unless an earlier format level has written it.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::{EntityKeyType, RedisDestination, RedisLayout, SinkPlan};
use featuregrid_protocol::sinks::SinkRecord;

use super::key_names;

/// Rises with each erasure. The index alone would not, because a restore takes it back.
pub(super) fn stamp(erasure: &Erasure) -> u64 {
    erasure.request.time.0.unsigned_abs() + erasure.index.0
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GuardTail {
    /// The [`stamp`] of the latest erasure that the record has passed, or 0.
    pub(super) stamp: u64,
    /// The entity's canonical key, unless the name of the key in Redis tells it.
    pub(super) key: Option<Vec<u8>>,
}

impl GuardTail {
    pub(super) fn of_record(plan: &Plan, to: &RedisDestination, sink: &SinkPlan, record: &SinkRecord) -> Self {
        let passed = plan.erasures.all().iter().rfind(|erasure| erasure.index <= record.index);
        let parts = key::parts(&record.key);
        let is_integer = |name| to.entity_types.get(name).is_some_and(|of| *of != EntityKeyType::Text);
        let is_respelled = |part: &String| part.parse::<i64>().is_ok() && key::plain_integer(part).is_none();
        let is_ambiguous = match to.layout {
            RedisLayout::Plain => parts.len() > 1 && parts.iter().any(|part| part.contains(':')),
            RedisLayout::Feast => key_names(sink).zip(&parts).any(|(name, it)| is_integer(name) && is_respelled(it)),
        };
        Self { stamp: passed.map_or(0, |erasure| stamp(erasure)), key: is_ambiguous.then(|| record.key.clone()) }
    }

    /// `None` if the guard has no tail.
    pub(super) fn parse(guard: &[u8]) -> Option<Self> {
        let mut parts = str::from_utf8(guard).ok()?.split(':').skip(3);
        let stamp = parts.next()?.parse().ok()?;
        let key = STANDARD_NO_PAD.decode(parts.next()?).ok()?;
        Some(Self { stamp, key: (!key.is_empty()).then_some(key) })
    }
}

impl fmt::Display for GuardTail {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.stamp, STANDARD_NO_PAD.encode(self.key.as_deref().unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_is_read_as_it_was_written() {
        for tail in [GuardTail::default(), GuardTail { stamp: 9, key: Some(b"\x03\0a:b".to_vec()) }] {
            assert_eq!(GuardTail::parse(format!("ab:1:2:{tail}").as_bytes()), Some(tail));
        }
        assert_eq!(GuardTail::parse(b"ab:1:2"), None);
    }
}
