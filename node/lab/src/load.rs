//! The load generator of all tools in the lab, and [`run`], which is `featuregrid load`.
//!
//! - Events: the [`producer`] appends those of a [`workload`], in which `drift` may change the amounts.
//! - Reads: `pace` sends them in an open loop, and `read_log` records what becomes of them.
//! - Reads of a workload: `clients`, each with a [`session`], which also measure the `lag` of their replies.
//! - Of a running cluster: its [`definitions`], and the changes of its `owners`.

pub(crate) mod clients;
pub mod definitions;
pub(crate) mod drift;
mod lag;
mod owners;
pub(crate) mod pace;
pub mod producer;
pub(crate) mod read_log;
pub mod run;
pub mod session;
pub mod workload;
