//! The environment of simulated nodes: virtual time ([`heap`]), the network ([`net`]) and the object store ([`store`]).

pub mod heap;
pub mod net;
pub mod store;
