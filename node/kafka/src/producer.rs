//! An idempotent producer that returns the outcome of each record, and is replaced after a fatal error. Batching and
//! retries are left to librdkafka.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::log::{LogError, RecordRefusal};
use featuregrid_protocol::ids::Offset;
use parking_lot::{Condvar, Mutex};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Header, Message, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext};

use super::client::{ClientDiagnosis, ProducerClient, not_created};
use super::{KafkaCluster, native};

/// How long an append waits for delivery reports. By default the client fails a record before that.
const APPEND_TIMEOUT: Duration = Duration::from_secs(120);
/// After a fatal error the client sends nothing more, but may keep records until they time out.
const FATAL_ERROR_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Timeout for refreshing a topic's partition list.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

/// A header, borrowed.
pub(super) type HeaderRef<'a> = (&'a str, Option<&'a [u8]>);

/// A record for one partition of a topic.
pub(super) struct OutgoingRecord<'a> {
    pub(super) partition: i32,
    pub(super) key: Option<&'a [u8]>,
    /// Milliseconds since 1970; 0 is the current time, and -1 none.
    pub(super) timestamp: i64,
    pub(super) payload: Option<&'a [u8]>,
    pub(super) headers: Vec<HeaderRef<'a>>,
}

/// The offset of an acknowledged record. It is unknown if the reply was lost and a later one implied it.
pub(super) type RecordDelivery = Result<Option<Offset>, LogError>;

/// What a delivery report says about one record.
#[derive(Clone, Copy)]
enum Report {
    Written(Option<Offset>),
    NotWritten(RDKafkaErrorCode),
    /// The delivery failed, but the record may be in the log.
    Unknown(RDKafkaErrorCode),
}

/// Delivery reports of one append.
struct PendingAppend {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    reports: Vec<Report>,
    /// The number of records that still await their report.
    open: usize,
}

/// Identifies a record in its delivery report: by its index, and the append that it belongs to.
pub(super) struct DeliveryTag {
    index: usize,
    call: Arc<PendingAppend>,
}

impl PendingAppend {
    fn complete(&self, index: usize, report: Report) {
        let mut state = self.state.lock();
        state.reports[index] = report;
        state.open -= 1;
        if state.open == 0 {
            self.changed.notify_all();
        }
    }
}

impl ProducerContext for ClientDiagnosis {
    type DeliveryOpaque = Box<DeliveryTag>;

    fn delivery(&self, result: &DeliveryResult<'_>, tag: Box<DeliveryTag>) {
        let report = match result {
            Ok(message) => Report::Written(Offset::try_from(message.offset()).ok()),
            Err((error, message)) if native::may_be_written(message) => Report::Unknown(code_of(error)),
            Err((error, _)) => Report::NotWritten(code_of(error)),
        };
        tag.call.complete(tag.index, report);
    }
}

fn code_of(error: &KafkaError) -> RDKafkaErrorCode {
    error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Unknown)
}

/// The client is created by the first append.
#[derive(Default)]
pub(super) struct KafkaProducer(Mutex<Option<Arc<ProducerClient>>>);

impl KafkaProducer {
    fn client(&self, cluster: &KafkaCluster) -> Result<Arc<ProducerClient>, LogError> {
        let mut current = self.0.lock();
        if let Some(producer) = &*current {
            let Some((_, error)) = producer.client().fatal_error() else { return Ok(Arc::clone(producer)) };
            tracing::warn!(error, "replacing the Kafka producer after a fatal error");
        }

        let producer = Arc::new(cluster.producing_client().map_err(not_created)?);
        *current = Some(Arc::clone(&producer));
        Ok(producer)
    }

