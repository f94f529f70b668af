//! Warns at startup about topic settings that can make records late or lose them.

use std::collections::BTreeMap;

use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::time::Span;

use super::topic_config::{TIMESTAMP_TYPE, TopicConfig, TopicConfigResult};

/// A shorter retention leaves no time to repair an outage of the object store.
const RETENTION_MIN: Span = Span::seconds(86_400);

/// Logs a warning for each such setting; `described` is in the order of `sources`.
pub(super) fn warn_of_settings(plan: &Plan, sources: &[&SourcePlan], described: &[TopicConfigResult]) {
    // The topics whose settings cannot be read, by the error.
    let mut unknown: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (source, described) in sources.iter().zip(described) {
        let topic = source.topic.as_str();
        match described {
            Ok(settings) => {
                for (setting, advice) in advice(source, longest_window(plan, source), settings) {
                    tracing::warn!(topic, setting, source = source.name, "{advice}");
                }
            }
            Err(why) => unknown.entry(why.to_string()).or_default().push(topic),
        }
    }

    for (error, topics) in unknown {
        let topics = topics.join(", ");
        tracing::warn!(error, topics, "cannot read the settings of topics; allow DescribeConfigs on them");
    }
}

/// The longest window over a source, except lifetime windows.
fn longest_window(plan: &Plan, source: &SourcePlan) -> Span {
    let views = plan.views.iter().filter(|view| plan.source_of(view).name == source.name);
    let levels = views.flat_map(|view| &view.ladders).filter_map(|ladder| ladder.longest());
    // A ladder stores the aggregates of several windows. A window reaches `span` back, in steps of `hop`. The current
    // tumbling window has no span, and is one hop long.
    levels.map(|level| level.span.max(level.hop)).max().unwrap_or(Span(0))
}

/// The dangerous settings of one topic, each with an explanation.
fn advice(source: &SourcePlan, longest: Span, settings: &TopicConfig) -> Vec<(&'static str, String)> {
    let millis = |name: &str| settings.get(name).and_then(|value| value.parse::<i64>().ok());
    let mut all = Vec::new();

    // How far in the future a timestamp may be. Kafka 3.6 to 3.9 report both settings.
    let bound =
        ["message.timestamp.after.max.ms", "message.timestamp.difference.max.ms"].into_iter().filter_map(millis).min();
    let by_producers = settings.get(TIMESTAMP_TYPE).is_none_or(|kind| kind == "CreateTime");
    let accepts_any_future_time = bound.is_none_or(|bound| bound == i64::MAX);
    if by_producers && accepts_any_future_time {
        let advice = format!(
            "producers set the timestamps of records (CreateTime), and the topic accepts any future time: a producer \
             with a wrong clock passes the max_skew check ({}) and makes other producers' records late; set \
             message.timestamp.after.max.ms to at most max_skew, or {TIMESTAMP_TYPE}=LogAppendTime",
            source.max_skew
        );
        all.push(("message.timestamp.after.max.ms", advice));
    }

    let policy = settings.get("cleanup.policy").map_or("delete", String::as_str);
    let retention = match millis("retention.ms") {
        Some(limit @ 0..) if policy.contains("delete") => Some(Span(limit.saturating_mul(1000))),
        // A negative retention is unlimited, and only the policy `delete` enforces a limit.
        _ => None,
    };
    if let Some(retention) = retention.filter(|retention| *retention < RETENTION_MIN) {
        let advice = format!(
            "records are kept for {retention}: a node that restarts needs those since its last snapshot, so partitions halt if the \
             object store was unavailable for longer; set retention.ms to a few days"
        );
        all.push(("retention.ms", advice));
    } else if let Some(retention) = retention.filter(|retention| *retention < longest) {
        let advice = format!(
            "records are kept for {retention}, less than the longest window ({longest}): a new cluster starts without the older events; \
             an existing one has them in its snapshots"
        );
        all.push(("retention.ms", advice));
    }

    if policy.contains("compact") {
        let advice =
            "the topic is compacted, so events can be missing when records are read again; set cleanup.policy=delete";
        all.push(("cleanup.policy", advice.to_owned()));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings_named(pairs: &[(&str, &str)]) -> Vec<&'static str> {
        let plan = featuregrid_fixtures::plan();
        let source = &plan.sources[0];
        assert_eq!(longest_window(&plan, source), Span::seconds(86_400));
        let settings = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        advice(source, longest_window(&plan, source), &settings).into_iter().map(|(setting, _)| setting).collect()
    }

    #[test]
    fn a_bounded_topic_that_keeps_its_records_is_fine() {
        let bounded = [("message.timestamp.type", "CreateTime"), ("message.timestamp.after.max.ms", "300000")];
        let week = [("retention.ms", "604800000"), ("cleanup.policy", "delete")];
        assert!(settings_named(&[bounded, week].concat()).is_empty());
        assert!(settings_named(&[("message.timestamp.type", "LogAppendTime"), ("retention.ms", "-1")]).is_empty());
    }

    #[test]
    fn each_dangerous_setting_is_reported() {
        let open = ("message.timestamp.after.max.ms", "9223372036854775807");
        assert_eq!(settings_named(&[open]), ["message.timestamp.after.max.ms"]);
        let old = ("message.timestamp.difference.max.ms", "60000");
        assert!(settings_named(&[open, old]).is_empty());
        assert_eq!(settings_named(&[old, ("retention.ms", "3600000")]), ["retention.ms"]);
        assert_eq!(settings_named(&[old, ("cleanup.policy", "compact")]), ["cleanup.policy"]);
    }

    #[test]
    fn short_retention_is_reported_for_restarts_and_new_clusters() {
        let plan = featuregrid_fixtures::plan();
        let advice_for = |retention: i64, longest: Span| {
            let settings = [("message.timestamp.type", "LogAppendTime"), ("retention.ms", &retention.to_string())];
            let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            advice(&plan.sources[0], longest, &settings).pop().map(|(_, advice)| advice).unwrap_or_default()
        };
        let hour = 3_600_000;
        let day = 86_400_000;
        assert!(advice_for(hour, Span::seconds(60)).contains("since its last snapshot"));
        assert!(
            advice_for(7 * day, Span::seconds(30 * 86_400)).contains("a new cluster starts without the older events")
        );
        assert_eq!(advice_for(7 * day, Span::seconds(86_400)), "");
    }
}
