//! Tools that exercise the server: [`mod@bench`], [`demo`], [`selftest`], [`chaos`] and the proofs of
//! [`operators`]. They share one generator of [`load`], one runner of faults in [`chaos`], and the comparison with the
//! [`mod@reference`] implementation. Their nodes run as [`processes`], or `in_process`.

pub mod bench;
pub mod certificates;
pub mod chaos;
pub mod cpu;
pub mod demo;
mod in_process;
pub mod load;
pub mod operators;
pub mod outcome;
pub mod processes;
pub mod reference;
pub mod selftest;
pub mod served;
pub mod sink_check;
pub mod statistics;
