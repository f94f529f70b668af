//! Gives a client its bootstrap servers again after it has lost all brokers.
//!
//! A broker that resumes after a pause is fenced, and may report an empty broker list. librdkafka 2.12 then forgets the
//! brokers that it knows, and the same reply can cancel its attempt to bootstrap again. The client would never
//! reconnect.

#![expect(unsafe_code, reason = "the safe binding cannot add brokers")]

use std::ffi::CStr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::bindings as sys;

use super::ClientHandle;

/// The time without a report of the loss after which a client counts as stuck. A client that is still trying reports
/// more often. librdkafka keeps every added server list, so the servers are added only one time per outage.
const SILENCE: Duration = Duration::from_secs(15);

/// When a client last reported that all its brokers are down.
#[derive(Default)]
pub(super) struct BrokerLoss(Mutex<Option<Instant>>);

impl BrokerLoss {
    pub(super) fn record(&self) {
        *self.0.lock() = Some(Instant::now());
    }
}

/// Adds the bootstrap servers again if the client has been silent since a loss. This is harmless if the client has
/// recovered, because it drops these servers with the next metadata.
pub(super) fn repeat_after_loss(handle: &dyn ClientHandle, servers: &CStr) {
    let client = handle.base();
    let silent_loss = client.context().broker_loss.0.lock().take_if(|at| at.elapsed() >= SILENCE);
    if silent_loss.is_some() {
        // SAFETY: the handle is valid, and the text ends with a zero and is copied.
        unsafe { sys::rd_kafka_brokers_add(client.native_ptr(), servers.as_ptr()) };
    }
}
