//! Opens the configured object store and reports configuration errors before anything depends on it.

use std::sync::Arc;

use thiserror::Error;

use super::local::LocalStore;
use super::meter::{MeteredStore, StoreMeter};
use super::object::ObjectStore;
use super::s3;
use super::settings::{StoreLocation, StoreSettings};

/// Why a store cannot be used. Nothing in it was changed. In all variants, `place` is the URL of the store.
#[derive(Debug, Error)]
pub enum OpenStoreError {
    #[error("{place}: {error}; choose a folder with write permission")]
    Disk { place: String, error: std::io::Error },
    /// No region is configured.
    #[error("{place}: the region is missing; set store.region (--store-region), or AWS_REGION")]
    Region { place: String },
    #[error(
        "{place}: the bucket is in another region ({why}); set store.region (--store-region) to the region of the bucket"
    )]
    OtherRegion { place: String, why: String },
    #[error(
        "{place}: no AWS credentials found ({why}); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile (AWS_PROFILE), or a role for the pod or machine"
    )]
    NoCredentials { place: String, why: String },
    /// The credentials are unknown to the server or have expired.
    #[error(
        "{place}: {server} rejects these credentials ({why}); renew or correct them, and check the clock of this machine"
    )]
    BadCredentials { place: String, server: String, why: String },
    /// The credentials are valid but lack permissions.
    #[error(
        "{place}: access denied by {server} ({why}); allow s3:ListBucket on the bucket, and s3:GetObject, s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload below the prefix, and the use of its KMS key if it has one"
    )]
    Denied { place: String, server: String, why: String },
    #[error("{place}: the bucket does not exist at {server}; create it, or correct store.url (--store)")]
    NoBucket { place: String, server: String },
    /// The server reports that it does not support conditional writes.
    #[error(
        "{place}: the server does not support conditional writes ({why}), which are required; use one that supports If-None-Match and If-Match"
    )]
    NoConditions { place: String, why: String },
    /// Any other permanent error.
    #[error("{place}: {server} refuses the request ({why}); correct the settings of the store or the server")]
    Refused { place: String, server: String, why: String },
    #[error(
        "{place}: {server} does not answer ({why}); check its address (store.endpoint), the network and the server, then try again"
    )]
    Unreachable { place: String, server: String, why: String },
}

/// Opens and probes the configured store, and meters its requests.
pub async fn open(settings: &StoreSettings) -> Result<Arc<dyn ObjectStore>, OpenStoreError> {
    let prices = match settings.location {
        StoreLocation::Bucket { .. } => settings.prices,
        StoreLocation::Folder(_) => None,
    };
    let meter = Arc::new(StoreMeter::new(prices));
    let store: Arc<dyn ObjectStore> = match &settings.location {
        StoreLocation::Folder(path) => {
            let opened = LocalStore::open(path);
            Arc::new(opened.map_err(|error| OpenStoreError::Disk { place: settings.location.to_string(), error })?)
        }
        StoreLocation::Bucket { bucket, prefix } => {
            Arc::new(s3::connect(bucket, prefix, &settings.s3, Arc::clone(&meter)).await?)
        }
    };
    Ok(Arc::new(MeteredStore::new(store, meter)))
}
