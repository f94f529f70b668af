//! Consumes many messages per call into librdkafka. The safe binding lacks this, and creates an event, a shared pointer
//! and a timestamp for each message.
//!
//! `featuregrid bench ingest` (stage `poll`) compares both; the changelog has the figures.
//!
//! librdkafka's log lines arrive on a separate queue, which is drained after a batch is taken and before it is
//! delivered. Anything logged before a message was fetched is therefore seen before that message.
//!
//! Soundness: the queues belong to the consumer and are destroyed before it; a message is borrowed only during the call
//! of the handler and destroyed afterwards, even if the handler panics.

#![expect(unsafe_code, reason = "librdkafka's batch call has no safe binding")]

use std::ffi::{CStr, c_char, c_int};
use std::marker::PhantomData;
use std::ptr;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::decode::LazyHeaders;
use featuregrid_base::log::POLL_RECORDS_MAX;
use rdkafka::bindings as sys;
use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;

use super::ADMIT_HEADER_C;
use super::client::{ConsumerClient, drain_events};
use super::waker::PollWaker;

/// A message, borrowed from librdkafka.
#[derive(Clone, Copy, Debug)]
pub(super) struct KafkaMessage<'a> {
    pub(super) offset: i64,
    pub(super) key: Option<&'a [u8]>,
    pub(super) payload: Option<&'a [u8]>,
    /// Milliseconds since 1970, if available.
    pub(super) timestamp: Option<i64>,
    pub(super) headers: RawHeaders<'a>,
    /// Whether the message has the header that exempts it from the lateness check.
    pub(super) admit: bool,
    /// Whether this is the last of consecutive records of one partition in the batch.
    pub(super) ends_run: bool,
    native: *const sys::rd_kafka_message_t,
}

impl KafkaMessage<'_> {
    pub(super) fn leader_epoch(&self) -> i32 {
        // SAFETY: the message lives as long as the bytes that are borrowed from it.
        unsafe { sys::rd_kafka_message_leader_epoch(self.native) }
    }
}

/// Receives the results of a poll.
pub(super) trait PollHandler {
    /// A batch was taken, possibly an empty one. Its log lines and messages follow.
    fn on_batch(&mut self);
    fn on_log_line(&mut self, facility: &str, text: &str);
    /// Topic, partition, and the message or why there is none.
    fn on_message(&mut self, topic: &CStr, partition: i32, found: Result<KafkaMessage<'_>, NoMessage<'_>>);
}

/// Why there is no message.
#[derive(Clone, Copy, Debug)]
pub(super) enum NoMessage<'a> {
    /// The partition is read up to this offset, including markers and aborted records. Do not use the client's own
    /// position: after a batch it is one too high (librdkafka 2.12).
    End(i64),
    /// The client's error and its description.
    Error(RDKafkaErrorCode, &'a CStr),
}

/// The queue of a consumer, and that of its log lines.
pub(super) struct BatchQueue {
    queue: ptr::NonNull<sys::rd_kafka_queue_t>,
    lines: ptr::NonNull<sys::rd_kafka_queue_t>,
    messages: Vec<*mut sys::rd_kafka_message_t>,
    waker: Arc<PollWaker>,
    /// Keeps the consumer alive for as long as its queues exist.
    consumer: Arc<ConsumerClient>,
}

// SAFETY: librdkafka's handles may be used from any thread, and the messages of a batch never outlive a call.
unsafe impl Send for BatchQueue {}

