//! The warnings in replies, as the Rust client and the commands word them.

use super::v1::GetFeaturesResponse;

impl GetFeaturesResponse {
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let missing = self.missing_request_values.iter().map(|name| {
            format!("the request value `{name}` is null, because it was not sent, and no key or field with that name has a value of the right type")
        });
        self.deprecations.iter().cloned().chain(missing)
    }
}
