//! The test harness: running the binary (`program`), temporary folders (`scratch`), a shared Kafka broker (`kafka`,
//! `topic`), S3 servers (`s3`), a schema `registry`, shared `definitions`, and a `wait` for conditions.

mod definitions;
mod kafka;
mod ports;
mod program;
mod registry;
mod s3;
mod scratch;
mod topic;
mod wait;

pub(crate) use definitions::{SPEND, spend_with_features};
pub(crate) use kafka::brokers;
pub(crate) use kafka::secure_brokers;
pub(crate) use ports::free_address;
pub(crate) use program::{BackgroundProcess, FinishedCommand};
pub(crate) use registry::MockRegistry;
pub(crate) use s3::{S3Server, UnconditionalS3Server};
pub(crate) use scratch::TestFolder;
pub(crate) use topic::{TestTopic, TestTopicRecord};
pub(crate) use wait::eventually;
