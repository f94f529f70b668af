//! Checks that sources that judge lateness by append time read topics with `LogAppendTime`.
//!
//! Otherwise a producer with a wrong clock would determine which records are late.

use featuregrid_protocol::plan::{LatenessClock, Plan, SourcePlan};
use thiserror::Error;

use super::topic_config::{TIMESTAMP_TYPE, TopicConfigResult};

const NEEDED: &str = "LogAppendTime";

/// Why a source cannot judge lateness by append time. Nothing was started.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AppendTimeError {
    /// Producers set the topic's timestamps.
    #[error(
        "source `{name}` has `lateness_clock: append_time`, but producers set the timestamps of topic `{topic}` ({TIMESTAMP_TYPE}={found}); set {TIMESTAMP_TYPE}={NEEDED} on the topic, or remove `lateness_clock`"
    )]
    ProducerTimestamps {
        /// The source.
        name: String,
        topic: String,
        /// The topic's timestamp type.
        found: String,
    },
    /// The topic's timestamp type could not be read.
    #[error(
        "source `{name}` has `lateness_clock: append_time`, which needs {TIMESTAMP_TYPE}={NEEDED} on topic `{topic}`, but its configuration cannot be read: {why}; allow this user to describe it, or remove `lateness_clock`"
    )]
    Unknown {
        /// The source.
        name: String,
        topic: String,
        why: String,
    },
}

/// Checks the topics of sources that judge lateness by append time; `described` is in their order in the plan.
pub(super) fn check_append_time(plan: &Plan, described: &[TopicConfigResult]) -> Result<(), AppendTimeError> {
    let mut sources = plan.event_sources().zip(described);
    sources.try_for_each(|(source, described)| match source.lateness_clock {
        LatenessClock::AppendTime => check_source(source, described),
        LatenessClock::EventTime => Ok(()),
    })
}

fn check_source(source: &SourcePlan, described: &TopicConfigResult) -> Result<(), AppendTimeError> {
    let settings = described.as_ref().map_err(|why| unknown(source, why.clone()))?;
    match settings.get(TIMESTAMP_TYPE).map(String::as_str) {
        Some(NEEDED) => Ok(()),
        Some(found) => Err(AppendTimeError::ProducerTimestamps {
            name: source.name.clone(),
            topic: source.topic.clone(),
            found: found.to_owned(),
        }),
        None => Err(unknown(source, format!("the brokers did not return {TIMESTAMP_TYPE}"))),
    }
}

fn unknown(source: &SourcePlan, why: String) -> AppendTimeError {
    AppendTimeError::Unknown { name: source.name.clone(), topic: source.topic.clone(), why }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic_config::TopicConfig;

    #[test]
    fn append_time_requires_log_append_time() {
        let plan = featuregrid_fixtures::plan();
        let source = &plan.sources[0];
        let dated = |by: &str| Ok([(TIMESTAMP_TYPE.to_owned(), by.to_owned())].into());
        assert_eq!(check_source(source, &dated("LogAppendTime")), Ok(()));
        let by_producers = check_source(source, &dated("CreateTime")).unwrap_err();
        assert!(matches!(by_producers, AppendTimeError::ProducerTimestamps { .. }));
        let advice = "set message.timestamp.type=LogAppendTime on the topic";
        assert!(by_producers.to_string().contains(advice), "{by_producers}");
        for silent in [Ok(TopicConfig::default()), Err("no right to".to_owned())] {
            assert!(matches!(check_source(source, &silent), Err(AppendTimeError::Unknown { .. })));
        }
    }

    #[test]
    fn unreadable_settings_are_accepted_for_event_time() {
        let mut plan = featuregrid_fixtures::plan();
        let silent = [Err("no right to".to_owned())];
        assert_eq!(check_append_time(&plan, &silent), Ok(()));
        plan.sources[0].lateness_clock = LatenessClock::AppendTime;
        assert!(check_append_time(&plan, &silent).is_err());
    }
}
