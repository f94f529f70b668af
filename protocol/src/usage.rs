//! When features and services were last read, and by whom. Records merge in any order, and any number of times.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::codec::StoredRecord;
use crate::limits::OBJECT_BYTES_MAX;
use crate::plan::{Plan, ServiceResult};
use crate::time::{Span, Timestamp};

/// A feature or service is in use if it was read within this time.
pub const IN_USE: Span = Span::seconds(7 * 86_400);
/// The number of readers that are remembered for each feature or service.
const READERS_MAX: usize = 8;
/// A read is stored immediately if the reader's stored read is older by more than this.
const NEWS_AGE: Span = Span::seconds(3600);
/// Leaves room for the message in which a record is sent to another node.
const RECORD_BYTES_MAX: usize = OBJECT_BYTES_MAX - (16 << 10);
/// A record above this size may have been truncated.
const FULL_BYTES: usize = RECORD_BYTES_MAX - (16 << 10);
/// The decoder's size limit counts each number and length at its full width.
const NUMBER_BYTES: usize = size_of::<u64>();

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UsageSubject {
    Feature { view: String, feature: String },
    Service(String),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastRead {
    pub time: Timestamp,
    pub identity: String,
}

/// For each feature and service, the latest read of each recent reader, newest first. Format level 4.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRecord(BTreeMap<UsageSubject, Vec<LastRead>>);

impl StoredRecord for UsageRecord {
    const KIND: u16 = 71;
    const VERSION: u16 = 1;
    const NAME: &'static str = "record of reads";
}

impl LastRead {
    /// Whether this read is worth storing promptly, given the `stored` reads of the same subject.
    fn is_news_for(&self, stored: &[Self]) -> bool {
        let is_much_newer_than = |earlier: &Self| earlier.time + NEWS_AGE < self.time;
        if let Some(of_same_reader) = stored.iter().find(|earlier| earlier.identity == self.identity) {
            return is_much_newer_than(of_same_reader);
        }

        // In a full list, a new reader must be much newer than the oldest entry. Otherwise readers that displace each
        // other would cause constant writes.
        stored.len() < READERS_MAX || is_much_newer_than(&stored[READERS_MAX - 1])
    }

    /// The encoded size: the time, the length of the identity, and the identity.
    fn bytes(&self) -> usize {
        2 * NUMBER_BYTES + self.identity.len()
    }
}

impl UsageSubject {
    /// The encoded size: the variant, the length of each name, the number of reads, and the names.
    fn bytes(&self) -> usize {
        match self {
            Self::Feature { view, feature } => 4 * NUMBER_BYTES + view.len() + feature.len(),
            Self::Service(name) => 3 * NUMBER_BYTES + name.len(),
        }
    }

    #[must_use]
    pub fn of_result(plan: &Plan, result: ServiceResult) -> Self {
        Self::Feature {
            view: plan.reads().readable(result.view).name().to_owned(),
            feature: plan.reads().result_name(result).to_owned(),
        }
    }

    /// All features and services of a plan, in the plan's order.
    pub fn all(plan: &Plan) -> impl Iterator<Item = Self> {
        let services = plan.services.iter().map(|service| Self::Service(service.name.clone()));
        plan.reads().all_results().map(|result| Self::of_result(plan, result)).chain(services)
    }
}

#[cfg(feature = "wire")]
impl crate::wire::v1::FeatureUsage {
    /// The identities that have read the feature within [`IN_USE`].
    #[must_use]
    pub fn recent_readers(&self, now: Timestamp) -> BTreeSet<&str> {
        self.reads
            .iter()
            .filter(|read| now < Timestamp(read.time_micros) + IN_USE)
            .map(|read| &*read.identity)
            .collect()
    }
}

impl UsageRecord {
    #[must_use]
    pub fn reads(&self, subject: &UsageSubject) -> &[LastRead] {
        self.0.get(subject).map_or(&[], Vec::as_slice)
    }

    pub fn add(&mut self, subject: UsageSubject, read: &LastRead) {
        let reads = self.0.entry(subject).or_default();
        match reads.iter_mut().find(|known| known.identity == read.identity) {
            Some(known) => known.time = known.time.max(read.time),
            None => reads.push(read.clone()),
        }
        reads.sort_by(|one, other| other.cmp(one));
        reads.truncate(READERS_MAX);
    }

    /// Records a read of `results` and of all results that they are computed from.
    pub fn add_results(&mut self, plan: &Plan, results: impl IntoIterator<Item = ServiceResult>, read: &LastRead) {
        for result in plan.lineage().with_inputs(results) {
            self.add(UsageSubject::of_result(plan, result), read);
        }
    }

    pub fn merge(&mut self, other: &Self) {
        for (subject, reads) in &other.0 {
            for read in reads {
                self.add(subject.clone(), read);
            }
        }
    }

    /// Whether this record should be stored promptly, because it has a reader that `stored` lacks or a much newer read.
    #[must_use]
    pub fn has_news_for(&self, stored: &Self) -> bool {
        self.0.iter().any(|(subject, reads)| {
            let stored_reads = stored.reads(subject);
            reads.iter().any(|read| read.is_news_for(stored_reads))
        })
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(|(subject, reads)| subject.bytes() + reads.iter().map(LastRead::bytes).sum::<usize>()).sum()
    }

    /// Whether [`Self::truncated`] drops reads of this record, or may already have dropped some.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes() > FULL_BYTES
    }

    /// As much of the record as can be stored or sent. Takes the latest reader of every subject first, then the second
    /// latest, and so on. Within each rank, newer reads come first.
    #[must_use]
    pub fn truncated(self) -> Self {
        if self.bytes() <= RECORD_BYTES_MAX {
            return self;
        }

        let mut ranked = Vec::new();
        for (subject, reads) in &self.0 {
            ranked.extend(reads.iter().enumerate().map(|(rank, read)| (rank, subject, read)));
        }
        ranked.sort_by_key(|(rank, _, read)| (*rank, Reverse(read.time)));

        let mut retained = Self::default();
        let mut bytes = 0;
        for (rank, subject, read) in ranked {
            // The subject is counted with its first read.
            bytes += read.bytes() + if rank == 0 { subject.bytes() } else { 0 };
            if bytes > RECORD_BYTES_MAX {
                break;
            }
            retained.add(subject.clone(), read);
        }
        retained
    }

    /// Removes the subjects that `plan` lacks, unless they are in use: another node may have newer definitions.
    pub fn prune(&mut self, plan: &Plan, now: Timestamp) {
        let defined: BTreeSet<UsageSubject> = UsageSubject::all(plan).collect();
        self.0.retain(|subject, reads| defined.contains(subject) || reads.iter().any(|read| now < read.time + IN_USE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    /// Each read has a reader's number and a minute.
    fn record(reads: impl IntoIterator<Item = [i64; 2]>) -> UsageRecord {
        let mut record = UsageRecord::default();
        for [reader, minute] in reads {
            let read = LastRead { time: Timestamp(minute * 60_000_000), identity: reader.to_string() };
            record.add(UsageSubject::Service("fraud".to_owned()), &read);
        }
        record
    }

    #[test]
    fn merging_depends_on_neither_order_nor_repetition() {
        let reads: Vec<_> = (0..60).map(|at| [at * 7 % 13, at * 11 % 17]).collect();
        for split in 0..reads.len() {
            let mut merged = record(reads[split..].iter().copied());
            (0..2).for_each(|_| merged.merge(&record(reads[..split].iter().copied())));
            assert_eq!(merged, record(reads.clone()));
        }
    }

    #[test]
    fn oversized_record_keeps_the_last_readers_of_every_feature() {
        let mut record = UsageRecord::default();
        for feature in 0..10_000 {
            for reader in 0..8 {
                let subject = UsageSubject::Feature { view: "view".to_owned(), feature: feature.to_string() };
                record.add(
                    subject,
                    &LastRead { time: Timestamp(feature * 8 + reader), identity: format!("{reader:60}") },
                );
            }
        }
        assert!(codec::encode(&record).is_err());

        let stored: UsageRecord = codec::decode(&codec::encode(&record.clone().truncated()).unwrap()).unwrap();
        assert!(stored.is_full());
        assert!(record.0.iter().all(|(subject, reads)| stored.reads(subject).starts_with(&reads[..4])));
        record.merge(&stored);
        assert!(record.truncated() == stored, "the next flush has nothing to write");
    }

    #[test]
    fn news_are_a_first_read_a_new_reader_and_a_read_after_an_hour() {
        assert!(record([[1, 0]]).has_news_for(&record([])));
        assert!(record([[2, 1]]).has_news_for(&record([[1, 0]])));
        assert!(record([[1, 61]]).has_news_for(&record([[1, 0]])));
        assert!(!record([[1, 59]]).has_news_for(&record([[1, 0]])));
        assert!(!record([[99, 1]]).has_news_for(&record((0..8).map(|reader| [reader, 0]))));
    }
}
