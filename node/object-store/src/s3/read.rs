//! S3 reads and single deletes.

use std::ops::Range;
use std::time::Duration;

use aws_sdk_s3::operation::get_object::GetObjectOutput;
use featuregrid_actors::ports::{DeleteOutcome, GetOutcome, ObjectEtag, ObjectKey, StoredObject};
use featuregrid_protocol::limits::{OBJECT_BYTES_MAX, PART_BYTES_MAX};
use tokio::time::Instant;

use super::interceptors::ServerTime;
use super::{S3Failure, S3Store, retry};

/// Keys per page: the S3 maximum.
pub(super) const PAGE: i32 = 1000;

/// An etag without the quotes that only some servers write.
pub(super) fn etag(text: Option<&str>) -> Result<ObjectEtag, S3Failure> {
    match text {
        Some(text) if !text.is_empty() => Ok(ObjectEtag(text.trim_matches('"').to_owned())),
        _ => Err(S3Failure::transient("the server named no etag")),
    }
}

impl S3Store {
    /// Reads an object or some of its bytes, with retries.
    pub(super) async fn get(
        &self,
        key: &ObjectKey,
        bytes: Option<&Range<u64>>,
        until: Instant,
    ) -> Result<GetOutcome, S3Failure> {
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
    ) -> Result<GetOutcome, S3Failure> {
        // HTTP cannot express an empty range. Such a read, like one beyond the end, returns only the etag.
        if bytes.is_some_and(Range::is_empty) {
            return tokio::time::timeout(idle_timeout, self.head(key)).await?;
        }

        let range = bytes.map(|bytes| format!("bytes={}-{}", bytes.start, bytes.end - 1));
        let request = self.client.get_object().bucket(&self.bucket).key(self.name(key)).set_range(range);
        let response = request.customize().interceptor(ServerTime::new(&self.meter)).send();
        match tokio::time::timeout(idle_timeout, response).await?.map_err(S3Failure::from) {
            Ok(output) => Ok(GetOutcome::Found(collected(key, bytes, output, idle_timeout).await?)),
            Err(failure) if failure.is_beyond_the_end() => tokio::time::timeout(idle_timeout, self.head(key)).await?,
            Err(failure) if failure.is_absent() => Ok(GetOutcome::Absent),
            Err(failure) => Err(failure),
        }
    }

    /// Fetches only the etag of an object, with an empty body.
    pub(super) async fn head(&self, key: &ObjectKey) -> Result<GetOutcome, S3Failure> {
        let request = self.client.head_object().bucket(&self.bucket).key(self.name(key));
        match request.send().await.map_err(S3Failure::from) {
            Ok(output) => {
                let etag = etag(output.e_tag())?;
                Ok(GetOutcome::Found(StoredObject { bytes: [].into(), etag }))
            }
            Err(failure) if failure.is_absent() => Ok(GetOutcome::Absent),
            Err(failure) => Err(failure),
        }
    }

    pub(super) async fn delete(&self, key: &ObjectKey) -> Result<DeleteOutcome, S3Failure> {
        let request = self.client.delete_object().bucket(&self.bucket).key(self.name(key));
        match request.send().await.map_err(S3Failure::from) {
            Ok(_) => Ok(DeleteOutcome::Done),
            Err(failure) if failure.is_absent() => Ok(DeleteOutcome::Done),
            Err(failure) => Err(failure),
        }
    }
}

/// Receives a body of any size. Fails if nothing arrives for `idle_timeout`.
pub(super) async fn receive(mut output: GetObjectOutput, idle_timeout: Duration) -> Result<Vec<u8>, S3Failure> {
    let mut chunks = Vec::new();
    while let Some(chunk) = tokio::time::timeout(idle_timeout, output.body.next()).await? {
        chunks.push(chunk.map_err(|error| S3Failure::transient(error.to_string()))?);
    }
    Ok(chunks.concat())
}

/// Collects the body, checking that it is complete and within the size limit.
async fn collected(
    key: &ObjectKey,
    bytes: Option<&Range<u64>>,
    output: GetObjectOutput,
    idle_timeout: Duration,
) -> Result<StoredObject, S3Failure> {
    let bytes_max = if key.is_data() { PART_BYTES_MAX } else { OBJECT_BYTES_MAX };
    let etag = etag(output.e_tag())?;
    let announced = output.content_length().and_then(|length| usize::try_from(length).ok());
    if announced.is_none_or(|length| length > bytes_max) {
        return Err(S3Failure::permanent(format!(
            "{key}: the size is unknown or larger than {bytes_max} bytes ({announced:?})"
        )));
    }

    // A server may ignore the range and return the whole object.
    let is_whole = output.content_range().is_none();
    let body = receive(output, idle_timeout).await?;
    if announced != Some(body.len()) {
        return Err(S3Failure::transient(format!("received {} of {announced:?} bytes", body.len())));
    }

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
