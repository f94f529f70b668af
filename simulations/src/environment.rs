//! The environment of simulated nodes: virtual time ([`event_queue`]), the network ([`net`]) and the object store
//! ([`store`]).

pub mod event_queue;
pub mod net;
pub mod registry;
pub mod store;
