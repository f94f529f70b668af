//! A bearer token and its expiry.

use std::fmt;
use std::path::Path;

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use featuregrid_base::clock;
use featuregrid_protocol::time::{Span, Timestamp};

/// The lifetime of a token that states no expiry.
const ASSUMED_LIFETIME: Span = Span::seconds(300);

#[derive(PartialEq, Eq)]
pub(crate) struct BearerToken {
    pub(crate) value: String,
    pub(crate) expires: Timestamp,
}

impl BearerToken {
    /// Validates a token, which expires at `expires` or at the `exp` claim of a JWT, whichever is earlier.
    pub(super) fn new(value: String, expires: Option<Timestamp>) -> anyhow::Result<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
        ensure!(!value.is_empty() && value.bytes().all(is_allowed), "this is not a bearer token");

        let now = clock::wall();
        let expires = match (expires, claimed_expiry(&value)) {
            (Some(stated), Some(claimed)) => stated.min(claimed),
            (Some(expiry), None) | (None, Some(expiry)) => expiry,
            (None, None) => now + ASSUMED_LIFETIME,
        };
        ensure!(expires > now, "the token expired at {expires}");
        Ok(Self { value, expires })
    }
}

impl fmt::Debug for BearerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BearerToken").field("expires", &self.expires).finish_non_exhaustive()
    }
}

/// The `exp` claim of a JWT. The signature is not verified, because the broker does that.
fn claimed_expiry(jwt: &str) -> Option<Timestamp> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?;
    let seconds = serde_json::from_slice::<serde_json::Value>(&claims).ok()?["exp"].as_f64()?;
    Some(Timestamp((seconds * 1e6) as i64))
}

pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    Ok(std::fs::read_to_string(path).with_context(|| path.display().to_string())?.trim().to_owned())
}
