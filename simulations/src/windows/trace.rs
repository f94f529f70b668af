//! The hash of a case's inputs and reads, in order. It includes `Debug` output, so it depends on Rust names.

use std::fmt::{self, Write as _};

use featuregrid_oracle::ReferenceAnswer;
use featuregrid_protocol::plan::Plan;
use xxhash_rust::xxh3::Xxh3;

use super::log::LogStep;

#[derive(Clone, Default)]
pub(super) struct TraceHasher(Xxh3);

impl TraceHasher {
    pub(super) fn plan(&mut self, plan: &Plan) {
        self.text(format_args!("{plan:?}"));
    }

    pub(super) fn step(&mut self, step: &LogStep) {
        let LogStep { partition, ref record, drawn } = *step;
        self.numbers([u64::from(partition.0), record.offset, record.log_timestamp.0 as u64, drawn.0 as u64]);
        let payload = record.payload.as_deref().unwrap_or_default();
        self.numbers([u64::from(record.admit), u64::from(record.payload.is_some()), payload.len() as u64]);
        self.0.update(payload);
    }

    pub(super) fn read(&mut self, key: &[u8], request: fmt::Arguments<'_>, answer: &ReferenceAnswer) {
        self.numbers([key.len() as u64]);
        self.0.update(key);
        self.text(request);
        self.numbers([answer.evaluation_time.0 as u64, answer.edge as u64, answer.readings.len() as u64]);
        for reading in &answer.readings {
            let flags = u64::from(reading.inexact_input) | u64::from(reading.partial_coverage) << 1;
            self.numbers([reading.status as u64, flags]);
            self.text(format_args!("{}", reading.value));
        }
    }

    pub(super) fn numbers<const N: usize>(&mut self, numbers: [u64; N]) {
        numbers.iter().for_each(|number| self.0.update(&number.to_le_bytes()));
    }

    pub(super) fn finish(&self) -> u64 {
        self.0.digest()
    }

    /// Hashes the text and a terminator without allocating.
    fn text(&mut self, text: fmt::Arguments<'_>) {
        let _ = self.write_fmt(text);
        self.0.update(&[0xff]);
    }
}

impl fmt::Write for TraceHasher {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.update(text.as_bytes());
        Ok(())
    }
}