    /// Waits until every record has failed or is acknowledged by all in-sync replicas. Results are in input order.
    ///
    /// # Errors
    /// There is no client, so nothing was sent.
    pub(super) fn append(
        &self,
        cluster: &KafkaCluster,
        topic: &str,
        records: &[OutgoingRecord<'_>],
    ) -> Result<Vec<RecordDelivery>, LogError> {
        Ok(append_while(&*self.client(cluster)?, topic, records, &|| true))
    }
}

/// Like [`KafkaProducer::append`]. When `is_allowed` returns false, the remaining records fail without being sent.
pub(super) fn append_while(
    producer: &ProducerClient,
    topic: &str,
    records: &[OutgoingRecord<'_>],
    is_allowed: &dyn Fn() -> bool,
) -> Vec<RecordDelivery> {
    // A record whose delivery report never arrives retains this initial value.
    let reports = vec![Report::Unknown(RDKafkaErrorCode::MessageTimedOut); records.len()];
    let call =
        Arc::new(PendingAppend { state: Mutex::new(State { reports, open: records.len() }), changed: Condvar::new() });

    for (index, record) in records.iter().enumerate() {
        let tag = Box::new(DeliveryTag { index, call: Arc::clone(&call) });
        let sent = if is_allowed() {
            send(producer, topic, record, tag).map_err(|error| code_of(&error))
        } else {
            // librdkafka's code for a record that was discarded before it was sent.
            Err(RDKafkaErrorCode::PurgeQueue)
        };
        if let Err(code) = sent {
            // Records that were not enqueued get no delivery report.
            for unsent in index..records.len() {
                call.complete(unsent, Report::NotWritten(code));
            }
            break;
        }
    }

    let deadline = Instant::now() + APPEND_TIMEOUT;
    let mut state = call.state.lock();
    loop {
        let wait = call.changed.wait_while_for(&mut state, |state| state.open > 0, FATAL_ERROR_CHECK_INTERVAL);
        let has_all_reports = !wait.timed_out();
        if has_all_reports || producer.client().fatal_error().is_some() || Instant::now() >= deadline {
            break;
        }
    }
    state.reports.iter().map(|report| outcome(producer, topic, *report)).collect()
}

fn outcome(producer: &ProducerClient, topic: &str, report: Report) -> RecordDelivery {
    use RDKafkaErrorCode::{InvalidMessageSize, InvalidTimestamp, MessageBatchTooLarge, MessageSizeTooLarge};
    let refused = |refusal| Err(LogError::Refused { topic: topic.to_owned(), refusal });
    match report {
        Report::Written(offset) => Ok(offset),
        Report::NotWritten(code) | Report::Unknown(code) => match code {
            MessageSizeTooLarge | InvalidMessageSize | MessageBatchTooLarge => refused(RecordRefusal::Size),
            InvalidTimestamp => refused(RecordRefusal::Timestamp),
            _ => {
                let fatal = producer.client().fatal_error().map(|(code, _)| code);
                let cause = KafkaError::MessageProduction(fatal.unwrap_or(code));
                let error = producer.unavailable(format!("an append to `{topic}`"), &cause);
                // After a fatal error, client and broker disagree about what was written.
                let is_unknown = fatal.is_some() || matches!(report, Report::Unknown(_));
                Err(if is_unknown { error.unconfirmed() } else { error })
            }
        },
    }
}

/// Enqueues one record. Retries while the queue is full, or while the client does not know the partition yet.
fn send(
    producer: &ProducerClient,
    topic: &str,
    record: &OutgoingRecord<'_>,
    tag: Box<DeliveryTag>,
) -> Result<(), KafkaError> {
    let mut headers = OwnedHeaders::new();
    for (key, value) in &record.headers {
        headers = headers.insert(Header { key, value: *value });
    }
    let mut waiting =
        BaseRecord::with_opaque_to(topic, tag).partition(record.partition).timestamp(record.timestamp).headers(headers);
    if let Some(key) = record.key {
        waiting = waiting.key(key);
    }
    if let Some(payload) = record.payload {
        waiting = waiting.payload(payload);
    }

    let deadline = Instant::now() + METADATA_TIMEOUT;
    loop {
        match producer.send(waiting) {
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
                producer.client().fetch_metadata(Some(topic), METADATA_TIMEOUT)?;
                std::thread::park_timeout(Duration::from_millis(10));
            }
            Err((error, _)) => return Err(error),
        }
    }
}