impl BatchQueue {
    /// The queue that all assigned partitions forward to; `None` if the consumer has none.
    pub(super) fn new(consumer: Arc<ConsumerClient>, waker: Arc<PollWaker>) -> Option<Self> {
        // SAFETY: the client pointer is valid while the consumer lives; the queue counts as a reference to it.
        let queue = ptr::NonNull::new(unsafe { sys::rd_kafka_queue_get_consumer(consumer.client().native_ptr()) })?;
        // SAFETY: as above.
        let lines = ptr::NonNull::new(unsafe { sys::rd_kafka_queue_new(consumer.client().native_ptr()) })?;

        // Lines logged during client creation are already in the message queue. Without a logger, consuming it would
        // print them to standard error.
        // SAFETY: the client is valid, and the callback does not access it.
        unsafe { sys::rd_kafka_set_logger(consumer.client().native_ptr(), Some(log_callback)) };
        // SAFETY: client and queue are valid; the client holds a reference to the queue of its own.
        unsafe { sys::rd_kafka_set_log_queue(consumer.client().native_ptr(), lines.as_ptr()) };
        let messages = vec![ptr::null_mut(); POLL_RECORDS_MAX];
        Some(Self { queue, lines, messages, waker, consumer })
    }

    /// Takes up to [`POLL_RECORDS_MAX`] messages or errors; waits at most `wait` for the first. Delivers pending log
    /// lines, then each message or error with its topic and partition. While `is_paused`, it takes only log lines.
    pub(super) fn poll(&mut self, wait: Duration, is_paused: bool, mut handler: impl PollHandler) {
        let Self { queue, messages, waker, .. } = self;
        // `take_within` runs the closure, and waits for librdkafka's wake-up if that finds no message.
        let count = waker.take_within(wait, || {
            if is_paused {
                return 0;
            }
            // The timeout is 0, because otherwise the call would wait until the array is full.
            // SAFETY: the array has room for as many pointers as are asked for.
            let count =
                unsafe { sys::rd_kafka_consume_batch_queue(queue.as_ptr(), 0, messages.as_mut_ptr(), messages.len()) };
            usize::try_from(count).unwrap_or(0)
        });
        let batch = MessageBatch(&self.messages[..count]);

        handler.on_batch();
        let diagnosis = self.consumer.client().context();
        // SAFETY: the queue is ours.
        unsafe {
            drain_events(self.lines.as_ptr(), diagnosis, &mut |facility, text| handler.on_log_line(facility, text))
        };

        for (at, message) in batch.0.iter().enumerate() {
            // SAFETY: the call returned `count` valid messages, which are ours until `MessageBatch` destroys them.
            let following = batch.0.get(at + 1).map(|following| unsafe { &**following });
            // SAFETY: as above.
            let (topic, partition, found) = unsafe { read(*message, following) };
            handler.on_message(topic, partition, found);
        }
    }
}

impl Drop for BatchQueue {
    fn drop(&mut self) {
        // SAFETY: taken in `new`, destroyed once, before the consumer it belongs to.
        unsafe { sys::rd_kafka_queue_destroy(self.queue.as_ptr()) };
        // SAFETY: as above.
        unsafe { sys::rd_kafka_queue_destroy(self.lines.as_ptr()) };
    }
}

/// The log callback for librdkafka, which passes NUL-terminated strings.
unsafe extern "C" fn log_callback(_: *const sys::rd_kafka_t, _: c_int, _: *const c_char, text: *const c_char) {
    // SAFETY: librdkafka passes a valid NUL-terminated string.
    let line = unsafe { CStr::from_ptr(text) }.to_string_lossy();
    tracing::debug!(%line, "librdkafka");
}

/// Destroys the messages on drop.
struct MessageBatch<'a>(&'a [*mut sys::rd_kafka_message_t]);

impl Drop for MessageBatch<'_> {
    fn drop(&mut self) {
        for message in self.0 {
            // SAFETY: each was returned by the batch call and is destroyed once.
            unsafe { sys::rd_kafka_message_destroy(*message) };
        }
    }
}

