//! The commands of the program `featuregrid`. `featuregrid_server` and `featuregrid_lab` do their work.

#![deny(clippy::print_stdout, clippy::print_stderr, reason = "`say!` and `remark!` escape control characters")]

pub mod cli;
