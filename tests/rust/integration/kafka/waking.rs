//! What ends the wait of a poll. Each wait is so long that a test fails if only the timeout ends it.

use featuregrid_base::log::{EventLog, LogConsumer, LogEvent, NewRecord};
use featuregrid_kafka::{KafkaLog, SourceTopics};
use featuregrid_protocol::ids::PartitionId;
use rdkafka::mocking::MockCluster;

use super::*;

fn until(mut is_done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_done() && began.elapsed() < TIMEOUT {}
    assert!(began.elapsed() < TIMEOUT, "a wait ended by its timeout");
}

/// Runs `test` with a consumer that has reached the end of an empty topic, and a function that appends a record.
fn at_end_of_topic(test: impl FnOnce(&mut dyn LogConsumer, &(dyn Fn() + Sync))) {
    let cluster = MockCluster::new(1).expect("the mock starts");
    cluster.create_topic("t", 1, 1).expect("it creates topics");
    let log = KafkaLog::new(&cluster.bootstrap_servers(), SourceTopics::one("t")).expect("the settings are valid");
    let mut consumer = log.open(&[(PartitionId(0), 0)]).expect("the topic exists");
    until(|| {
        let mut is_at_end = false;
        consumer
            .poll(TIMEOUT, &mut |event| is_at_end |= matches!(event, LogEvent::End(..)))
            .expect("the poll succeeds");
        is_at_end
    });
    let record = [NewRecord { payload: Some(vec![1]), ..NewRecord::default() }];
    test(&mut *consumer, &|| drop(log.append(&record).expect("the append succeeds")));
}

fn finds_record(consumer: &mut dyn LogConsumer, wait: Duration) -> bool {
    let mut is_found = false;
    consumer.poll(wait, &mut |event| is_found |= matches!(event, LogEvent::Record(..))).expect("the poll succeeds");
    is_found
}

#[test]
fn unparking_ends_a_poll() {
    at_end_of_topic(|consumer, _| {
        std::thread::current().unpark();
        until(|| !finds_record(consumer, TIMEOUT));
    });
}

#[test]
fn record_ends_a_poll_on_another_thread() {
    at_end_of_topic(|consumer, append| {
        std::thread::scope(|scope| {
            scope.spawn(|| until(|| finds_record(consumer, TIMEOUT)));
            append();
        });
    });
}

#[test]
fn record_unparks_the_thread_whose_poll_found_nothing() {
    at_end_of_topic(|consumer, append| {
        assert!(!finds_record(consumer, Duration::ZERO));
        std::thread::scope(|scope| {
            scope.spawn(append);
            until(|| {
                std::thread::park_timeout(TIMEOUT);
                finds_record(consumer, Duration::ZERO)
            });
        });
    });
}
