//! Monitors the distributions of served feature values, and their drift.
//!
//! A *profile* summarizes a sample of one feature's values. Profiles are not part of the replicated state. A profile
//! contains no keys and no texts, and two profiles merge by addition.
//!
//! `histogram`, `texts` and `vectors` count values in bounded memory, `drift` compares two profiles, and `stored`
//! encodes them.
//!
//! Text and vector *details* are stored only from format level 4 on (the cluster-wide version of stored data), so a
//! merged profile may have them for only some of its values.

mod drift;
mod histogram;
mod stored;
mod texts;
mod vectors;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{CompactValue, Value, ValueStatus};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub use self::drift::{DistributionBar, SCORED_ROWS_MIN, bars, stability_index};
pub use self::histogram::ValueHistogram;
pub use self::stored::ProfileRecord;
use self::texts::TextProfile;
pub use self::vectors::SampledVector;
use self::vectors::VectorProfile;

/// More buckets make the drift of texts too noisy.
const TEXT_BUCKETS: u64 = 16;
const HOUR: Span = Span::seconds(3600);

/// Hours since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HealthHour(pub u32);

impl HealthHour {
    #[must_use]
    pub fn of(time: Timestamp) -> Self {
        Self(time.0.div_euclid(HOUR.0).try_into().unwrap_or(0))
    }

    #[must_use]
    pub fn start(self) -> Timestamp {
        Timestamp(i64::from(self.0) * HOUR.0)
    }

    #[must_use]
    pub fn earlier(self, hours: u32) -> Self {
        Self(self.0.saturating_sub(hours))
    }

    /// The previous hour and this one, which together count as the present. Using two means that a new hour does not
    /// start without a drift score.
    #[must_use]
    pub fn current(self) -> [Self; 2] {
        [self.earlier(1), self]
    }

    /// The same two hours a day earlier, which serve as the reference unless one is stored.
    #[must_use]
    pub fn previous_day(self) -> [Self; 2] {
        self.earlier(24).current()
    }

    #[must_use]
    pub fn has_expired(self, now: Timestamp, retention: Span) -> bool {
        self.start() + HOUR + retention <= now
    }
}

/// What the histogram of a feature counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProfileMeasure {
    Number,
    /// The hash bucket of a text.
    Text,
    Bool,
    /// The number of items in a list, a vector or a map of counts.
    Length,
    /// Only whether there is a value. Used for timestamps, which would always drift.
    Presence,
}

impl ProfileMeasure {
    #[must_use]
    pub fn of(result: ResultType) -> Self {
        match result {
            ResultType::Scalar(ValueType::Text) => Self::Text,
            ResultType::Scalar(ValueType::Bool) => Self::Bool,
            ResultType::Scalar(ValueType::Timestamp) => Self::Presence,
            ResultType::Scalar(_) => Self::Number,
            ResultType::List(_) | ResultType::Counts(_) | ResultType::Vector(_) => Self::Length,
        }
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Number => "number",
            Self::Text => "text",
            Self::Bool => "bool",
            Self::Length => "length",
            Self::Presence => "presence",
        }
    }
}

/// A served value with its status.
#[derive(Clone, Debug)]
pub struct SampledValue {
    pub measured: MeasuredValue,
    pub status: ValueStatus,
    /// Bit 0 is rounded, bit 1 inexact input, and bit 2 partial coverage.
    pub flags: u8,
}

/// The part of a value that a profile records.
#[derive(Clone, Debug)]
pub enum MeasuredValue {
    /// A number, or a non-finite float if the value is missing.
    Number(f64),
    TextHash(u64),
    Vector(Box<SampledVector>),
}

impl MeasuredValue {
    pub const MISSING: Self = Self::Number(f64::NAN);

    #[must_use]
    pub fn of(value: CompactValue<'_>) -> Self {
        let decimal = |unscaled: f64, scale: u8| unscaled / 10u128.pow(scale.into()) as f64;
        Self::Number(match value {
            CompactValue::Bool(truth) => u8::from(truth).into(),
            CompactValue::Int(int) => int as f64,
            CompactValue::Decimal { unscaled, scale } => decimal(unscaled as f64, scale),
            CompactValue::Float(float) => float,
            CompactValue::Large(Value::Int(int)) => *int as f64,
            CompactValue::Large(Value::Decimal { unscaled, scale }) => decimal(*unscaled as f64, *scale),
            CompactValue::Large(Value::Text(text)) => return Self::of_text(text),
            CompactValue::Large(Value::List(items)) => items.len() as f64,
            CompactValue::Large(Value::Vector(numbers)) => return Self::of_vector(numbers),
            CompactValue::Large(Value::Counts(counts)) => counts.values.len() as f64,
            // Only the presence of a timestamp is recorded.
            CompactValue::Large(Value::Timestamp(_)) => 0.0,
            CompactValue::Null | CompactValue::Large(_) => return Self::MISSING,
        })
    }

    #[must_use]
    pub fn of_text(text: &str) -> Self {
        Self::TextHash(xxh3_64(text.as_bytes()))
    }

    #[must_use]
    pub fn of_vector(numbers: &[f32]) -> Self {
        Self::Vector(Box::new(SampledVector::of(numbers)))
    }

    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Number(number) if !number.is_finite())
    }

    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        if matches!(self, Self::Vector(_)) { size_of::<SampledVector>() } else { 0 }
    }
}

