//! Shard tests: against a naive evaluation of the same events, and between shards that reach the same offsets
//! differently.

mod activation;
mod canonical;
mod examples;
mod ids;
mod inspect;
mod memory;
mod naive;
mod passivation;
mod sessions;
#[cfg(feature = "host")]
mod shells;
mod some;
mod support;
mod walks;
mod values;
