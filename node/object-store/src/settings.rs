//! Object store settings: location, S3 options and price list.

use std::path::{Path, PathBuf};

use thiserror::Error;

use super::prices::PriceList;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreLocation {
    /// A folder of this machine.
    Folder(PathBuf),
    /// Below a prefix of a bucket; the prefix is empty or ends with a slash.
    Bucket { bucket: String, prefix: String },
}

/// An invalid store URL.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{text}` is not an object store: {why}; write s3://BUCKET/PREFIX or file:///FOLDER")]
pub struct StoreLocationError {
    text: String,
    why: &'static str,
}

impl StoreLocation {
    /// Parses `s3://BUCKET/PREFIX` or `file:///FOLDER`.
    pub fn parse(text: &str) -> Result<Self, StoreLocationError> {
        let refused = |why| Err(StoreLocationError { text: text.to_owned(), why });
        if let Some(path) = text.strip_prefix("file://") {
            if !path.starts_with('/') {
                return refused("the path of the folder must be absolute");
            }
            return Ok(Self::Folder(PathBuf::from(path)));
        }

        let Some(rest) = strip_s3_scheme(text) else { return refused("it does not begin with s3:// or file://") };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_bucket_char = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '-');
        if !(3..=63).contains(&bucket.len()) || !bucket.chars().all(is_bucket_char) {
            return refused("a bucket's name has 3 to 63 of the characters a-z, 0-9, `.` and `-`");
        }

        // Some servers, proxies or tools would encode other characters differently.
        let is_prefix_char = |c: char| {
            c.is_ascii_alphanumeric() || matches!(c, '/' | '!' | '-' | '_' | '.' | '*' | '\'' | '(' | ')' | '=')
        };
        let prefix = prefix.trim_matches('/');
        let has_bad_segment = !prefix.is_empty() && prefix.split('/').any(|part| matches!(part, "" | "." | ".."));
        if !prefix.chars().all(is_prefix_char) || has_bad_segment {
            return refused("its prefix has a character or a path segment that not all servers support");
        }

        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self::Bucket { bucket: bucket.to_owned(), prefix })
    }

    /// Whether one of the two is the other, or lies inside it.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Folder(path), Self::Folder(other_path)) => {
                let path = resolved(path);
                let other_path = resolved(other_path);
                path.starts_with(&other_path) || other_path.starts_with(&path)
            }
            (Self::Bucket { bucket, prefix }, Self::Bucket { bucket: other_bucket, prefix: other_prefix }) => {
                bucket == other_bucket && (prefix.starts_with(other_prefix) || other_prefix.starts_with(prefix))
            }
            _ => false,
        }
    }

    /// A separate store nested in this one.
    #[must_use]
    pub fn below(&self, name: &str) -> Self {
        match self {
            Self::Folder(path) => Self::Folder(path.join(name)),
            Self::Bucket { bucket, prefix } => {
                Self::Bucket { bucket: bucket.clone(), prefix: format!("{prefix}{name}/") }
            }
        }
    }
}

/// Returns the `BUCKET/KEY` part of an S3 URL. Also accepts `s3a://`, which Hadoop and Spark use.
#[must_use]
pub fn strip_s3_scheme(url: &str) -> Option<&str> {
    url.strip_prefix("s3://").or(url.strip_prefix("s3a://"))
}

/// Resolves symbolic links in the longest prefix of `path` that exists.
fn resolved(path: &Path) -> PathBuf {
    for ancestor in path.ancestors() {
        if let Ok(canonical) = ancestor.canonicalize()
            && let Ok(rest) = path.strip_prefix(ancestor)
        {
            return canonical.join(rest);
        }
    }
    path.to_owned()
}

impl std::fmt::Display for StoreLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Folder(path) => write!(f, "file://{}", path.display()),
            Self::Bucket { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Self::Bucket { bucket, prefix } => write!(f, "s3://{bucket}/{}", prefix.trim_end_matches('/')),
        }
    }
}

/// How a bucket encrypts what is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum S3Encryption {
    /// The bucket's default.
    #[default]
    Bucket,
    /// S3-managed keys.
    Aes256,
    /// A KMS key; the account's default key for S3 if none is given.
    Kms(Option<String>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Options {
    /// The URL of an S3-compatible server other than AWS.
    pub endpoint: Option<String>,
    /// Defaults to the region from the environment.
    pub region: Option<String>,
    /// Whether to use path-style addressing. Defaults to `true` exactly if there is an endpoint.
    pub path_style: Option<bool>,
    pub encryption: S3Encryption,
}

/// A store and how to reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    pub location: StoreLocation,
    pub s3: S3Options,
    /// The price list for cost estimates of a bucket.
    pub prices: Option<PriceList>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_round_trip() {
        for text in ["s3://grid", "s3://grid/a/b=c", "file:///var/lib/x"] {
            assert_eq!(StoreLocation::parse(text).unwrap().to_string(), text);
        }
        let StoreLocation::Bucket { bucket, prefix } = StoreLocation::parse("s3://grid/a/b/").unwrap() else {
            panic!("a bucket")
        };
        assert_eq!((bucket.as_str(), prefix.as_str()), ("grid", "a/b/"));
        assert_eq!(StoreLocation::parse("s3://grid"), StoreLocation::parse("s3://grid/"));
    }

    #[test]
    fn invalid_locations_are_rejected() {
        for text in [
            "grid",
            "s3://",
            "s3://ab",
            "s3://Upper/x",
            "s3://grid/a//b",
            "s3://grid/../x",
            "s3://grid/a b",
            "file://x",
            "gs://grid",
        ] {
            assert!(StoreLocation::parse(text).unwrap_err().to_string().contains("write s3://BUCKET/PREFIX"), "{text}");
        }
    }
}
