//! The result of a demo or a self-test.

use serde_json::Value;

#[derive(Debug)]
pub struct CheckOutcome {
    /// The report, as a JSON object with stable keys.
    pub report: Value,
    pub has_passed: bool,
}
