//! Reads through the Rust client library, which decodes packed replies, and prints the first entity.

use std::time::Duration;

use featuregrid_base::say;
use featuregrid_protocol::client::{Client, ClientTimeouts};
use featuregrid_protocol::wire::v1::{FeatureColumn, GetFeaturesRequest};
use serde_json::json;

/// Prints one JSON object for each feature, in the order of the reply.
pub(super) async fn print_read(
    address: &str,
    request: GetFeaturesRequest,
    deadline: Option<Duration>,
) -> anyhow::Result<()> {
    let timeouts = ClientTimeouts { deadline: deadline.unwrap_or(Duration::from_secs(5)), ..ClientTimeouts::default() };
    let matrix = Client::connect(&[address.to_owned()], timeouts)?.read(request).await?;
    for (feature, name) in matrix.names().enumerate() {
        let flags: Vec<_> = FeatureColumn::flag_names(matrix.flags(feature, 0)).collect();
        // The value is JSON within a text, so that no number loses digits.
        let value = matrix.value(feature, 0).to_string();
        say!(
            "{}",
            json!({"name": name, "value": value, "status": matrix.status(feature, 0).as_str_name(), "flags": flags})
        );
    }
    Ok(())
}
