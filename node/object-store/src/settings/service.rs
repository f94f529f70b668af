//! The storage services, their URLs, and the advice in error messages that differs between them.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketService {
    /// Amazon S3, or a compatible server.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

/// A bucket, or a container of Azure. Displayed as its URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketName {
    pub service: BucketService,
    pub name: String,
}

impl BucketName {
    /// Splits a URL into its bucket and the key in it. Returns `None` for another scheme, or for a path.
    #[must_use]
    pub fn split_url(url: &str) -> Option<(Self, &str)> {
        let (scheme, rest) = url.split_once("://")?;
        let service = match scheme {
            // Hadoop and Spark use `s3a`.
            "s3" | "s3a" => BucketService::S3,
            "gs" => BucketService::Google,
            "az" => BucketService::Azure,
            _ => return None,
        };
        let (name, key) = rest.split_once('/').unwrap_or((rest, ""));
        Some((Self { service, name: name.to_owned() }, key))
    }

    /// Returns the service's rule for names if this name breaks it.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let (length_max, punctuation, rule) = match self.service {
            BucketService::S3 => (63, ".-", "a bucket name must have 3 to 63 characters from a-z, 0-9, `.` and `-`"),
            BucketService::Google => {
                (222, ".-_", "a bucket name must have 3 to 222 characters from a-z, 0-9, `.`, `-` and `_`")
            }
            BucketService::Azure => (
                63,
                "-",
                "a container name must have 3 to 63 characters from a-z, 0-9 and `-`, and the account belongs in \
                 AZURE_STORAGE_ACCOUNT_NAME",
            ),
        };
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || punctuation.contains(c);
        let is_valid = (3..=length_max).contains(&self.name.len()) && self.name.chars().all(is_allowed);
        if is_valid { Ok(()) } else { Err(rule) }
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.service.scheme(), self.name)
    }
}

impl BucketService {
    pub const ALL: [Self; 3] = [Self::S3, Self::Google, Self::Azure];

    #[must_use]
    pub fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }

    pub(crate) fn provider(self) -> &'static str {
        match self {
            Self::S3 => "AWS",
            Self::Google => "Google Cloud",
            Self::Azure => "Azure",
        }
    }

    /// The setting or variable that names another server than the provider's.
    #[must_use]
    pub fn endpoint_setting(self) -> &'static str {
        match self {
            Self::S3 => "store.endpoint",
            Self::Google => "STORAGE_EMULATOR_HOST",
            Self::Azure => "AZURE_STORAGE_ENDPOINT",
        }
    }

    pub(crate) fn authority_variable(self) -> &'static str {
        match self {
            Self::S3 => "AWS_CA_BUNDLE",
            Self::Google | Self::Azure => "SSL_CERT_FILE",
        }
    }

    pub(crate) fn credentials_advice(self) -> &'static str {
        match self {
            Self::S3 => {
                "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile (AWS_PROFILE), or a role for the pod or machine"
            }
            Self::Google => {
                "use a workload identity, set GOOGLE_APPLICATION_CREDENTIALS to the key file of a service account, or \
                 run `gcloud auth application-default login`"
            }
            Self::Azure => {
                "use a workload identity or a managed identity, or set AZURE_STORAGE_ACCOUNT_KEY, or \
                 AZURE_USE_AZURE_CLI=true after `az login`"
            }
        }
    }

    /// What the object store of a cluster needs.
    pub(crate) fn store_rights_advice(self) -> &'static str {
        match self {
            Self::S3 => {
                "allow s3:ListBucket on the bucket, and s3:GetObject, s3:PutObject, s3:DeleteObject and \
                 s3:AbortMultipartUpload below the prefix, and the use of its KMS key if it has one"
            }
            Self::Google => "grant the role roles/storage.objectUser on the bucket",
            Self::Azure => {
                "grant the role Storage Blob Data Contributor on the container, and check the account's key and firewall"
            }
        }
    }

    pub(crate) fn rights_to_read(self) -> &'static str {
        match self {
            Self::S3 => "the permissions s3:ListBucket and s3:GetObject",
            Self::Google => "the role roles/storage.objectViewer",
            Self::Azure => "the role Storage Blob Data Reader",
        }
    }

    pub(crate) fn rights_to_write(self) -> &'static str {
        match self {
            Self::S3 => "the permission s3:PutObject",
            Self::Google => "the role roles/storage.objectUser",
            Self::Azure => "the role Storage Blob Data Contributor",
        }
    }

    pub(crate) fn rights_to_delete(self) -> &'static str {
        match self {
            Self::S3 => "the permission s3:DeleteObject",
            Self::Google | Self::Azure => self.rights_to_write(),
        }
    }
}
