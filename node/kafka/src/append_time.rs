//! Checks that sources that judge lateness by append time read topics with `LogAppendTime`.
//!
//! Otherwise a producer with a wrong clock would determine which records are late.

use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::plan::{LatenessClock, SourcePlan};

use super::topic_config::{TIMESTAMP_TYPE, TopicConfigResult};

const NEEDED: &str = "LogAppendTime";

/// Checks the topics of sources that judge lateness by append time; `described` is in the order of `sources`.
pub(super) fn check_append_time(
    sources: &[&SourcePlan],
    described: &[TopicConfigResult],
) -> Result<(), ClassifiedError> {
    for (source, described) in sources.iter().zip(described) {
        if source.lateness_clock == LatenessClock::AppendTime {
            check_source(source, described)?;
        }
    }
    Ok(())
}

fn check_source(source: &SourcePlan, described: &TopicConfigResult) -> Result<(), ClassifiedError> {
    let SourcePlan { name, topic, .. } = source;
    let error = match described.as_ref().map(|settings| settings.get(TIMESTAMP_TYPE)) {
        Ok(Some(found)) if found == NEEDED => return Ok(()),
        Ok(Some(found)) => {
            return Err(ClassifiedError::refused(format!(
                "source `{name}` has `lateness_clock: append_time`, but producers set the timestamps of topic `{topic}` ({TIMESTAMP_TYPE}={found}); set {TIMESTAMP_TYPE}={NEEDED} on the topic, or remove `lateness_clock`"
            )));
        }
        Ok(None) => ClassifiedError::refused(format!("the brokers did not return {TIMESTAMP_TYPE}")),
        Err(error) => error.clone(),
    };

    let help = match error.is_permanent() {
        true => "allow this user to describe it, or remove `lateness_clock`",
        false => "check the brokers, then try again",
    };
    Err(error.map_message(|why| format!(
        "source `{name}` has `lateness_clock: append_time`, which needs {TIMESTAMP_TYPE}={NEEDED} on topic `{topic}`, but its configuration cannot be read: {why}; {help}"
    )))
}

#[cfg(test)]
mod tests {
    use featuregrid_base::error::ErrorKind;

    use super::*;
    use crate::topic_config::TopicConfig;

    #[test]
    fn append_time_requires_log_append_time() {
        let plan = featuregrid_fixtures::plan();
        let source = &plan.sources[0];
        let dated = |by: &str| Ok([(TIMESTAMP_TYPE.to_owned(), by.to_owned())].into());
        assert_eq!(check_source(source, &dated("LogAppendTime")), Ok(()));
        let by_producers = check_source(source, &dated("CreateTime")).unwrap_err();
        assert_eq!(by_producers.kind(), ErrorKind::Refused);
        let advice = "set message.timestamp.type=LogAppendTime on the topic";
        assert!(by_producers.to_string().contains(advice), "{by_producers}");
        for silent in [Ok(TopicConfig::default()), Err(ClassifiedError::refused("no right to"))] {
            assert_eq!(check_source(source, &silent).unwrap_err().kind(), ErrorKind::Refused);
        }
        let outage = check_source(source, &Err(ClassifiedError::unavailable("timed out")));
        assert_eq!(outage.unwrap_err().kind(), ErrorKind::Unavailable);
    }

    #[test]
    fn unreadable_settings_are_accepted_for_event_time() {
        let mut plan = featuregrid_fixtures::plan();
        let silent = [Err(ClassifiedError::refused("no right to"))];
        assert_eq!(check_append_time(&[&plan.sources[0]], &silent), Ok(()));
        plan.sources[0].lateness_clock = LatenessClock::AppendTime;
        assert!(check_append_time(&[&plan.sources[0]], &silent).is_err());
    }
}
