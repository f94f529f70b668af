//! A sensor workload: temperatures with a daily cycle, noise and occasional outliers.

use std::io::Write as _;

use super::even::{EvenParameters, EvenTimeline, RecordTimes};
use super::text::{hex, timestamp};
use super::{ExpectedCounts, GeneratedRecord, RecordGenerator};
use crate::random::RandomStream;

/// Room for the longest reading.
const BYTES: usize = 256;
const DAY_MILLIS: i64 = 86_400_000;
const OUTLIERS_PER_MILLE: u32 = 5;
const LOCATIONS: [&str; 6] = ["hall-1", "hall-2", "hall-3", "roof", "cellar", "yard"];

/// Readings in the order they are appended.
#[derive(Clone, Debug)]
pub struct SensorWorkload {
    timeline: EvenTimeline,
    sensors: RandomStream,
    content: RandomStream,
}

impl SensorWorkload {
    #[must_use]
    pub fn new(even: EvenParameters) -> Self {
        let root = RandomStream::new(even.seed);
        Self { sensors: root.fork("sensor"), content: root.fork("content"), timeline: EvenTimeline::new(even, &root) }
    }

    /// Hundredths of a degree: each sensor has a level of its own, warmest at noon.
    fn temperature(&mut self, sensor: u64, moment: RecordTimes) -> i64 {
        let level = 1600 + (sensor * 137 % 1000) as i64;
        let of_day = moment.event.0.div_euclid(1000).rem_euclid(DAY_MILLIS);
        let from_midnight = of_day.min(DAY_MILLIS - of_day);
        let day = from_midnight * 600 / (DAY_MILLIS / 2) - 300;
        // The sum of two draws makes small deviations more likely.
        let noise = self.content.between(-25, 25) + self.content.between(-25, 25);
        let outlier = if self.content.chance(OUTLIERS_PER_MILLE) { 1500 } else { 0 };
        level + day + noise + outlier
    }

    fn payload(&mut self, sensor: u64, moment: RecordTimes) -> Vec<u8> {
        let temperature = self.temperature(sensor, moment);
        let humidity = 450 + (sensor * 53 % 200) as i64 + self.content.between(-20, 20);
        let pressure = 10_080 + self.content.between(0, 150);
        let battery = 100 - sensor % 60;
        let location = LOCATIONS[sensor as usize % LOCATIONS.len()];
        let id = self.content.next();
        let mut out = Vec::with_capacity(BYTES);
        out.extend_from_slice(br#"{"reading_id":"r-"#);
        hex(&mut out, id);
        out.extend_from_slice(br#"","timestamp":""#);
        timestamp(&mut out, moment.event);
        let degrees = temperature.div_euclid(100);
        let hundredths = temperature.rem_euclid(100);
        // Writing to memory cannot fail. Temperatures are never negative, so the split into digits is correct.
        let _ = write!(
            out,
            r#"","sensor_id":"s{sensor}","temperature":{degrees}.{hundredths:02},"humidity":{}.{},"pressure":{}.{},"#,
            humidity / 10,
            humidity % 10,
            pressure / 10,
            pressure % 10,
        );
        let _ = write!(out, r#""battery":{battery},"location":"{location}"}}"#);
        out
    }
}

impl Iterator for SensorWorkload {
    type Item = GeneratedRecord;

    fn next(&mut self) -> Option<GeneratedRecord> {
        let moment = self.timeline.next()?;
        let sensor = 1 + self.sensors.below(u64::from(self.timeline.keys()));
        let payload = self.payload(sensor, moment);
        Some(self.timeline.produced(format!("s{sensor}").into_bytes(), moment, payload))
    }
}

impl RecordGenerator for SensorWorkload {
    fn expected(&self) -> ExpectedCounts {
        self.timeline.expected()
    }
}
