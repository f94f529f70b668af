//! The one place where settings become an object store. What is wrong with them is said here, before anything depends on
//! the store.

use std::sync::Arc;

use thiserror::Error;

use super::local::LocalStore;
use super::meter::{Meter, Metered};
use super::object::ObjectStore;
use super::s3;
use super::settings::{Place, StoreSettings};

/// Why a store cannot be used. Nothing in it was changed.
#[derive(Debug, Error)]
pub enum OpenStoreError {
    /// The folder.
    #[error("{place}: {error}; choose a folder with write permission")]
    Disk {
        /// The store.
        place: String,
        /// What the system said.
        error: std::io::Error,
    },
    /// Nobody said where the bucket is.
    #[error("{place}: the region is missing; set store.region (--store-region), or AWS_REGION")]
    Region {
        /// The store.
        place: String,
    },
    /// The bucket is elsewhere.
    #[error(
        "{place}: the bucket is in another region ({why}); set store.region (--store-region) to the region of the bucket"
    )]
    OtherRegion {
        /// The store.
        place: String,
        /// What the server said.
        why: String,
    },
    /// Nothing to sign requests with.
    #[error(
        "{place}: no AWS credentials found ({why}); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile (AWS_PROFILE), or a role for the pod or machine"
    )]
    NoCredentials {
        /// The store.
        place: String,
        /// What was tried.
        why: String,
    },
    /// Requests are signed by somebody whom the server does not know, or no longer.
    #[error(
        "{place}: {server} rejects these credentials ({why}); renew or correct them, and check the clock of this machine"
    )]
    BadCredentials {
        /// The store.
        place: String,
        /// Who refused.
        server: String,
        /// What it said.
        why: String,
    },
    /// Known, but not allowed.
    #[error(
        "{place}: access denied by {server} ({why}); allow s3:ListBucket on the bucket, and s3:GetObject, s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload below the prefix, and the use of its KMS key if it has one"
    )]
    Denied {
        /// The store.
        place: String,
        /// Who refused.
        server: String,
        /// What it said.
        why: String,
    },
    /// A name without a bucket.
    #[error("{place}: the bucket does not exist at {server}; create it, or correct store.url (--store)")]
    NoBucket {
        /// The store.
        place: String,
        /// Who was asked.
        server: String,
    },
    /// The server says that it cannot.
    #[error(
        "{place}: the server does not support conditional writes ({why}), which are required; use one that supports If-None-Match and If-Match"
    )]
    NoConditions {
        /// The store.
        place: String,
        /// What it said.
        why: String,
    },
    /// Something else that will not pass by itself.
    #[error("{place}: {server} refuses the request ({why}); correct the settings of the store or the server")]
    Refused {
        /// The store.
        place: String,
        /// Who refused.
        server: String,
        /// What it said.
        why: String,
    },
    /// No answer.
    #[error(
        "{place}: {server} does not answer ({why}); check its address (store.endpoint), the network and the server, then try again"
    )]
    Silent {
        /// The store.
        place: String,
        /// Who was asked.
        server: String,
        /// What happened instead.
        why: String,
    },
}

/// Opens what is configured, and tries it. Its requests are counted from here on.
///
/// # Errors
/// See [`OpenStoreError`].
pub async fn open(settings: &StoreSettings) -> Result<Arc<dyn ObjectStore>, OpenStoreError> {
    let prices = settings.prices.filter(|_| matches!(settings.place, Place::Bucket { .. }));
    let meter = Arc::new(Meter::new(prices));
    let store: Arc<dyn ObjectStore> = match &settings.place {
        Place::Folder(path) => {
            let opened = LocalStore::open(path);
            Arc::new(opened.map_err(|error| OpenStoreError::Disk { place: settings.place.to_string(), error })?)
        }
        Place::Bucket { bucket, prefix } => {
            Arc::new(s3::connect(bucket, prefix, &settings.bucketed, Arc::clone(&meter)).await?)
        }
    };
    Ok(Arc::new(Metered::new(store, meter)))
}
