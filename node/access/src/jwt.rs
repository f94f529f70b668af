//! Checks JWTs. `keys` fetches the keys of issuers, and `signatures` verifies with them.

mod keys;
mod signatures;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use featuregrid_protocol::time::{Span, Timestamp};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, Validation};
use serde_json::Value;

pub(crate) use self::keys::{IssuerKeys, KeySet, KeyStore};
use crate::rules::{TrustedIssuer, has_claim};

const BYTES_MAX: usize = 12 << 10;
/// The tolerated clock skew between the issuer and this node.
const LEEWAY_SECONDS: u64 = 60;

/// A JWT that is not verified yet.
pub(crate) struct PresentedJwt<'t> {
    text: &'t str,
    algorithm: Algorithm,
    key_id: Option<String>,
    issued: Option<Timestamp>,
    pub(crate) issuer: String,
}

pub(crate) struct JwtRejection {
    pub(crate) reason: String,
    /// Whether newer keys of the issuer could accept the JWT.
    pub(crate) blames_keys: bool,
}

impl<'t> PresentedJwt<'t> {
    pub(crate) fn parse(text: &'t str) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("the JWT is larger than {BYTES_MAX} bytes"));
        }

        // A JWT has the form `header.claims.signature`.
        let mut parts = text.split('.');
        let header = parts.next().and_then(decode_object);
        let claims = parts.next().and_then(decode_object);
        let (Some(header), Some(claims)) = (header, claims) else {
            return Err("the credential is not a bearer token of a known kind (an API token or a JWT)".to_owned());
        };

        let name = header["alg"].as_str().unwrap_or("none");
        // HMAC is refused, because a shared secret that verifies a JWT can also sign one.
        let algorithm = name.parse().ok().filter(|algorithm: &Algorithm| algorithm.family() != AlgorithmFamily::Hmac);
        Ok(Self {
            text,
            algorithm: algorithm
                .ok_or_else(|| format!("the JWT has the algorithm {name:.20}, which is never accepted"))?,
            key_id: header["kid"].as_str().map(str::to_owned),
            issued: time_of(&claims["iat"]),
            issuer: claims["iss"].as_str().ok_or("the JWT names no issuer")?.to_owned(),
        })
    }

    /// Whether the JWT's key may have been published after `keys` were fetched.
    pub(crate) fn may_be_newer_than(&self, keys: &KeySet, now: Timestamp) -> bool {
        self.key_id.as_ref().is_some_and(|id| !keys.has(id)) && keys.precedes(self.issued, now)
    }

    /// The checks that the library makes in addition to the signature.
    fn validation(&self, keys: &KeySet, trusted: &TrustedIssuer) -> Validation {
        let TrustedIssuer { audience, audience_claim, .. } = trusted;
        let mut validation = Validation::new(self.algorithm);
        // If another claim stands in for `aud`, `verify` checks that claim instead of the library.
        validation.validate_aud = audience_claim.is_none();
        validation.set_required_spec_claims(if validation.validate_aud {
            &["iss", "aud", "exp"]
        } else {
            &["iss", "exp"]
        });
        validation.set_issuer(&[&keys.issuer]);
        validation.set_audience(&[audience]);
        validation.validate_nbf = true;
        validation.leeway = LEEWAY_SECONDS;
        validation
    }

    /// Returns the claims, and the time from which the JWT is refused.
    pub(crate) fn verify(&self, keys: &KeySet, trusted: &TrustedIssuer) -> Result<(Value, Timestamp), JwtRejection> {
        signatures::install();
        let TrustedIssuer { audience, audience_claim, .. } = trusted;
        let validation = self.validation(keys, trusted);

        let id = self.key_id.as_deref();
        // The reason to report if no key verifies the signature.
        let mut reason =
            format!("the JWT has the unknown key `{:.100}` for {:?}", id.unwrap_or_default(), self.algorithm);
        for key in keys.matching(id, self.algorithm) {
            match jsonwebtoken::decode::<Value>(self.text, key, &validation) {
                Ok(verified) => {
                    if let Some(claim) = audience_claim
                        && !has_claim(&verified.claims, claim, audience)
                    {
                        return Err(JwtRejection {
                            reason: format!("the claim `{claim}` of the JWT is not the audience `{audience}`"),
                            blames_keys: false,
                        });
                    }
                    let end = time_of(&verified.claims["exp"]).unwrap_or(Timestamp(0));
                    return Ok((verified.claims, end + Span::seconds(LEEWAY_SECONDS as i64)));
                }
                // Another matching key may still verify the signature.
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => reason = explain(error.kind(), audience),
                Err(error) => return Err(JwtRejection { reason: explain(error.kind(), audience), blames_keys: false }),
            }
        }
        Err(JwtRejection { reason, blames_keys: true })
    }
}

/// Decodes a part of a JWT, which is a JSON object in Base64.
fn decode_object(part: &str) -> Option<Value> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(part).ok()?;
    serde_json::from_slice::<Value>(&json).ok().filter(Value::is_object)
}

/// Converts a claim in Unix seconds. The clamp prevents an overflow of the microseconds.
fn time_of(seconds: &Value) -> Option<Timestamp> {
    Some(Timestamp(0) + Span::seconds(seconds.as_f64()?.clamp(0.0, 1e12) as i64))
}

/// `CLAIM=VALUE` of the first claim that names the caller. Tokens of machines often have no subject.
pub(crate) fn caller_of(claims: &Value) -> Option<String> {
    ["sub", "client_id", "azp"].into_iter().find_map(|claim| match &claims[claim] {
        Value::String(text) if !text.is_empty() => Some(format!("{claim}={text}")),
        Value::Number(number) => Some(format!("{claim}={number}")),
        _ => None,
    })
}

fn explain(error: &ErrorKind, audience: &str) -> String {
    match error {
        ErrorKind::InvalidSignature => "the JWT has an invalid signature".to_owned(),
        ErrorKind::ExpiredSignature => "the JWT has expired".to_owned(),
        ErrorKind::ImmatureSignature => "the JWT is not valid yet; compare the clocks".to_owned(),
        ErrorKind::InvalidAudience => format!("the JWT is not for the audience `{audience}`"),
        ErrorKind::MissingRequiredClaim(claim) if claim == "aud" => {
            "the JWT names no audience; if another claim contains the audience, set `audience_claim`".to_owned()
        }
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("the JWT has no valid claim `{claim}`")
        }
        _ => "the JWT is malformed".to_owned(),
    }
}
