//! librdkafka calls that the safe binding lacks: the list of setting names, topic ids, and delivery status.
//!
//! Soundness: every handle is created and destroyed within one call, is owned by a guard, and outlives everything
//! borrowed from it.

#![expect(unsafe_code, reason = "librdkafka's list of settings and DescribeTopics have no safe binding")]

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char};
use std::ptr;
use std::slice;
use std::time::Duration;

use featuregrid_protocol::ids::TopicId;
use rdkafka::bindings as sys;
use rdkafka::client::{Client, ClientContext};
use rdkafka::error::{IsError, KafkaError, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;

/// Runs its function on drop.
struct Guard<F: FnMut()>(F);

impl<F: FnMut()> Drop for Guard<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// The names of all client and topic settings, including aliases, taken from the table that librdkafka prints. Its dump
/// of configuration values would omit the settings without a default.
pub(super) fn setting_names() -> Vec<String> {
    let mut text = ptr::null_mut::<c_char>();
    let mut length = 0;
    // SAFETY: both are ours and stay where they are until the file is closed.
    let file = unsafe { libc::open_memstream(&raw mut text, &raw mut length) };
    if file.is_null() {
        return Vec::new();
    }

    // SAFETY: the file is open for writing.
    unsafe { sys::rd_kafka_conf_properties_show(file) };
    // SAFETY: opened above, closed once; from here on the text is complete.
    unsafe { libc::fclose(file) };
    if text.is_null() {
        return Vec::new();
    }

    // SAFETY: the caller of open_memstream owns the buffer; freed once, after its last use.
    let _text = Guard(|| unsafe { libc::free(text.cast()) });
    // SAFETY: open_memstream has set the buffer's pointer and length.
    let table = unsafe { slice::from_raw_parts(text.cast::<u8>(), length) };
    first_column(&String::from_utf8_lossy(table))
}

/// The setting names in a table with rows such as `client.id | * | ...`. The heading and the rule below it are skipped.
fn first_column(table: &str) -> Vec<String> {
    let cells = table.lines().filter_map(|line| line.split_once(" | ")).map(|(cell, _)| cell.trim());
    let is_name = |cell: &str| cell.bytes().all(|byte| byte.is_ascii_lowercase() || b"._".contains(&byte));
    cells.filter(|cell| is_name(cell)).map(str::to_owned).collect()
}

/// Whether a message may be in the log although its delivery failed.
pub(super) fn may_be_written(message: &BorrowedMessage<'_>) -> bool {
    // SAFETY: the message is valid while it is borrowed.
    let status = unsafe { sys::rd_kafka_message_status(message.ptr()) };
    status != sys::rd_kafka_msg_status_t::RD_KAFKA_MSG_STATUS_NOT_PERSISTED
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DescribedTopic {
    /// The default id for brokers before 2.8, which have none.
    pub(super) id: TopicId,
    pub(super) partitions: usize,
}

/// Describes each topic; `None` if it does not exist, or is hidden from this user.
pub(super) fn describe_topics<C: ClientContext>(
    client: &Client<C>,
    topics: &[&str],
    wait: Duration,
) -> Result<BTreeMap<String, Option<DescribedTopic>>, KafkaError> {
    let names: Vec<CString> = topics.iter().filter_map(|name| CString::new(*name).ok()).collect();
    let mut pointers: Vec<*const c_char> = names.iter().map(|name| name.as_ptr()).collect();
    let timed_out = || KafkaError::AdminOp(RDKafkaErrorCode::OperationTimedOut);
    let handle = client.native_ptr();
    let op = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
    let millis = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);

    // SAFETY: the names live to the end of this function; the collection copies them.
    let collection = unsafe { sys::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len()) };
    // SAFETY: made above, destroyed once.
    let _collection = Guard(|| unsafe { sys::rd_kafka_TopicCollection_destroy(collection) });
    // SAFETY: the client lives longer than this call.
    let options = unsafe { sys::rd_kafka_AdminOptions_new(handle, op) };
    // SAFETY: made above, destroyed once.
    let _options = Guard(|| unsafe { sys::rd_kafka_AdminOptions_destroy(options) });
    // SAFETY: the options are valid; no error text is requested.
    unsafe { sys::rd_kafka_AdminOptions_set_request_timeout(options, millis, ptr::null_mut(), 0) };
    // SAFETY: the client lives longer than this call.
    let queue = unsafe { sys::rd_kafka_queue_new(handle) };
    // SAFETY: made above, destroyed once, after every event taken from it.
    let _queue = Guard(|| unsafe { sys::rd_kafka_queue_destroy(queue) });

    // SAFETY: everything handed over is valid, and the answer comes to our own queue.
    unsafe { sys::rd_kafka_DescribeTopics(handle, collection, options, queue) };
    // SAFETY: the queue is ours.
    let event = unsafe { sys::rd_kafka_queue_poll(queue, millis) };
    if event.is_null() {
        return Err(timed_out());
    }
    // SAFETY: the poll gave it to us; destroyed once.
    let _event = Guard(|| unsafe { sys::rd_kafka_event_destroy(event) });

    // SAFETY: the event is valid.
    let error = unsafe { sys::rd_kafka_event_error(event) };
    if error.is_error() {
        return Err(KafkaError::AdminOp(error.into()));
    }
    // SAFETY: the event is valid; the call returns null for other event types.
    let result = unsafe { sys::rd_kafka_event_DescribeTopics_result(event) };
    if result.is_null() {
        return Err(timed_out());
    }

    let mut count = 0;
    // SAFETY: the result lives as long as its event, and the count is ours.
    let found = unsafe { sys::rd_kafka_DescribeTopics_result_topics(result, &raw mut count) };
    let mut identities = BTreeMap::new();
    for at in 0..count {
        // SAFETY: the call returned `count` descriptions, which live as long as the event.
        let (name, identity) = unsafe { describe(*found.add(at)) };
        identities.insert(name, identity?);
    }
    Ok(identities)
}

