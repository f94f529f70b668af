//! The simulated workloads: their records, their definitions, and the features that demos show.

use featuregrid_protocol::plan::ReadingVersion;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::{EntityKey, GetFeaturesRequest};
use featuregrid_simulations::workload::clicks::ClickWorkload;
use featuregrid_simulations::workload::sensors::SensorWorkload;
use featuregrid_simulations::workload::transcode::ValueShape;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use featuregrid_simulations::workload::{EvenParameters, RecordGenerator};

/// Few enough users that each has frequent events.
const USERS: u32 = 1000;
/// Sensors: few enough that each has a reading in most windows.
const SENSORS: u32 = 100;
/// Time span of past records when no rate is given: the longest relevant window plus one day.
pub const HISTORY: Span = Span::seconds(48 * 3600);
/// Maximum lag of an event's time behind its record's timestamp.
pub const DISORDER: Span = Span::seconds(2);
/// The record count of a run that continues until it is stopped.
pub const UNLIMITED_RECORDS: u64 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum SimulatedWorkload {
    /// User payments, as in `featuregrid demo fraud`.
    Payments,
    /// Sensor readings, as in `featuregrid demo iot`.
    Sensors,
    /// Clicks in an online shop, as in `featuregrid demo reco`.
    Clicks,
}

/// Parameters for generating the records of a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratorSettings {
    /// The same seed gives the same records.
    pub seed: u64,
    pub events: u64,
    /// Partitions of the topic.
    pub partitions: u32,
    /// Timestamp of the first record.
    pub start: Timestamp,
    /// Time span of the records.
    pub span: Span,
    /// Maximum lag of an event's time behind its record's timestamp.
    pub disorder: Span,
    /// The number of users or sensors; `None` is [`SimulatedWorkload::keys`].
    pub keys: Option<u32>,
}

impl GeneratorSettings {
    /// Settings for records that span the two days before `now`.
    #[must_use]
    pub fn history(seed: u64, events: u64, partitions: u32, now: Timestamp) -> Self {
        Self { seed, events, partitions, start: millis(now - HISTORY), span: HISTORY, disorder: DISORDER, keys: None }
    }

    /// Settings for `rate` records per second, starting at `now`.
    #[must_use]
    pub fn real_time(seed: u64, events: u64, partitions: u32, now: Timestamp, rate: u64) -> Self {
        let micros = u128::from(events) * 1_000_000 / u128::from(rate.max(1));
        let span = Span(i64::try_from(micros).unwrap_or(i64::MAX));
        Self { seed, events, partitions, start: millis(now), span, disorder: DISORDER, keys: None }
    }
}

fn millis(at: Timestamp) -> Timestamp {
    at.floor(Span::millis(1))
}

/// The view and features that demos show for a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkloadDisplay {
    /// Plural noun for the records, such as "payments".
    pub records: &'static str,
    pub view: &'static str,
    /// The view's join key.
    pub key: &'static str,
    /// Entity keys are this character followed by a number.
    pub key_prefix: char,
    /// Results of the view.
    pub features: [&'static str; 5],
}

