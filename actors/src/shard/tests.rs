//! Shard tests: against a naive evaluation of the same events, and between shards that reach the same offsets
//! differently.

mod absorb;
mod activation;
mod canonical;
mod erasure;
mod examples;
mod half_lives;
mod ids;
mod inspect;
mod loading;
mod memory;
mod merge_cache;
mod naive;
mod eviction;
mod sessions;
#[cfg(feature = "host")]
mod supervised;
mod selection;
mod support;
mod scans;
mod values;
