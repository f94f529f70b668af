//! The commands of the program `featuregrid`. `featuregrid_server` and `featuregrid_lab` do their work.

pub mod cli;
