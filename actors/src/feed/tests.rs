//! End-to-end tests of the feed: the traces of protocol A, and random histories over a lossy network.

mod history;
mod kit;
mod log;
mod traces;
mod world;

pub(super) use kit::{chunk, incarnation, node_indexes, position_at, quarters};
