//! State that the tasks of a node share: the active [`plans`], the view of the [`replicas`], the [`progress`] in each
//! partition, the [`visibility`] of frames, and the [`recovery`] of ranges and [`rebuild`] from the log after a start.

pub mod outage;
pub mod plans;
pub mod progress;
pub mod rebuild;
pub mod recovery;
pub mod replicas;
pub mod source_faults;
pub mod table_lag;
pub mod visibility;
mod sample_demand;
