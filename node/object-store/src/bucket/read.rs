//! Reads and single deletes.

use std::ops::Range;
use std::time::Duration;

use featuregrid_actors::ports::{DeleteOutcome, GetOutcome, ObjectEtag, ObjectKey, StoredObject};
use featuregrid_protocol::limits::{OBJECT_BYTES_MAX, PART_BYTES_MAX};
use futures_util::StreamExt as _;
use tokio::time::Instant;

use super::api::ObjectDownload;
use super::{BucketStore, RequestFailure, retry};

/// An etag without the quotes that only some servers write.
pub(super) fn etag(text: Option<&str>) -> Result<ObjectEtag, RequestFailure> {
    match text {
        Some(text) if !text.is_empty() => Ok(ObjectEtag(text.trim_matches('"').to_owned())),
        _ => Err(RequestFailure::transient("the server returned no ETag")),
    }
}

impl BucketStore {
    /// Reads an object or some of its bytes, with retries.
    pub(super) async fn get(
        &self,
        key: &ObjectKey,
        bytes: Option<&Range<u64>>,
        until: Instant,
    ) -> Result<GetOutcome, RequestFailure> {
        let read = retry::download(until, |idle_timeout| self.get_once(key, bytes, idle_timeout));
        // A data object, such as a snapshot part, can be large, and may overrun the deadline while it is arriving.
        // Other objects, such as leases, coordinate the cluster, which relies on the deadline.
        if key.is_data() { read.await } else { tokio::time::timeout_at(until, read).await? }
    }

    /// Makes one read attempt, which fails if nothing arrives for `idle_timeout`.
    async fn get_once(
        &self,
        key: &ObjectKey,
        bytes: Option<&Range<u64>>,
        idle_timeout: Duration,
    ) -> Result<GetOutcome, RequestFailure> {
        // HTTP cannot express an empty range. Such a read, like one beyond the end, returns only the etag.
        if bytes.is_some_and(Range::is_empty) {
            return tokio::time::timeout(idle_timeout, self.head(key)).await?;
        }

        match tokio::time::timeout(idle_timeout, self.api.get(&self.name(key), bytes.cloned(), None)).await? {
            Ok(download) => Ok(GetOutcome::Found(collected(key, bytes, download, idle_timeout).await?)),
            Err(failure) if failure.is_beyond_the_end() => tokio::time::timeout(idle_timeout, self.head(key)).await?,
            Err(failure) if failure.is_absent() => Ok(GetOutcome::Absent),
            Err(failure) => Err(failure),
        }
    }

    /// Fetches only the etag of an object, with an empty body.
    async fn head(&self, key: &ObjectKey) -> Result<GetOutcome, RequestFailure> {
        match self.api.head(&self.name(key)).await {
            Ok(file) => Ok(GetOutcome::Found(StoredObject { bytes: [].into(), etag: etag(file.etag.as_deref())? })),
            Err(failure) if failure.is_absent() => Ok(GetOutcome::Absent),
            Err(failure) => Err(failure),
        }
    }

    pub(super) async fn delete(&self, key: &ObjectKey) -> Result<DeleteOutcome, RequestFailure> {
        match self.api.delete(&self.name(key)).await {
            Err(failure) if !failure.is_absent() => Err(failure),
            _ => Ok(DeleteOutcome::Done),
        }
    }
}

/// Receives a body of at most `bytes_max`, and checks that it is complete. Fails if nothing arrives for `idle_timeout`.
pub(super) async fn receive(
    mut download: ObjectDownload,
    bytes_max: u64,
    idle_timeout: Duration,
) -> Result<Vec<u8>, RequestFailure> {
    let Some(announced) = download.length.filter(|length| *length <= bytes_max) else {
        let message = format!("the size is unknown or larger than {bytes_max} bytes ({:?})", download.length);
        return Err(RequestFailure::permanent(message));
    };

    let mut chunks = Vec::new();
    while let Some(chunk) = tokio::time::timeout(idle_timeout, download.body.next()).await? {
        chunks.push(chunk?);
    }
    let body = chunks.concat();
    if body.len() as u64 != announced {
        return Err(RequestFailure::transient(format!("received {} of {announced} bytes", body.len())));
    }
    Ok(body)
}

/// Collects the requested bytes of an object.
async fn collected(
    key: &ObjectKey,
    bytes: Option<&Range<u64>>,
    download: ObjectDownload,
    idle_timeout: Duration,
) -> Result<StoredObject, RequestFailure> {
    let bytes_max = if key.is_data() { PART_BYTES_MAX } else { OBJECT_BYTES_MAX };
    let etag = etag(download.etag.as_deref())?;
    let is_whole = download.is_whole;
    let body = receive(download, bytes_max as u64, idle_timeout).await;
    let body = body.map_err(|failure| RequestFailure { message: format!("{key}: {}", failure.message), ..failure })?;

    let body = match bytes {
        Some(range) if is_whole => {
            let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(body.len());
            body.get(within(range.start)..within(range.end)).unwrap_or_default()
        }
        _ => &body[..],
    };
    Ok(StoredObject { bytes: body.into(), etag })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etag_is_required_and_loses_its_quotes() {
        assert_eq!(etag(Some("\"abc-2\"")), Ok(ObjectEtag("abc-2".to_owned())));
        assert!(etag(None).is_err());
    }
}