/// Extra statistics that are stored with the histogram from format level 4 on. A comparison uses them only if they
/// cover all values of both profiles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ProfileDetails {
    texts: TextProfile,
    vectors: VectorProfile,
}

/// The distribution of one feature. All counts except `sampled` are weighted by the number of rows that a sample
/// represents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureProfile {
    /// The number of sampled values.
    pub sampled: u64,
    /// The number of rows with each `ValueStatus`.
    pub statuses: [u64; ValueStatus::ALL.len()],
    /// The count of each flag, in bit order: rounded, inexact input, partial coverage.
    pub flags: [u64; 3],
    /// The histogram of the values that are neither missing nor defaults.
    pub values: ValueHistogram,
    #[serde(skip)]
    details: ProfileDetails,
}

impl FeatureProfile {
    /// Adds a sampled value that represents `weight` rows.
    pub fn add(&mut self, value: SampledValue, weight: u64) {
        self.sampled += 1;
        self.statuses[value.status as usize] += weight;
        for (bit, count) in self.flags.iter_mut().enumerate() {
            let is_set = (value.flags >> bit) & 1;
            *count += weight * u64::from(is_set);
        }
        if value.measured.is_missing() || value.status == ValueStatus::Defaulted {
            return;
        }

        let number = match value.measured {
            MeasuredValue::Number(number) => number,
            MeasuredValue::TextHash(hash) => {
                self.details.texts.add(upper_half(hash), weight);
                (hash % TEXT_BUCKETS) as f64
            }
            MeasuredValue::Vector(vector) => {
                self.details.vectors.add(&vector, weight);
                vector.length as f64
            }
        };
        self.values.add(number, weight);
    }

    pub fn merge(&mut self, other: &Self) {
        self.sampled += other.sampled;
        for (count, added) in self.statuses.iter_mut().zip(&other.statuses) {
            *count += added;
        }
        for (count, added) in self.flags.iter_mut().zip(&other.flags) {
            *count += added;
        }

        self.values.merge(&other.values);
        self.details.texts.merge(&other.details.texts);
        self.details.vectors.merge(&other.details.vectors);
    }

    /// The hash of a text, which is all that a profile stores about it.
    #[must_use]
    pub fn text_hash(text: &str) -> u32 {
        upper_half(xxh3_64(text.as_bytes()))
    }

    /// The [`Self::text_hash`] values that this profile contains, which cover only some of its texts.
    pub fn text_hashes(&self) -> impl Iterator<Item = u32> {
        self.details.texts.hashes()
    }

    /// Whether the text or vector details cover all values. False if some values were stored below format level 4.
    #[must_use]
    pub fn has_details(&self) -> bool {
        let total = self.values.total();
        self.details.texts.weight == total || self.details.vectors.norms.total() == total
    }

    /// The profile of the vectors' norms, if a norm was recorded for every value.
    #[must_use]
    pub fn of_norms(&self) -> Option<Self> {
        let norms = &self.details.vectors.norms;
        (norms.total() == self.values.total()).then(|| Self {
            values: norms.clone(),
            details: ProfileDetails::default(),
            ..*self
        })
    }

    #[must_use]
    pub fn rows(&self) -> u64 {
        self.statuses.iter().sum()
    }

    /// The share of rows without a value, or with a default. `None` without rows.
    #[must_use]
    pub fn missing_ratio(&self) -> Option<f64> {
        let rows = self.rows();
        (rows > 0).then(|| (rows - self.values.total()) as f64 / rows as f64)
    }

    /// Whether a profile that came from outside is safe to compute with.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        let mut counts = self.statuses.iter().chain(&self.flags).chain([&self.sampled]);
        counts.all(|count| *count < histogram::WEIGHT_MAX)
            && self.values.is_consistent()
            && self.details.texts.is_consistent()
            && self.details.vectors.is_consistent()
            && self.values.total() <= self.rows()
    }
}

fn upper_half(hash: u64) -> u32 {
    (hash >> 32) as u32
}

/// A feature under one definition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HealthSeries {
    pub view: String,
    /// The feature's name. An empty name denotes the staleness of the view, in microseconds.
    pub feature: String,
    /// A hash of the definition.
    pub definition: u64,
}

/// What was served in an hour.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HourProfiles(pub BTreeMap<HealthSeries, FeatureProfile>);

impl HourProfiles {
    pub fn merge(&mut self, other: &Self) {
        for (series, profile) in &other.0 {
            self.0.entry(series.clone()).or_default().merge(profile);
        }
    }
}

/// The profiles of a training set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceProfiles {
    pub file: String,
    pub rows: u64,
    pub stored: Timestamp,
    /// The profiles, by view and feature name. A feature is still compared with its profile after its definition
    /// changes, because the model has not changed.
    pub features: BTreeMap<(String, String), (ProfileMeasure, FeatureProfile)>,
}

impl ReferenceProfiles {
    #[must_use]
    pub fn of(&self, series: &HealthSeries, measure: ProfileMeasure) -> Option<&FeatureProfile> {
        let (stored, profile) = self.features.get(&(series.view.clone(), series.feature.clone()))?;
        (*stored == measure).then_some(profile)
    }
}
