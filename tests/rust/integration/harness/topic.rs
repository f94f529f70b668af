//! Creates, fills, grows, trims and deletes topics on the shared broker.

use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

use super::brokers;

/// Long enough for a broker on a busy machine.
const BROKER_TIMEOUT: Duration = Duration::from_secs(60);

/// A handle to a topic; dropping it does not delete the topic.
pub(crate) struct TestTopic(pub(crate) &'static str);

/// A record: its partition, its timestamp in ms, its key and its value.
pub(crate) type TestTopicRecord<'a> = (i32, i64, Option<&'a str>, Option<&'a [u8]>);

fn client(settings: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", brokers());
    for (name, value) in settings {
        config.set(*name, *value);
    }
    config
}

fn admin() -> AdminClient<DefaultClientContext> {
    client(&[]).create().expect("an admin client needs no broker")
}

/// Waits for an answer of the broker.
fn block_on<T>(request: impl Future<Output = Result<T, KafkaError>>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(request).expect("the broker answers")
}

impl TestTopic {
    /// Creates the topic and waits until every partition has a leader.
    pub(crate) fn create(name: &'static str, partitions: i32, settings: &[(&str, &str)]) -> Self {
        let mut new = NewTopic::new(name, partitions, TopicReplication::Fixed(1));
        for (name, value) in settings {
            new = new.set(name, value);
        }
        let results = block_on(admin().create_topics([&new], &AdminOptions::new()));
        results.into_iter().for_each(|result| drop(result.expect("the topic is new")));
        let topic = Self(name);
        topic.wait_until(|led| led == partitions as usize);
        topic
    }

    /// Deletes it, and waits until it is gone.
    pub(crate) fn delete(self) {
        let results = block_on(admin().delete_topics(&[self.0], &AdminOptions::new()));
        results.into_iter().for_each(|result| drop(result.expect("the topic is there")));
        self.wait_until(|led| led == 0);
    }

    /// Increases the number of partitions to `partitions`.
    pub(crate) fn grow(&self, partitions: usize) {
        let results =
            block_on(admin().create_partitions(&[NewPartitions::new(self.0, partitions)], &AdminOptions::new()));
        results.into_iter().for_each(|result| drop(result.expect("there are fewer")));
        self.wait_until(|led| led == partitions);
    }

    /// Deletes the records of a partition before an offset, as retention does.
    pub(crate) fn delete_before(&self, partition: i32, before: i64) {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(self.0, partition, Offset::Offset(before)).expect("an offset in range");
        drop(block_on(admin().delete_records(&list, &AdminOptions::new())));
    }

    /// The committed offset of a consumer group for each partition, as lag monitors read it; -1 if there is none.
    pub(crate) fn committed(&self, group: &str) -> Vec<i64> {
        let consumer: BaseConsumer = client(&[("group.id", group)]).create().expect("a consumer needs no broker");
        let metadata = consumer.fetch_metadata(Some(self.0), BROKER_TIMEOUT).expect("the broker answers");
        let mut request = TopicPartitionList::new();
        for partition in metadata.topics().iter().flat_map(|topic| topic.partitions()) {
            request.add_partition(self.0, partition.id());
        }
        let committed = consumer.committed_offsets(request, BROKER_TIMEOUT).expect("the broker answers");
        let offset = |offset: Offset| if let Offset::Offset(offset) = offset { offset } else { -1 };
        committed.elements().iter().map(|element| offset(element.offset())).collect()
    }

    #[expect(clippy::disallowed_methods, reason = "real brokers run in real time")]
    fn wait_until(&self, done: impl Fn(usize) -> bool) {
        let admin = admin();
        let deadline = Instant::now() + BROKER_TIMEOUT;
        loop {
            let metadata = admin.inner().fetch_metadata(Some(self.0), BROKER_TIMEOUT).expect("the broker answers");
            let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
            if done(partitions.filter(|partition| partition.leader() >= 0).count()) {
                return;
            }
            assert!(Instant::now() < deadline, "the partitions of {} stay as they are", self.0);
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Appends, and waits until everything is acknowledged.
    pub(crate) fn produce(&self, lines: &[TestTopicRecord<'_>], settings: &[(&str, &str)]) {
        let producer: BaseProducer = self.producer(settings);
        self.send(&producer, lines);
    }

    /// A producer that takes large records.
    pub(crate) fn producer(&self, settings: &[(&str, &str)]) -> BaseProducer {
        let config = [&[("message.max.bytes", "16000000"), ("linger.ms", "5")], settings].concat();
        client(&config).create().expect("settings of librdkafka")
    }

    /// Appends with a producer, and waits until everything is acknowledged.
    pub(crate) fn send(&self, producer: &BaseProducer, lines: &[TestTopicRecord<'_>]) {
        for (partition, timestamp, key, value) in lines {
            let mut record: BaseRecord<'_, str, [u8]> =
                BaseRecord::to(self.0).partition(*partition).timestamp(*timestamp);
            (record.key, record.payload) = (*key, *value);
            while let Err((error, back)) = producer.send(record) {
                let full = error.rdkafka_error_code() == Some(rdkafka::types::RDKafkaErrorCode::QueueFull);
                assert!(full, "{error}");
                producer.poll(Duration::from_millis(10));
                record = back;
            }
        }
        producer.flush(BROKER_TIMEOUT).expect("the broker acknowledges");
    }
}
