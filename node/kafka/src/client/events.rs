//! A background thread that maintains all Kafka clients of the process.
//!
//! Each librdkafka client (a *handle*) queues log lines, statistics and errors as *events*, without a bound. An owner
//! that polls for records or delivery reports drains that queue too. This thread drains the queues of the other
//! clients, and refreshes the credentials of all.
//!
//! Soundness: a queue is used only while its handle is borrowed, and texts only before their event is destroyed.

#![expect(unsafe_code, reason = "the safe binding cannot poll an admin client, or tell when a queue is empty")]

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{io, ptr};

use featuregrid_base::tasks::{self, TaskKind, ThreadCancellation, ThreadHandle};
use parking_lot::Mutex;
use rdkafka::error::KafkaError;
use rdkafka::{ClientContext, bindings as sys};

use super::credentials::CredentialFeed;
use super::{ClientDiagnosis, ClientHandle, QueueServer, bootstrap};
use crate::KafkaCluster;

const VISIT_INTERVAL: Duration = Duration::from_millis(100);

static CLIENTS: Mutex<BTreeMap<u64, LiveClient>> = Mutex::new(BTreeMap::new());

/// The process's event thread, which starts with the first client and never ends.
static THREAD: LazyLock<io::Result<ThreadHandle>> = LazyLock::new(|| tasks::spawn_thread(TaskKind::KafkaEvents, run));

struct LiveClient {
    handle: Arc<dyn ClientHandle>,
    /// Which thread drains the client's events.
    server: QueueServer,
    credentials: CredentialFeed,
    bootstrap_servers: CString,
}

/// An entry of `CLIENTS`, removed on drop.
pub(super) struct ClientRegistration(u64);

impl ClientRegistration {
    pub(super) fn new(
        handle: Arc<dyn ClientHandle>,
        server: QueueServer,
        cluster: &KafkaCluster,
    ) -> Result<Self, KafkaError> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        THREAD.as_ref().map_err(|error| KafkaError::ClientCreation(format!("cannot start a thread: {error}")))?;

        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let mut client = LiveClient {
            handle,
            server,
            credentials: CredentialFeed::new(cluster),
            bootstrap_servers: CString::new(cluster.brokers())?,
        };
        client.visit();
        CLIENTS.lock().insert(id, client);
        Ok(Self(id))
    }
}

impl Drop for ClientRegistration {
    fn drop(&mut self) {
        CLIENTS.lock().remove(&self.0);
    }
}

fn run(cancellation: &ThreadCancellation) {
    while cancellation.pause(VISIT_INTERVAL) {
        for client in CLIENTS.lock().values_mut() {
            client.visit();
        }
    }
}

impl LiveClient {
    /// Refreshes the client's credentials and brokers, and drains its events. Must not block, because the list is
    /// locked.
    fn visit(&mut self) {
        self.credentials.update(&*self.handle);
        bootstrap::repeat_after_loss(&*self.handle, &self.bootstrap_servers);
        let is_drained_by_owner = self.server == QueueServer::Owner;
        if is_drained_by_owner {
            return;
        }

        let client = self.handle.base();
        // SAFETY: the client is valid, and outlives this reference to its queue.
        let queue = unsafe { sys::rd_kafka_queue_get_main(client.native_ptr()) };
        // SAFETY: the queue is valid.
        unsafe { drain_events(queue, client.context(), &mut |_, _| {}) };
        // SAFETY: taken above, and not used afterwards.
        unsafe { sys::rd_kafka_queue_destroy(queue) };
    }
}

/// Passes all queued events to `diagnosis`, and facility and text of log lines also to `on_line`.
///
/// # Safety
/// `queue` is valid during the call.
pub(crate) unsafe fn drain_events(
    queue: *mut sys::rd_kafka_queue_t,
    diagnosis: &ClientDiagnosis,
    on_line: &mut dyn FnMut(&str, &str),
) {
    // SAFETY: called only with the texts of a live event, which end with a zero.
    let text = |pointer| unsafe { CStr::from_ptr(pointer) }.to_string_lossy();
    loop {
        // SAFETY: as the caller promises.
        let event = unsafe { sys::rd_kafka_queue_poll(queue, 0) };
        if event.is_null() {
            return;
        }

        // SAFETY: the event is valid until it is destroyed below.
        match unsafe { sys::rd_kafka_event_type(event) } {
            sys::RD_KAFKA_EVENT_LOG => {
                let mut facility = ptr::null();
                let mut line = ptr::null();
                let mut level = 0;
                // SAFETY: it is a log event, so the call sets all three.
                unsafe { sys::rd_kafka_event_log(event, &raw mut facility, &raw mut line, &raw mut level) };
                diagnosis.record_line(level, &text(facility), &text(line));
                on_line(&text(facility), &text(line));
            }
            sys::RD_KAFKA_EVENT_ERROR => {
                // SAFETY: it is an error event.
                let code = unsafe { sys::rd_kafka_event_error(event) };
                // SAFETY: as above.
                let reason = text(unsafe { sys::rd_kafka_event_error_string(event) });
                diagnosis.error(KafkaError::Global(code.into()), &reason);
            }
            // SAFETY: it is a statistics event.
            sys::RD_KAFKA_EVENT_STATS => {
                diagnosis.stats_raw(text(unsafe { sys::rd_kafka_event_stats(event) }).as_bytes())
            }
            _ => {}
        }
        // SAFETY: the poll returned it, and it is not used afterwards.
        unsafe { sys::rd_kafka_event_destroy(event) };
    }
}
