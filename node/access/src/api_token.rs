//! API tokens: `fg1_`, a name and 32 random bytes. The access file has only their SHA-256; random bytes need no slow
//! hash.

use featuregrid_base::entropy;
use ring::digest::{SHA256, digest};

pub(crate) const PREFIX: &str = "fg1_";

pub(crate) type Sha256Digest = [u8; 32];

/// A new token, and its hash in hex digits.
///
/// # Errors
/// The access file would refuse the name.
pub fn generate(name: &str) -> anyhow::Result<(String, String)> {
    check_name(name).map_err(anyhow::Error::msg)?;
    let token = format!("{PREFIX}{name}_{}", hex::encode([entropy::bytes(), entropy::bytes()].concat()));
    let hash = hex::encode(sha256(token.as_bytes()));
    Ok((token, hash))
}

/// Validates the name of a token or of an issuer.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    if name.starts_with(PREFIX) {
        return Err("this is a token, not a name; remove it and create a new one".to_owned());
    }
    if !(1..=64).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(format!(
            "`{name}` is not a valid name; use 1 to 64 characters from a-z, A-Z, 0-9, `_`, `-` and `.`"
        ));
    }
    Ok(())
}

pub(crate) fn sha256(bytes: &[u8]) -> Sha256Digest {
    let mut hash = Sha256Digest::default();
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}