/// Returns a message's topic, its partition and its content. `following` is the next message of the batch.
///
/// # Safety
/// The pointer leads to a message that lives as long as the result is used.
unsafe fn read<'a>(
    pointer: *mut sys::rd_kafka_message_t,
    following: Option<&sys::rd_kafka_message_t>,
) -> (&'a CStr, i32, Result<KafkaMessage<'a>, NoMessage<'a>>) {
    // SAFETY: as the caller promises.
    let message = unsafe { &*pointer };
    let topic = if message.rkt.is_null() {
        c"" // an error of the client as a whole
    } else {
        // SAFETY: the topic's name lives as long as its handle, which the message holds.
        unsafe { CStr::from_ptr(sys::rd_kafka_topic_name(message.rkt)) }
    };
    if message.err != sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR {
        let absent = match message.err.into() {
            RDKafkaErrorCode::PartitionEOF => NoMessage::End(message.offset),
            // SAFETY: a message with an error has a text, which ends with a zero and lives as long as the message.
            code => NoMessage::Error(code, unsafe { CStr::from_ptr(sys::rd_kafka_message_errstr(pointer)) }),
        };
        return (topic, message.partition, Err(absent));
    }

    let bytes = |pointer: *mut std::ffi::c_void, length| {
        // SAFETY: librdkafka provides a valid pointer and length; null means absent.
        (!pointer.is_null()).then(|| unsafe { slice::from_raw_parts(pointer.cast::<u8>(), length) })
    };
    let key = bytes(message.key, message.key_len);
    let payload = bytes(message.payload, message.len);
    let mut kind = sys::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
    // SAFETY: the message is valid, and `kind` is ours.
    let timestamp = unsafe { sys::rd_kafka_message_timestamp(pointer, &raw mut kind) };
    // SAFETY: the message is valid.
    let headers = unsafe { RawHeaders::of(pointer) };
    let admit = headers.has(ADMIT_HEADER_C);
    let timestamp = (timestamp >= 0).then_some(timestamp);

    let ends_run = following
        .is_none_or(|next| (next.rkt, next.partition, next.err) != (message.rkt, message.partition, message.err));
    let offset = message.offset;
    (
        topic,
        message.partition,
        Ok(KafkaMessage { offset, key, payload, headers, timestamp, admit, ends_run, native: pointer }),
    )
}

/// The headers of a message, undecoded.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawHeaders<'a> {
    /// Null where there are none.
    list: *mut sys::rd_kafka_headers_t,
    message: PhantomData<&'a sys::rd_kafka_message_t>,
}

impl RawHeaders<'_> {
    /// # Safety
    /// The pointer leads to a valid message that lives as long as the result is used.
    unsafe fn of(pointer: *mut sys::rd_kafka_message_t) -> Self {
        let mut list = ptr::null_mut();
        // SAFETY: as the caller promises; the list belongs to the message.
        let error = unsafe { sys::rd_kafka_message_headers(pointer, &raw mut list) };
        let found = error == sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;
        Self { list: if found { list } else { ptr::null_mut() }, message: PhantomData }
    }

    fn has(&self, name: &CStr) -> bool {
        if self.list.is_null() {
            return false;
        }
        let mut value = ptr::null();
        let mut size = 0;
        // SAFETY: the list is valid, the name ends with a zero, and the results are ours.
        let error = unsafe { sys::rd_kafka_header_get_last(self.list, name.as_ptr(), &raw mut value, &raw mut size) };
        error == sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR
    }
}

impl LazyHeaders for RawHeaders<'_> {
    fn for_each<'h>(&'h self, visit: &mut dyn FnMut(&'h [u8], Option<&'h [u8]>)) {
        if self.list.is_null() {
            return;
        }

        // librdkafka returns an error for the index after the last header.
        let mut index = 0;
        loop {
            let mut name = ptr::null();
            let mut value = ptr::null();
            let mut size = 0;
            // SAFETY: the list is valid, and the results are ours.
            let error =
                unsafe { sys::rd_kafka_header_get_all(self.list, index, &raw mut name, &raw mut value, &raw mut size) };
            if error != sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR {
                break;
            }
            // SAFETY: a name ends with a zero and lives as long as the list.
            let name = unsafe { CStr::from_ptr(name) }.to_bytes();
            // SAFETY: librdkafka provides a valid pointer and length; null means absent.
            let value = (!value.is_null()).then(|| unsafe { slice::from_raw_parts(value.cast::<u8>(), size) });
            visit(name, value);
            index += 1;
        }
    }
}
