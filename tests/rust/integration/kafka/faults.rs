//! Faults of Kafka: only a changed log halts a partition, and everything else passes when its cause does.

use featuregrid_base::log::{EventLog, LogConsumer, LogError, LogEvent, NewRecord};
use featuregrid_kafka::{KafkaLog, SourceTopics};
use featuregrid_protocol::ids::PartitionId;
use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

use super::*;

/// The offsets of the next `count` records, or the error that halts their partition.
fn read_offsets(consumer: &mut dyn LogConsumer, count: usize) -> Result<Vec<u64>, LogError> {
    let deadline = Instant::now() + TIMEOUT;
    let mut offsets = Vec::new();
    while offsets.len() < count {
        assert!(Instant::now() < deadline, "only {offsets:?}");
        let polled = consumer.poll(Duration::from_millis(50), &mut |event| {
            if let LogEvent::Record(_, record) = event {
                offsets.push(record.offset);
            }
        });
        polled.or_else(|error| if error.halted().is_some() { Err(error) } else { Ok(()) })?;
    }
    Ok(offsets)
}

#[test]
fn consumer_without_topic_ids_continues_only_in_the_same_log() {
    let topic = TestTopic::create("faults-replaced", 1, &[]);
    fill(&topic, 3, 0..1, &[]);
    let log = KafkaLog::new(brokers(), SourceTopics::one("faults-replaced")).unwrap();
    let mut consumer = log.open(&[(PartitionId(0), 0)]).unwrap();
    assert_eq!(read_offsets(&mut *consumer, 3).unwrap(), [0, 1, 2]);

    consumer.pause(true).unwrap();
    fill(&topic, 2, 0..1, &[]);
    topic.delete_before(0, 3);
    consumer.pause(false).unwrap();
    assert_eq!(read_offsets(&mut *consumer, 2).unwrap(), [3, 4], "retention may delete the last record");

    consumer.assign(&[]).unwrap();
    topic.delete();
    fill(&TestTopic::create("faults-replaced", 1, &[]), 20, 0..1, &[]);
    consumer.assign(&[(PartitionId(0), 5)]).unwrap();
    let read = read_offsets(&mut *consumer, 1);
    assert!(matches!(read, Err(LogError::Replaced { offset: 4, .. })), "{read:?}");
}

#[test]
fn producer_is_replaced_after_a_fatal_error_and_a_failed_fetch_skips_nothing() {
    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("t", 1, 1).unwrap();
    let log = KafkaLog::new(&cluster.bootstrap_servers(), SourceTopics::one("t")).unwrap();
    let append = || log.append(&[NewRecord { payload: Some(vec![1]), ..NewRecord::default() }]);
    assert_eq!(append().unwrap()[0].offset, 0);
    cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER]);
    let failed = append();
    assert!(matches!(failed, Err(LogError::Unconfirmed(_))), "{failed:?}");
    assert_eq!(append().unwrap()[0].offset, 1);

    cluster.request_errors(RDKafkaApiKey::Fetch, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_MSG; 2]);
    let mut consumer = log.open(&[(PartitionId(0), 0)]).unwrap();
    assert_eq!(read_offsets(&mut *consumer, 2).unwrap(), [0, 1]);
}

fn dead_letters(node: &KafkaNodeFixture) -> Vec<Value> {
    let listed = FinishedCommand::of(&["dlq", "ls", "--address", &node.address, "-o", "json"]);
    listed.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[test]
fn unwritable_dead_letters_hold_only_their_partition() {
    let topic = TestTopic::create("faults-held", 3, &[]);
    let target = TestTopic::create("faults-held-dlq", 1, &[]);
    let mut node = KafkaNodeFixture::start("faults-held", &["--dead-letters", "faults-held-dlq"]);
    fill(&topic, 3, 0..3, &[]);
    node.wait_for_records(3);
    target.delete();
    // More than the writer queues.
    topic.produce(&vec![(0, BASE_MS, None, Some(&b"?"[..])); 20_000], &[]);
    node.status("obstacle", |status| status["obstacles"].to_string().contains("dead_letters"));
    fill(&topic, 10, 1..3, &[]);
    node.wait_for_records(13);
    TestTopic::create("faults-held-dlq", 1, &[]);
    node.wait_for_records(20_013);
    assert_eq!(dead_letters(&node).len(), 20_000);
    node.stop();
}

#[test]
fn undated_record_is_rejected_and_replayed_into_its_partition() {
    let topic = TestTopic::create("faults-undated", 4, &[]);
    let event = payload(1, BASE_MS);
    let records: Vec<_> = (0..4).map(|partition| (partition, -1, None, Some(event.as_slice()))).collect();
    topic.produce(&records, &[]);
    let text = definitions("faults-undated").replace("format: json", "format: json\n    undated: reject");
    let mut node = KafkaNodeFixture::with(&text, &["--dead-letters", "faults-undated-dlq"]);
    node.wait_for_records(4);
    assert_eq!(
        dead_letters(&node).iter().filter(|it| it["reason"] == "undated" && it["timestamp"].is_null()).count(),
        4
    );
    FinishedCommand::of(&["dlq", "replay", "--address", &node.address]);
    let status = node.wait_for_records(8);
    assert!((0..4).all(|partition| status["partitions"][partition]["routed"] == 1), "{status}");
    node.stop();
}