/// # Safety
/// `topic` leads to a valid description.
unsafe fn describe(
    topic: *const sys::rd_kafka_TopicDescription_t,
) -> (String, Result<Option<DescribedTopic>, KafkaError>) {
    // SAFETY: as the caller promises; the name lives as long as the description.
    let name = unsafe { CStr::from_ptr(sys::rd_kafka_TopicDescription_name(topic)) }.to_string_lossy().into_owned();
    // SAFETY: as the caller promises.
    let error = unsafe { sys::rd_kafka_TopicDescription_error(topic) };
    if !error.is_null() {
        // SAFETY: the error lives as long as the description.
        let code: RDKafkaErrorCode = unsafe { sys::rd_kafka_error_code(error) }.into();
        match code {
            RDKafkaErrorCode::NoError => {}
            RDKafkaErrorCode::UnknownTopicOrPartition
            | RDKafkaErrorCode::UnknownTopic
            | RDKafkaErrorCode::TopicAuthorizationFailed => return (name, Ok(None)),
            code => return (name, Err(KafkaError::AdminOp(code))),
        }
    }

    let mut partitions = 0;
    // SAFETY: as the caller promises, and the count is ours.
    unsafe { sys::rd_kafka_TopicDescription_partitions(topic, &raw mut partitions) };
    // SAFETY: as the caller promises; the identity lives as long as the description.
    let uuid = unsafe { sys::rd_kafka_TopicDescription_topic_id(topic) };
    if uuid.is_null() {
        return (name, Ok(Some(DescribedTopic { id: TopicId::default(), partitions })));
    }

    // SAFETY: not null, so valid.
    let halves =
        unsafe { [sys::rd_kafka_Uuid_most_significant_bits(uuid), sys::rd_kafka_Uuid_least_significant_bits(uuid)] };
    let mut id = TopicId::default();
    id.0[..8].copy_from_slice(&halves[0].to_be_bytes());
    id.0[8..].copy_from_slice(&halves[1].to_be_bytes());
    (name, Ok(Some(DescribedTopic { id, partitions })))
}
