//! Logs the events of a client and explains its errors. A request without a connection fails as a timeout or "transport
//! failure"; only the client's log has the cause, such as a wrong password.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use featuregrid_base::log::LogError;
use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};

use super::bootstrap::BrokerLoss;

/// How long a logged connection failure is used to explain errors. librdkafka repeats the line of a lasting failure
/// every 30 s.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(60);

/// The context of every client.
#[derive(Default)]
pub(crate) struct ClientDiagnosis {
    connection_failure: Mutex<Option<(Instant, String)>>,
    /// Whether access to the consumer group was denied. Only an event reports this, while a commit fails as if the
    /// group had no coordinator.
    is_group_denied: AtomicBool,
    /// Notes that all brokers may be unreachable, after which the client is given its bootstrap servers again.
    pub(super) broker_loss: BrokerLoss,
}

impl ClientDiagnosis {
    /// Forwards a log line of librdkafka, and remembers connection failures. Lower levels are more severe, as in
    /// syslog.
    pub(super) fn record_line(&self, level: i32, facility: &str, line: &str) {
        // Consumers and producers share their settings, and each would warn of those of the other.
        let is_about_settings = facility == "CONFWARN";
        // A missing topic is reported as an obstacle. The client would repeat it every second for each partition.
        let is_about_missing_topic = line.contains("]: topic does not exist");
        if level <= RDKafkaLogLevel::Warning as i32 && !is_about_settings && !is_about_missing_topic {
            tracing::warn!(line, "librdkafka");
        } else {
            tracing::debug!(line, "librdkafka");
        }

        // A consumer that polls in batches gets client errors only as log lines without a code, so any of them may mean
        // that all brokers are down.
        if facility == "ERROR" {
            self.broker_loss.record();
        }
        if facility == "FAIL" && level < RDKafkaLogLevel::Debug as i32 {
            let without_thread = line.split_once("]: ").map_or(line, |(_, rest)| rest);
            *self.connection_failure.lock() = Some((Instant::now(), without_thread.to_owned()));
        }
    }

    /// Converts the error of a request for `what`. A generic connection error is replaced by its recently logged cause.
    pub(super) fn explain(&self, what: String, error: &KafkaError) -> LogError {
        let code = match error {
            KafkaError::AdminOp(code) => Some(*code),
            KafkaError::ConsumerCommit(Code::WaitingForCoordinator) if self.is_group_denied.load(Ordering::Relaxed) => {
                Some(Code::GroupAuthorizationFailed)
            }
            other => other.rdkafka_error_code(),
        };

        let mut why = code.map_or_else(|| error.to_string(), |code| code.to_string());
        let mut help = help_for(code.unwrap_or(Code::Unknown));
        if code.is_some_and(is_about_connection)
            && let Some((at, line)) = &*self.connection_failure.lock()
            && at.elapsed() < FAILURE_AGE_MAX
        {
            why.clone_from(line);
            if line.contains("SASL authentication error") {
                help = help_for(Code::Authentication);
            }
        }
        LogError::Unavailable { what, why, help }
    }
}

fn is_about_connection(code: Code) -> bool {
    matches!(
        code,
        Code::BrokerTransportFailure
            | Code::AllBrokersDown
            | Code::Resolve
            | Code::OperationTimedOut
            | Code::TimedOutQueue
            | Code::MessageTimedOut
            | Code::WaitingForCoordinator
    )
}

/// What an operator can do about an error.
pub(crate) fn help_for(code: Code) -> &'static str {
    match code {
        Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::UnknownPartition | Code::InvalidTopic => {
            "create the topic, or correct its name"
        }
        Code::TopicAuthorizationFailed => {
            "allow this user to describe and read the topic, and to write to it for appends"
        }
        Code::GroupAuthorizationFailed => "allow this user to read the group, or set --kafka-group off",
        Code::ClusterAuthorizationFailed => "allow this user IdempotentWrite on the cluster",
        Code::Authentication | Code::SaslAuthenticationFailed => "correct the credentials in kafka.settings",
        Code::BadMessage | Code::BadCompression | Code::InvalidMessage => {
            "the records are damaged; if this persists, make another replica the leader of the partition"
        }
        Code::NotEnoughReplicas | Code::NotEnoughReplicasAfterAppend => "restore the replicas of the topic",
        code if is_about_connection(code) => {
            "check that the brokers are running, and that --brokers and security.protocol are correct"
        }
        _ => "check the brokers and their logs",
    }
}

impl ClientContext for ClientDiagnosis {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, line: &str) {
        self.record_line(level as i32, facility, line);
    }

    fn stats_raw(&self, statistics: &[u8]) {
        tracing::debug!(statistics = %String::from_utf8_lossy(statistics), "librdkafka");
    }

    /// The client recovers by itself, and a request that is affected returns its own error.
    fn error(&self, error: KafkaError, reason: &str) {
        let is_group_denied = error.rdkafka_error_code() == Some(Code::GroupAuthorizationFailed);
        self.is_group_denied.store(is_group_denied, Ordering::Relaxed);
        if error.rdkafka_error_code() == Some(Code::AllBrokersDown) {
            self.broker_loss.record();
        }
        tracing::debug!(%error, reason, "librdkafka");
    }
}

impl ConsumerContext for ClientDiagnosis {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_connection_failure_explains_only_errors_of_the_connection() {
        let diagnosis = ClientDiagnosis::default();
        diagnosis.record_line(3, "FAIL", "[thrd:k:1/bootstrap]: k:1/bootstrap: SASL authentication error: no");
        diagnosis.record_line(7, "METADATA", "[thrd:main]: no usable brokers");
        let explained = |code| diagnosis.explain("t".to_owned(), &KafkaError::MetadataFetch(code)).to_string();
        assert_eq!(
            explained(Code::BrokerTransportFailure),
            "t: k:1/bootstrap: SASL authentication error: no; correct the credentials in kafka.settings"
        );
        assert!(explained(Code::TopicAuthorizationFailed).starts_with("t: TopicAuthorizationFailed"));
    }
}
