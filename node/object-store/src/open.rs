//! Opens the configured object store and reports configuration errors before anything depends on it.

use std::sync::Arc;

use thiserror::Error;

use super::bucket;
use super::local::LocalStore;
use super::meter::{MeteredStore, StoreMeter};
use super::object::ObjectStore;
use super::settings::{BucketService, StoreLocation, StoreProxy, StoreSettings};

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
    /// A variable of the environment is missing or wrong. `why` includes what to do.
    #[error("{place}: {why}")]
    Invalid { place: String, why: String },
    #[error("{place}: no {} credentials found ({why}); {}", .service.provider(), .service.credentials_advice())]
    NoCredentials { place: String, service: BucketService, why: String },
    /// The credentials are unknown to the server or have expired.
    #[error(
        "{place}: {server} rejects these credentials ({why}); renew or correct them, and check the clock of this machine"
    )]
    BadCredentials { place: String, server: String, why: String },
    /// The credentials are valid but lack permissions.
    #[error("{place}: access denied by {server} ({why}); {}", .service.store_rights_advice())]
    Denied { place: String, service: BucketService, server: String, why: String },
    #[error("{place}: the bucket does not exist at {server}; create it, or correct the URL")]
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
        "{place}: the certificate of {server} is not accepted ({why}); check its name and dates, and set {} to a PEM \
         file with its certificate authority",
        .service.authority_variable()
    )]
    Untrusted { place: String, service: BucketService, server: String, why: String },
    #[error(
        "{place}: {server} does not answer ({why}); check its address ({}), {} and the server, then try again",
        .service.endpoint_setting(),
        .proxy.network_advice()
    )]
    Unreachable { place: String, service: BucketService, proxy: StoreProxy, server: String, why: String },
}

/// Opens and probes the configured store, and meters its requests.
pub async fn open(settings: &StoreSettings) -> Result<Arc<dyn ObjectStore>, OpenStoreError> {
    // The price lists are those of S3.
    let prices = match &settings.location {
        StoreLocation::Bucket { bucket, .. } if bucket.service == BucketService::S3 => settings.prices,
        _ => None,
    };
    let meter = Arc::new(StoreMeter::new(prices));
    let store: Arc<dyn ObjectStore> = match &settings.location {
        StoreLocation::Folder(path) => {
            let opened = LocalStore::open(path);
            Arc::new(opened.map_err(|error| OpenStoreError::Disk { place: settings.location.to_string(), error })?)
        }
        StoreLocation::Bucket { bucket: name, prefix } => {
            Arc::new(bucket::connect(name, prefix, &settings.options, Arc::clone(&meter)).await?)
        }
    };
    Ok(Arc::new(MeteredStore::new(store, meter)))
}
