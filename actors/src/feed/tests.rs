//! End-to-end tests of the feed: the traces of protocol A, and random histories over a lossy network.

mod history;
mod fixtures;
mod log;
mod traces;
mod world;

pub(super) use fixtures::{chunk, incarnation, node_indexes, position_at, quarters};
