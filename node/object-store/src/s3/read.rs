//! S3 reads, listings and deletes.

use std::ops::Range;

use aws_sdk_s3::operation::get_object::GetObjectOutput;
use aws_sdk_s3::operation::list_objects_v2::ListObjectsV2Output;
use aws_sdk_s3::primitives::DateTime;
use featuregrid_actors::ports::{
    DeleteOutcome, GetOutcome, ListOutcome, ListedObject, ObjectEtag, ObjectKey, ObjectPrefix, StoredObject,
};
use featuregrid_protocol::limits::{OBJECT_BYTES_MAX, PART_BYTES_MAX};
use featuregrid_protocol::time::Span;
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
    /// An object, or some of its bytes.
    pub(super) async fn get(&self, key: &ObjectKey, bytes: Option<&Range<u64>>) -> Result<GetOutcome, S3Failure> {
        if bytes.is_some_and(Range::is_empty) {
            return self.head(key).await;
        }
        let range = bytes.map(|bytes| format!("bytes={}-{}", bytes.start, bytes.end - 1));
        let request = self.client.get_object().bucket(&self.bucket).key(self.name(key)).set_range(range);
        match request.customize().interceptor(ServerTime::new(&self.meter)).send().await.map_err(S3Failure::from) {
            Ok(output) => Ok(GetOutcome::Found(collected(key, bytes, output).await?)),
            Err(failure) if failure.is_beyond_the_end() => self.head(key).await,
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

    /// Lists the objects below a prefix, skipping names that are not featuregrid keys.
    pub(super) async fn list(&self, prefix: ObjectPrefix, until: Instant) -> Result<ListOutcome, S3Failure> {
        let mut all: Vec<ListedObject> = Vec::new();
        let mut token: Option<String> = None;
        let below = prefix.path();
        loop {
            let (page, now) = retry::until(until, || self.page(&below, token.clone(), PAGE)).await?;
            for object in page.contents() {
                let key = object.key().and_then(|name| name.strip_prefix(&self.prefix)).and_then(ObjectKey::parse);
                let Some(key) = key else { continue };
                let age = age(now, object.last_modified());
                all.push(ListedObject { key, bytes: object.size().unwrap_or_default().unsigned_abs(), age });
            }
            token = page.next_continuation_token().map(str::to_owned);
            if token.is_none() || page.is_truncated() != Some(true) {
                break;
            }
        }
        // Not all servers return keys in byte order.
        all.sort_by_cached_key(|listed| listed.key.path());
        Ok(ListOutcome::Objects(all))
    }

    /// One page of a listing, and the server's time.
    pub(super) async fn page(
        &self,
        below: &str,
        token: Option<String>,
        names: i32,
    ) -> Result<(ListObjectsV2Output, Option<DateTime>), S3Failure> {
        let time = ServerTime::new(&self.meter);
        let request = self.client.list_objects_v2().bucket(&self.bucket).prefix(format!("{}{below}", self.prefix));
        let request = request.max_keys(names).set_continuation_token(token);
        let page = request.customize().interceptor(time.clone()).send().await.map_err(S3Failure::from)?;
        Ok((page, time.taken()))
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

/// The age of an object by the server's clock; zero if the server reports no time.
fn age(now: Option<DateTime>, written: Option<&DateTime>) -> Span {
    let micros = |time: &DateTime| time.as_nanos() / 1000;
    let age = now.as_ref().zip(written).map_or(0, |(now, written)| micros(now) - micros(written));
    Span(age.clamp(0, i128::from(i64::MAX)) as i64)
}

/// Collects the body, checking that it is complete and within the size limit.
async fn collected(
    key: &ObjectKey,
    bytes: Option<&Range<u64>>,
    output: GetObjectOutput,
) -> Result<StoredObject, S3Failure> {
    let most = if key.is_data() { PART_BYTES_MAX } else { OBJECT_BYTES_MAX };
    let etag = etag(output.e_tag())?;
    let announced = output.content_length().and_then(|length| usize::try_from(length).ok());
    if announced.is_none_or(|length| length > most) {
        return Err(S3Failure::permanent(format!(
            "{key}: the size is unknown or larger than {most} bytes ({announced:?})"
        )));
    }
    // A server may ignore the range and return the whole object.
    let is_whole = output.content_range().is_none();
    let body = output.body.collect().await.map_err(|error| S3Failure::transient(error.to_string()))?.into_bytes();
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
    fn an_age_is_by_the_servers_clock() {
        let early = DateTime::from_millis(1_000);
        let late = DateTime::from_millis(61_500);
        assert_eq!(age(Some(late), Some(&early)), Span(60_500_000));
        assert_eq!(age(Some(early), Some(&late)), Span(0));
        assert_eq!(age(None, Some(&early)), Span(0));
        assert_eq!(etag(Some("\"abc-2\"")), Ok(ObjectEtag("abc-2".to_owned())));
        assert!(etag(None).is_err());
    }
}
