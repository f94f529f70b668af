//! The cluster's encryption keys. The first key encrypts and any key decrypts, so keys can be rotated node by node.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use featuregrid_base::entropy;
use featuregrid_base::reload::ReloadedValue;
use featuregrid_protocol::ids::Nonce;
use featuregrid_protocol::store_copy::StoreUse;
use thiserror::Error;

/// The size of the encryption nonce. Nonces are random, so that no two messages share one even after a restart.
const NONCE_BYTES: usize = 24;
/// Encryption overhead per message: nonce and tag.
pub(super) const SEAL_BYTES: usize = NONCE_BYTES + 16;

/// An invalid key; holds its position, starting at 1.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("key {0} is not 32 bytes in base64; make one with: head -c 32 /dev/urandom | base64")]
struct ClusterKeyError(usize);

#[derive(Clone)]
pub struct ClusterKeyring {
    keys: ReloadedValue<Vec<XChaCha20Poly1305>>,
    loss: Option<Arc<dyn MessageLoss>>,
    store_use: StoreUse,
}

/// Decides which messages between nodes are lost in a chaos run. All of them pass through the keyring.
pub trait MessageLoss: Send + Sync {
    fn loses_outgoing(&self) -> bool;
    fn loses_incoming(&self) -> bool;
}

impl ClusterKeyring {
    /// Parses base64 keys, separated by commas or line breaks. With `file:PATH`, reads them from that file and reloads
    /// them when it changes.
    pub fn load(setting: &str) -> anyhow::Result<Self> {
        Ok(Self {
            keys: ReloadedValue::secret(setting, Self::parse_keys)?,
            loss: None,
            store_use: StoreUse::Production,
        })
    }

    fn parse_keys(text: &str) -> anyhow::Result<Vec<XChaCha20Poly1305>> {
        let mut keys = Vec::new();
        for (index, encoded) in text.trim().split([',', '\n']).enumerate() {
            let bytes = BASE64_STANDARD.decode(encoded.trim()).map_err(|_| ClusterKeyError(index + 1))?;
            keys.push(XChaCha20Poly1305::new_from_slice(&bytes).map_err(|_| ClusterKeyError(index + 1))?);
        }
        Ok(keys)
    }

    /// Generates a key in the format of [`Self::load`].
    #[must_use]
    pub fn new_key() -> String {
        BASE64_STANDARD.encode([entropy::bytes(), entropy::bytes()].concat())
    }

    /// No encryption or authentication: any sender that reaches the port is trusted.
    #[must_use]
    pub fn insecure() -> Self {
        Self { keys: ReloadedValue::fixed(Vec::new()), loss: None, store_use: StoreUse::Production }
    }

    #[must_use]
    pub fn with_loss(self, loss: Arc<dyn MessageLoss>) -> Self {
        Self { loss: Some(loss), ..self }
    }

    #[must_use]
    pub fn for_use(self, store_use: StoreUse) -> Self {
        Self { store_use, ..self }
    }

    /// A drill has the id of its production cluster, and may have its keys and seeds too. It must not join that.
    fn associated_data(&self, cluster: Nonce) -> [u8; 8] {
        match self.store_use {
            StoreUse::Production => cluster.0.to_le_bytes(),
            StoreUse::Drill => (!cluster.0).to_le_bytes(),
        }
    }

    /// Encrypts a message and binds it to `cluster`, the cluster's random id, which is unrelated to the encryption
    /// nonce.
    #[must_use]
    pub fn seal(&self, cluster: Nonce, message: &[u8]) -> Vec<u8> {
        if self.loss.as_ref().is_some_and(|loss| loss.loses_outgoing()) {
            // The recipient cannot open an empty message, so the message is lost.
            return Vec::new();
        }

        let associated_data = self.associated_data(cluster);
        let keys = self.keys.get();
        // Without keys, the message is sent in clear text after the cluster's id.
        let Some(key) = keys.first() else { return [&associated_data, message].concat() };

        let mut nonce = [0; NONCE_BYTES];
        let random = [entropy::bytes(), entropy::bytes()].concat();
        nonce.copy_from_slice(&random[..NONCE_BYTES]);
        // Encryption fails only for messages of more than 256 GB.
        let sealed =
            key.encrypt(&XNonce::from(nonce), Payload { msg: message, aad: &associated_data }).unwrap_or_default();
        [&nonce[..], &sealed].concat()
    }

    /// Decrypts a message; `None` unless it was sealed for this cluster with one of the keys.
    #[must_use]
    pub fn open(&self, cluster: Nonce, sealed: &[u8]) -> Option<Vec<u8>> {
        if self.loss.as_ref().is_some_and(|loss| loss.loses_incoming()) {
            return None;
        }

        let associated_data = self.associated_data(cluster);
        let keys = self.keys.get();
        if keys.is_empty() {
            return sealed.strip_prefix(&associated_data).map(<[u8]>::to_vec);
        }

        let (nonce, message) = sealed.split_first_chunk::<NONCE_BYTES>()?;
        keys.iter()
            .find_map(|key| key.decrypt(&XNonce::from(*nonce), Payload { msg: message, aad: &associated_data }).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_can_be_rotated_node_by_node() {
        let [old, new] = [[1; 32], [2; 32]].map(|key| BASE64_STANDARD.encode(key));
        let keyring = |text: &str| ClusterKeyring::load(text).unwrap();
        let before = keyring(&old);
        let both = keyring(&format!("{new}, {old}"));
        let after = keyring(&new);
        let cluster = Nonce(7);
        let message = b"hello".as_slice();
        let sealed = before.seal(cluster, message);
        assert_eq!(sealed.len(), message.len() + SEAL_BYTES);
        assert_eq!(both.open(cluster, &sealed).as_deref(), Some(message));
        assert_eq!(after.open(cluster, &sealed), None);
        assert_eq!(before.open(cluster, &both.seal(cluster, message)), None, "the first seals");
        assert_eq!(before.open(Nonce(8), &sealed), None, "another grid with the same key");
        let damaged = sealed.iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == 30)).collect::<Vec<_>>();
        assert!([&damaged[..], &sealed[..20], &[]].iter().all(|bytes| before.open(cluster, bytes).is_none()));
        let insecure = ClusterKeyring::insecure();
        assert_eq!(insecure.open(cluster, &insecure.seal(cluster, message)).as_deref(), Some(message));
        assert_eq!(insecure.open(Nonce(8), &insecure.seal(cluster, message)), None);
    }

    #[test]
    fn invalid_key_is_reported() {
        let good = BASE64_STANDARD.encode([1; 32]);
        assert_eq!(
            ClusterKeyring::load(&format!("{good},short")).err().unwrap().downcast_ref(),
            Some(&ClusterKeyError(2))
        );
        assert!(ClusterKeyring::load("").err().unwrap().to_string().contains("/dev/urandom"));
    }
}
