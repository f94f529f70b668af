//! Gives a client its bootstrap servers again after it has lost all brokers.
//!
//! A broker that resumes after a pause is fenced, and may list no brokers at all. librdkafka 2.12 then forgets those that
//! it knows, and the same reply can cancel its own new bootstrap. The client would never connect again.

#![expect(unsafe_code, reason = "the safe binding cannot add brokers")]

use std::ffi::CStr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::bindings as sys;

use super::ClientHandle;

/// A client that still tries reports the loss more often. librdkafka keeps each added list, so once per outage is enough.
const SILENCE: Duration = Duration::from_secs(15);

/// When a client last reported that all its brokers are down.
#[derive(Default)]
pub(super) struct BrokerLoss(Mutex<Option<Instant>>);

impl BrokerLoss {
    pub(super) fn record(&self) {
        *self.0.lock() = Some(Instant::now());
    }
}

/// Harmless if the client has recovered: it drops these servers with the next metadata.
pub(super) fn repeat_after_loss(handle: &dyn ClientHandle, servers: &CStr) {
    let client = handle.base();
    if client.context().broker_loss.0.lock().take_if(|at| at.elapsed() >= SILENCE).is_some() {
        // SAFETY: the handle is valid, and the text ends with a zero and is copied.
        unsafe { sys::rd_kafka_brokers_add(client.native_ptr(), servers.as_ptr()) };
    }
}
