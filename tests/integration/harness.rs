//! The test harness: running the binary (`program`), temporary folders (`scratch`), a shared Kafka broker (`kafka`,
//! `topic`) and S3 servers (`s3`).

mod kafka;
mod program;
mod s3;
mod scratch;
mod topic;

pub(crate) use kafka::brokers;
#[cfg(feature = "tls")]
pub(crate) use kafka::secure_brokers;
pub(crate) use program::{Program, Run};
pub(crate) use s3::{Careless, S3};
pub(crate) use scratch::Scratch;
pub(crate) use topic::{Line, Topic};
