//! A clickstream workload: views, clicks, carts, purchases and searches in a generic event envelope (metadata, payload,
//! context).

use std::io::Write as _;

use super::even::{EvenParameters, EvenTimeline, RecordTimes};
use super::text::{hex, timestamp};
use super::zipf::ZipfSampler;
use super::{ExpectedCounts, GeneratedRecord, RecordGenerator};
use crate::random::RandomStream;

/// Room for the longest event.
const BYTES: usize = 420;
const ITEMS: u32 = 500;
const CATEGORIES: [&str; 8] = ["books", "garden", "games", "kitchen", "music", "shoes", "tools", "toys"];
/// Event types, repeated according to their weight.
const KINDS: [&str; 20] = [
    "view",
    "view",
    "view",
    "view",
    "view",
    "view",
    "view",
    "view",
    "view",
    "view",
    "click",
    "click",
    "click",
    "click",
    "click",
    "add_to_cart",
    "add_to_cart",
    "purchase",
    "search",
    "search",
];
const DEVICES: [&str; 3] = ["mobile", "desktop", "tablet"];
const LOCATIONS: [&str; 8] = ["DE", "FR", "US", "GB", "IT", "ES", "CH", "AT"];

/// Events in the order they are appended.
#[derive(Clone, Debug)]
pub struct ClickWorkload {
    timeline: EvenTimeline,
    users: ZipfSampler,
    items: ZipfSampler,
    user_stream: RandomStream,
    content: RandomStream,
}

impl ClickWorkload {
    #[must_use]
    pub fn new(even: EvenParameters) -> Self {
        let root = RandomStream::new(even.seed);
        let timeline = EvenTimeline::new(even, &root);
        let users = ZipfSampler::new(timeline.keys());
        let items = ZipfSampler::new(ITEMS);
        Self { timeline, users, items, user_stream: root.fork("user"), content: root.fork("content") }
    }

    fn payload(&mut self, user: u32, moment: RecordTimes) -> Vec<u8> {
        let id = self.content.next();
        let kind = KINDS[self.content.below(KINDS.len() as u64) as usize];
        let session = u64::from(user) << 32 | (moment.event.0 / 1_800_000_000) as u64 & 0xffff_ffff;
        let mut out = Vec::with_capacity(BYTES);
        out.extend_from_slice(br#"{"metadata":{"event_id":"evt-"#);
        hex(&mut out, id);
        out.extend_from_slice(br#"","timestamp":""#);
        timestamp(&mut out, moment.event);
        out.extend_from_slice(br#"","source":"shop","version":"1.0"},"payload":{"session_id":"s-"#);
        hex(&mut out, session);
        // Writing to memory cannot fail.
        let _ = write!(out, r#"","user_id":"u{user}","event_type":"{kind}","properties":{{"#);
        if kind == "search" {
            let _ = write!(out, r#""query":"{}""#, CATEGORIES[self.content.below(8) as usize]);
        } else {
            let item = self.items.draw(&mut self.content) + 1;
            let category = CATEGORIES[item as usize % CATEGORIES.len()];
            let cents = 99 + u64::from(item) * 7919 % 20_000;
            let dwell = 200 + self.content.below(60) * self.content.below(1000);
            let whole = cents / 100;
            let part = cents % 100;
            let _ = write!(out, r#""item_id":"i{item}","category":"{category}","dwell_ms":{dwell},"#);
            let _ = write!(out, r#""price":{whole}.{part:02}"#);
        }
        let device = DEVICES[self.content.below(DEVICES.len() as u64) as usize];
        let location = LOCATIONS[user as usize % LOCATIONS.len()];
        let _ = write!(out, r#"}}}},"context":{{"device":"{device}","location":"{location}"}}}}"#);
        out
    }
}

impl Iterator for ClickWorkload {
    type Item = GeneratedRecord;

    fn next(&mut self) -> Option<GeneratedRecord> {
        let moment = self.timeline.next()?;
        let user = self.users.draw(&mut self.user_stream) + 1;
        let payload = self.payload(user, moment);
        Some(self.timeline.produced(format!("u{user}").into_bytes(), moment, payload))
    }
}

impl RecordGenerator for ClickWorkload {
    fn expected(&self) -> ExpectedCounts {
        self.timeline.expected()
    }
}
