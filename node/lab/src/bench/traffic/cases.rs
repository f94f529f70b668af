//! The definitions and request shapes of the read benchmarks.

use std::fmt;

use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::workload::w1::DEFINITIONS;

/// Number of users, for both events and reads.
pub(crate) const USERS: u32 = 100_000;

/// A second view with thirty features of non-purchase events, and the feature services of the cases.
const EXTRA_DEFINITIONS: &str = "
  user_other:
    entity: user
    source: transactions
    where: type != \"purchase\"
    features:
      other_events: { count: true, windows: [5m, 1h, 24h] }
      other_sum: { sum: amount, windows: [5m, 1h, 24h] }
      other_mean: { mean: amount, windows: [5m, 1h, 24h] }
      other_min: { min: amount, windows: [5m, 1h, 24h] }
      other_max: { max: amount, windows: [5m, 1h, 24h] }
      large_events: { count: true, where: amount > 100, windows: [5m, 1h, 24h] }
      large_sum: { sum: amount, where: amount > 100, windows: [5m, 1h, 24h] }
      large_mean: { mean: amount, where: amount > 100, windows: [5m, 1h, 24h] }
      large_min: { min: amount, where: amount > 100, windows: [5m, 1h, 24h] }
      large_max: { max: amount, where: amount > 100, windows: [5m, 1h, 24h] }
feature_services:
  thirty: [user_spend]
  sixty: [user_spend, user_other]
  ten: [user_spend:events_5m, user_spend:events_1h, user_spend:events_24h, user_spend:amount_sum_1h,
    user_spend:amount_mean_24h, user_spend:spend_5m, user_spend:spend_1h, user_spend:spend_24h,
    user_spend:spend_min_24h, user_spend:spend_max_24h]
";

#[must_use]
pub(crate) fn definitions() -> String {
    format!("{}\n{}", DEFINITIONS.trim_end(), EXTRA_DEFINITIONS.trim_start_matches('\n'))
}

/// A request shape and its rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadCase {
    pub(crate) entities: usize,
    pub(crate) features: usize,
    /// The feature service with `features` features.
    pub(crate) service: &'static str,
    /// Requests per second; far below the capacity of one core, to avoid measuring queueing.
    pub(crate) rate: f64,
}

pub(crate) const CASES: [ReadCase; 3] = [
    ReadCase { entities: 1, features: 30, service: "thirty", rate: 1000.0 },
    ReadCase { entities: 50, features: 60, service: "sixty", rate: 200.0 },
    ReadCase { entities: 1000, features: 10, service: "ten", rate: 100.0 },
];

impl fmt::Display for ReadCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}x{}", self.entities, self.features)
    }
}

/// Number of distinct requests per case, built before the measurement.
const REQUESTS: usize = 256;

impl ReadCase {
    /// Returns the user keys of each request, drawn uniformly from all users.
    pub(crate) fn users(&self) -> Vec<Vec<String>> {
        let mut random = RandomStream::new(11);
        let mut user = || format!("u{}", random.below(USERS.into()) + 1);
        (0..REQUESTS).map(|_| (0..self.entities).map(|_| user()).collect()).collect()
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    #[test]
    fn feature_counts_of_cases_match_their_services() {
        let plan = compile(&definitions(), "bench", None, ControlIndex(0)).unwrap();
        for case in CASES {
            assert_eq!(plan.service(case.service).unwrap().results.len(), case.features, "{case}");
        }
    }
}
