//! Decides whether a client may repeat a push whose outcome it does not know.
//!
//! A repetition is safe only if ingest would recognize it as a duplicate of the first attempt. A client can see that
//! the event has an id, but not whether the node reads it as one, or still remembers it.

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{CopyRisk, LatenessClock, Plan, SourcePlan};
use featuregrid_protocol::time::{Span, Timestamp};
use tonic::Status;
use tonic::metadata::MetadataMap;

/// The value is the control index that the client knew before its first attempt, a comma, and the milliseconds since.
const HEADER: &str = "featuregrid-retry";
/// How much later than its retry a first attempt may still reach the log. Kafka's producer alone tries for two minutes.
pub(in crate::serve) const DELAY_MAX: Span = Span::seconds(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::serve) struct PushRetry {
    control_index: u64,
    age: Span,
}

impl PushRetry {
    /// Returns `None` for a first attempt.
    pub(in crate::serve) fn of(metadata: &MetadataMap) -> Result<Option<Self>, Status> {
        let Some(value) = metadata.get(HEADER) else { return Ok(None) };
        let retry = value.to_str().ok().and_then(Self::parse);
        let invalid = || Status::invalid_argument(format!("write the header {HEADER} as CONTROL_INDEX,MILLISECONDS"));
        retry.map(Some).ok_or_else(invalid)
    }

    fn parse(text: &str) -> Option<Self> {
        let (control_index, millis) = text.split_once(',')?;
        Some(Self { control_index: control_index.parse().ok()?, age: Span::millis(millis.parse::<u32>().ok()?.into()) })
    }

    /// Refuses a repetition that might count again, or that would be taken for a late event.
    ///
    /// `event_time` is `None` if the event has no id. `newest` is the largest event time in the source's partitions,
    /// and `now` the log timestamp of the retry.
    pub(super) fn check(
        self,
        plan: &Plan,
        id: SourceId,
        event_time: Option<Timestamp>,
        newest: Timestamp,
        now: Timestamp,
    ) -> Result<(), Status> {
        let source = &plan.sources[id];
        let newest = if source.lateness_clock == LatenessClock::AppendTime { newest.max(now) } else { newest };
        // Clients show the reason only up to a semicolon.
        let why = match (event_time, CopyRisk::of(plan, id)) {
            // Other definitions may read another id, or choose another partition.
            _ if plan.index.0 != self.control_index => "the definitions may have changed since the first attempt",
            (None, _) | (_, Some(CopyRisk::NoId)) => "the event has no `event_id`",
            (_, Some(CopyRisk::ChangingKey { input, .. })) => &format!(
                "the join key or `where` of a view uses {}, which may differ for the copy",
                input.description()
            ),
            (Some(time), _) if !self.is_id_known(source, time, newest) => {
                "the `event_id` of the first attempt may have expired"
            }
            (_, Some(CopyRisk::NewEventTime | CopyRisk::ShortWindow)) if source.id_retention() < DELAY_MAX => {
                "the first attempt may still arrive after its `event_id` has expired (set a `dedup_window` of at least 5m)"
            }
            _ => return Ok(()),
        };
        Err(Status::failed_precondition(format!("the push is not repeated, because {why}")))
    }

    /// A node that was behind the log may have admitted a retry whose id had expired. `newest` is the largest event
    /// time in the partition after the append.
    pub(super) fn warning(self, source: &SourcePlan, event_time: Timestamp, newest: Timestamp) -> Option<String> {
        let warning = "this push was a retry, and its `event_id` may have expired meanwhile; if the first attempt was \
                       appended too, this copy is late or counts a second time";
        (!self.is_id_known(source, event_time, newest)).then(|| warning.to_owned())
    }

    /// Whether the id of the first attempt is certainly still known when the partition has reached `newest`.
    fn is_id_known(self, source: &SourcePlan, event_time: Timestamp, newest: Timestamp) -> bool {
        // If the event time is that of the append, the first attempt had an earlier one.
        let first_time = if source.has_append_times() { event_time - self.age } else { event_time };
        // Beyond the allowed lateness, a copy is late even if its id is known.
        newest <= first_time + source.id_retention().min(source.allowed_lateness)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    /// The reason for which a retry is refused, 20 s after the first attempt and 90 s after the event. The newest
    /// event time is `newest` seconds after the event's.
    fn refusal(settings: &str, control_index: u64, newest: i64) -> Option<String> {
        let definitions = format!(
            "project: shop\nentities: {{ user: {{ join_keys: [user] }} }}\n\
             sources: {{ payments: {{ kafka: {{ topic: payments }}, format: json, fields: {{ user: user }}, {settings} }} }}\n\
             feature_views: {{ spend: {{ entity: user, source: payments, features: {{ n: {{ count: true, window: 1h }} }} }} }}"
        );
        let plan = definition::compile(&definitions, "shop", None, ControlIndex(0)).unwrap();
        let plan = Plan { index: ControlIndex(control_index), ..plan };
        let source = plan.sources.id_of("payments").unwrap();
        let time = Timestamp(1_767_225_600_000_000);
        let retry = PushRetry::parse("7,20000").unwrap();
        let checked = retry.check(&plan, source, Some(time), time + Span::seconds(newest), time + Span::seconds(90));
        checked.err().map(|status| status.message().to_owned())
    }

    #[test]
    fn retry_needs_the_same_definitions_and_a_known_id() {
        let usual = "event_timestamp: ts, event_id: id";
        assert_eq!(refusal(usual, 7, 60), None);
        assert!(refusal(usual, 7, 61).unwrap().contains("expired"));
        assert!(refusal(usual, 8, 0).unwrap().contains("definitions"));
        assert!(refusal("event_timestamp: ts", 7, 0).unwrap().contains("no `event_id`"));

        let short = "event_timestamp: ts, event_id: id, allowed_lateness: 1h, dedup_window: 5m";
        assert_eq!([300, 301].map(|newest| refusal(short, 7, newest).is_some()), [false, true]);
        let by_append = "event_timestamp: { from: record, path: timestamp }, event_id: id, dedup_window: 5m";
        assert_eq!([40, 41].map(|newest| refusal(by_append, 7, newest).is_some()), [false, true]);
    }

    #[test]
    fn retry_that_is_late_by_its_append_time_is_refused() {
        let with = |lateness| format!("event_timestamp: ts, event_id: id, lateness_clock: append_time, {lateness}");
        assert!(refusal(&with("allowed_lateness: 1m"), 7, 0).is_some());
        assert_eq!(refusal(&with("allowed_lateness: 2m"), 7, 0), None);
    }

    #[test]
    fn retry_is_refused_if_a_delayed_first_attempt_could_count() {
        for time in ["event_timestamp: ts, dedup_window: 30s", "event_timestamp: { from: record, path: timestamp }"] {
            assert!(refusal(&format!("{time}, event_id: id"), 7, 0).unwrap().contains("may still arrive"), "{time}");
        }
    }
}
