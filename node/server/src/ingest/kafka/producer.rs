//! An idempotent producer that returns the offset of each record. Batching is left to librdkafka.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_protocol::ids::Offset;
use parking_lot::{Condvar, Mutex};
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Header, Message, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};

/// How long an append may take: millions of records to a busy broker.
const APPEND_TIMEOUT: Duration = Duration::from_secs(120);

/// Timeout for refreshing a topic's partition list.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

/// A header, borrowed.
pub(super) type HeaderRef<'a> = (&'a str, Option<&'a [u8]>);

/// A record for one partition of a topic.
pub(super) struct OutgoingRecord<'a> {
    pub(super) partition: i32,
    pub(super) key: Option<&'a [u8]>,
    /// Milliseconds since 1970.
    pub(super) timestamp: i64,
    pub(super) payload: Option<&'a [u8]>,
    pub(super) headers: &'a [HeaderRef<'a>],
}

/// Delivery results of one append.
#[derive(Default)]
struct PendingAppend {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    offsets: Vec<Offset>,
    open: usize,
    failed: Option<KafkaError>,
}

/// Which record of which call was delivered.
struct Delivery {
    at: usize,
    call: Arc<PendingAppend>,
}

#[derive(Clone)]
struct Deliveries;

impl rdkafka::ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<Delivery>;

    fn delivery(&self, result: &DeliveryResult<'_>, delivery: Box<Delivery>) {
        let mut state = delivery.call.state.lock();
        match result {
            Ok(message) => state.offsets[delivery.at] = message.offset().max(0) as Offset,
            Err((error, _)) => state.failed = Some(error.clone()),
        }
        state.open -= 1;
        if state.open == 0 {
            delivery.call.changed.notify_all();
        }
    }
}

pub(super) struct KafkaProducer(ThreadedProducer<Deliveries>);

impl KafkaProducer {
    pub(super) fn new(config: &ClientConfig) -> Result<Self, KafkaError> {
        Ok(Self(config.create_with_context(Deliveries)?))
    }

    /// Offsets in the order of the records, once every one of them is acknowledged by all in-sync replicas.
    pub(super) fn append(&self, topic: &str, records: &[OutgoingRecord<'_>]) -> Result<Vec<Offset>, KafkaError> {
        let call = Arc::new(PendingAppend::default());
        {
            let mut state = call.state.lock();
            state.offsets = vec![0; records.len()];
            state.open = records.len();
        }
        for (at, record) in records.iter().enumerate() {
            if let Err(error) = self.send(topic, record, Box::new(Delivery { at, call: Arc::clone(&call) })) {
                // Records that were not enqueued get no delivery report.
                let mut state = call.state.lock();
                state.open -= records.len() - at;
                state.failed = Some(error);
                break;
            }
        }
        let deadline = Instant::now() + APPEND_TIMEOUT;
        let mut state = call.state.lock();
        while state.open > 0 {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(KafkaError::MessageProduction(RDKafkaErrorCode::MessageTimedOut));
            }
            call.changed.wait_for(&mut state, left);
        }
        match state.failed.take() {
            Some(error) => Err(error),
            None => Ok(std::mem::take(&mut state.offsets)),
        }
    }

    fn send(&self, topic: &str, record: &OutgoingRecord<'_>, delivery: Box<Delivery>) -> Result<(), KafkaError> {
        let mut headers = OwnedHeaders::new();
        for (key, value) in record.headers {
            headers = headers.insert(Header { key, value: *value });
        }
        let mut waiting = BaseRecord::with_opaque_to(topic, delivery)
            .partition(record.partition)
            .timestamp(record.timestamp)
            .headers(headers);
        if let Some(key) = record.key {
            waiting = waiting.key(key);
        }
        if let Some(payload) = record.payload {
            waiting = waiting.payload(payload);
        }
        let deadline = Instant::now() + METADATA_TIMEOUT;
        loop {
            match self.0.send(waiting) {
                Ok(()) => return Ok(()),
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), back)) => {
                    waiting = back;
                    std::thread::park_timeout(Duration::from_millis(2));
                }
                // The topic has gained partitions since the last metadata refresh.
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::UnknownPartition), back))
                    if Instant::now() < deadline =>
                {
                    waiting = back;
                    self.0.client().fetch_metadata(Some(topic), METADATA_TIMEOUT)?;
                    std::thread::park_timeout(Duration::from_millis(10));
                }
                Err((error, _)) => return Err(error),
            }
        }
    }
}