impl SimulatedWorkload {
    #[must_use]
    pub fn definitions(self) -> &'static str {
        match self {
            Self::Payments => include_str!("../../../../docs/examples/fraud.yaml"),
            Self::Sensors => include_str!("../demo/iot.yaml"),
            Self::Clicks => include_str!("../demo/reco.yaml"),
        }
    }

    /// The definitions with their topic replaced.
    #[must_use]
    pub fn definitions_for_topic(self, topic: &str) -> String {
        self.definitions().replace(&format!("topic: {} ", self.topic()), &format!("topic: {topic} "))
    }

    /// The topic that these definitions read.
    #[must_use]
    pub fn topic(self) -> &'static str {
        match self {
            Self::Payments => "payments",
            Self::Sensors => "raw_readings",
            Self::Clicks => "user_events",
        }
    }

    #[must_use]
    pub fn display(self) -> WorkloadDisplay {
        match self {
            Self::Payments => WorkloadDisplay {
                records: "payments",
                view: "user_spend",
                key: "user_id",
                key_prefix: 'u',
                features: ["events_5m", "spend_1h", "purchases_24h", "amount_mean_5m", "amount_max_24h"],
            },
            Self::Sensors => WorkloadDisplay {
                records: "readings",
                view: "sensor_health",
                key: "sensor_id",
                key_prefix: 's',
                features: ["readings_1h", "temperature_mean_1h", "temperature_max_1h", "hot_24h", "warming"],
            },
            Self::Clicks => WorkloadDisplay {
                records: "events",
                view: "user_interest",
                key: "user_id",
                key_prefix: 'u',
                features: ["events_5m", "clicks_1h", "searches_24h", "spend_24h", "click_rate_24h"],
            },
        }
    }

    /// Number of users or sensors. The lowest-numbered ones are also the most active in a verification run.
    #[must_use]
    pub fn keys(self) -> u32 {
        match self {
            Self::Payments | Self::Clicks => USERS,
            Self::Sensors => SENSORS,
        }
    }

    /// The fields of the records, from which their Avro schema follows.
    pub(super) fn shape(self) -> ValueShape {
        use ValueShape::{Double, Record, Text, Time};
        match self {
            Self::Payments => ValueShape::payment(),
            Self::Sensors => Record(vec![
                ("reading_id", Text),
                ("timestamp", Time),
                ("sensor_id", Text),
                ("temperature", Double),
                ("humidity", Double),
                ("pressure", Double),
                ("battery", Double),
                ("location", Text),
            ]),
            Self::Clicks => {
                let metadata = vec![("event_id", Text), ("timestamp", Time), ("source", Text), ("version", Text)];
                let properties = vec![
                    ("query", Text),
                    ("item_id", Text),
                    ("category", Text),
                    ("dwell_ms", Double),
                    ("price", Double),
                ];
                let payload = vec![
                    ("session_id", Text),
                    ("user_id", Text),
                    ("event_type", Text),
                    ("properties", Record(properties)),
                ];
                let context = vec![("device", Text), ("location", Text)];
                Record(vec![("metadata", Record(metadata)), ("payload", Record(payload)), ("context", Record(context))])
            }
        }
    }

    /// A read of the view that demos show. Entities are numbered from 1.
    pub(crate) fn request(self, numbers: impl IntoIterator<Item = u32>) -> GetFeaturesRequest {
        let WorkloadDisplay { view, key_prefix, .. } = self.display();
        let entity = |number| EntityKey { parts: vec![format!("{key_prefix}{number}")], as_of_micros: None };
        GetFeaturesRequest {
            entities: numbers.into_iter().map(entity).collect(),
            views: vec![view.to_owned()],
            ..GetFeaturesRequest::default()
        }
    }

    fn even(self, settings: GeneratorSettings) -> EvenParameters {
        let GeneratorSettings { seed, events, partitions, start, span, disorder, keys } = settings;
        EvenParameters { seed, events, partitions, keys: keys.unwrap_or(self.keys()), start, span, disorder }
    }

    /// Generates records, none of them late or malformed.
    #[must_use]
    pub fn records(self, settings: GeneratorSettings) -> Box<dyn RecordGenerator> {
        let even = self.even(settings);
        match self {
            Self::Payments => Box::new(W1Workload::new(W1Parameters { late: 0, malformed: 0, ..payments(&even) })),
            Self::Sensors => Box::new(SensorWorkload::new(even)),
            Self::Clicks => Box::new(ClickWorkload::new(even)),
        }
    }

    /// Generates records; payments include late and malformed ones, as in a real topic.
    #[must_use]
    pub fn records_with_errors(self, settings: GeneratorSettings) -> Box<dyn RecordGenerator> {
        match self {
            Self::Payments => Box::new(W1Workload::new(payments(&self.even(settings)))),
            Self::Sensors | Self::Clicks => self.records(settings),
        }
    }

    /// Generates the records of a verification run.
    #[must_use]
    pub fn verification_records(self, seed: u64, events: u64) -> Box<dyn RecordGenerator> {
        let W1Parameters { partitions, start, span, disorder, .. } = W1Parameters::new(seed, events);
        match self {
            Self::Payments => Box::new(W1Workload::new(of_demo(seed, events))),
            Self::Sensors | Self::Clicks => {
                self.records(GeneratorSettings { seed, events, partitions, start, span, disorder, keys: None })
            }
        }
    }
}

fn payments(even: &EvenParameters) -> W1Parameters {
    let EvenParameters { seed, events, partitions, keys, start, span, disorder } = even.clone();
    W1Parameters { partitions, users: keys, start, span, disorder, ..of_demo(seed, events) }
}

/// The standard parameters, for the definitions of the demo.
fn of_demo(seed: u64, events: u64) -> W1Parameters {
    W1Parameters { reading: ReadingVersion::Two, ..W1Parameters::new(seed, events) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use featuregrid_oracle::{ReferenceModel, ReferenceRecord};
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::ControlIndex;
    use featuregrid_protocol::position::OffsetVector;

    use super::*;

    const ALL: [SimulatedWorkload; 3] =
        [SimulatedWorkload::Payments, SimulatedWorkload::Sensors, SimulatedWorkload::Clicks];

    #[test]
    fn definitions_route_every_generated_record() {
        for workload in ALL {
            let plan = definition::compile(workload.definitions(), "demo", None, ControlIndex(0))
                .unwrap_or_else(|mistakes| panic!("{mistakes}"));
            let display = workload.display();
            let view = plan.view(display.view).unwrap();
            for feature in display.features {
                assert!(view.result_index(feature).is_some(), "{feature}");
            }
            assert_eq!(plan.sources[0].topic, workload.topic());
            let elsewhere =
                definition::compile(&workload.definitions_for_topic("other"), "demo", None, ControlIndex(0));
            assert_eq!(elsewhere.unwrap_or_else(|mistakes| panic!("{mistakes}")).sources[0].topic, "other");

            let mut reference = ReferenceModel::new();
            reference.activate(ControlIndex(0), OffsetVector::default(), plan);
            let mut next = BTreeMap::new();
            let mut records =
                workload.records(GeneratorSettings::history(3, 5000, 4, Timestamp(1_767_225_600_000_000)));
            for record in records.by_ref() {
                let offset = next.entry(record.partition).or_insert(0);
                let offset_of_it = *offset;
                let payload = record.payload;
                *offset += 1;
                let log_timestamp = record.log_timestamp;
                let offset = offset_of_it;
                reference
                    .push(record.partition, ReferenceRecord { offset, log_timestamp, admit: false, payload })
                    .unwrap();
            }
            let totals = reference.state_at(ControlIndex(0), &OffsetVector(next)).unwrap().totals();
            assert_eq!((totals.records, totals.routed), (5000, 5000), "{workload:?}");
            assert_eq!(records.expected().routed, 5000);
            let rejected: u64 = totals.views.values().map(|view| view.rejected).sum();
            assert_eq!(rejected, 0, "{workload:?}");
        }
    }
}
