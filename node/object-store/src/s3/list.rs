//! S3 listings and batch deletes. Each page of a listing has its own deadline and its own retries.

use std::time::Duration;

use aws_sdk_s3::operation::list_objects_v2::ListObjectsV2Output;
use aws_sdk_s3::operation::list_objects_v2::builders::ListObjectsV2FluentBuilder;
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{Delete, ObjectIdentifier};
use featuregrid_actors::ports::{ListOutcome, ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_protocol::limits::PART_DEADLINE;
use featuregrid_protocol::time::Span;
use tokio::time::Instant;

use super::interceptors::ServerTime;
use super::read::PAGE;
use super::{S3Failure, S3Store, retry};
use crate::bulk::{BulkRequests, ListedPage, delete_singly};
use crate::object::{BoxFuture, ObjectStore as _};

/// S3 takes a few seconds for a full batch.
const BATCH_DELETE_TIMEOUT: Duration = Duration::from_secs(15);

/// One page of a listing, and the server's time.
type TimedPage = (ListObjectsV2Output, Option<DateTime>);

impl S3Store {
    /// Lists the objects below a prefix, skipping names that are not featuregrid keys.
    pub(super) async fn list(&self, prefix: &ObjectPrefix, page_deadline: Span) -> ListOutcome {
        let mut all = Vec::new();
        let mut token = None;
        loop {
            let Some(page) = self.objects_page(prefix, token, page_deadline).await else {
                return ListOutcome::Unavailable;
            };
            all.extend(page.objects);
            token = page.next;
            if token.is_none() {
                return ListOutcome::Objects(sorted(all));
            }
        }
    }

    /// Makes one attempt to list up to `names` objects, including those whose names are not featuregrid keys.
    pub(super) async fn page(&self, below: &str, token: Option<String>, names: i32) -> Result<TimedPage, S3Failure> {
        self.send_listing(self.listing(below, token).max_keys(names)).await
    }

    fn listing(&self, below: &str, token: Option<String>) -> ListObjectsV2FluentBuilder {
        let request = self.client.list_objects_v2().bucket(&self.bucket).prefix(format!("{}{below}", self.prefix));
        request.max_keys(PAGE).set_continuation_token(token)
    }

    async fn send_listing(&self, request: ListObjectsV2FluentBuilder) -> Result<TimedPage, S3Failure> {
        let time = ServerTime::new(&self.meter);
        let page = request.customize().interceptor(time.clone()).send().await.map_err(S3Failure::from)?;
        Ok((page, time.taken()))
    }

    async fn page_with_retries(&self, request: ListObjectsV2FluentBuilder, deadline: Span) -> Option<TimedPage> {
        let until = Instant::now() + deadline.to_duration();
        let page = retry::until(until, || self.send_listing(request.clone())).await;
        if let Err(failure) = &page {
            self.failure_log.log(&self.location(), failure, "the object store does not answer");
        }
        page.ok()
    }

    async fn objects_page(&self, prefix: &ObjectPrefix, token: Option<String>, deadline: Span) -> Option<ListedPage> {
        let (page, now) = self.page_with_retries(self.listing(&prefix.path(), token), deadline).await?;
        let objects = page.contents().iter().filter_map(|object| {
            Some(ListedObject {
                key: ObjectKey::parse(object.key()?.strip_prefix(&self.prefix)?)?,
                bytes: object.size().unwrap_or_default().unsigned_abs(),
                age: age(now, object.last_modified()),
            })
        });
        Some(ListedPage { objects: objects.collect(), next: next_token(&page) })
    }

    async fn delete_objects(&self, keys: &[ObjectKey]) -> Result<(), S3Failure> {
        let objects = keys.iter().map(|key| ObjectIdentifier::builder().key(self.name(key)).build());
        let batch = objects
            .collect::<Result<_, _>>()
            .and_then(|objects| Delete::builder().set_objects(Some(objects)).build())
            .map_err(|error| S3Failure::permanent(error.to_string()))?;

        let request = self.client.delete_objects().bucket(&self.bucket).delete(batch).send();
        let reply = tokio::time::timeout(BATCH_DELETE_TIMEOUT, request).await;
        let reply = reply.map_err(|_| S3Failure::transient("no answer in time"))?.map_err(S3Failure::from)?;
        match reply.deleted().len() {
            deleted if deleted == keys.len() => Ok(()),
            deleted => Err(S3Failure::transient(format!("{deleted} of {} objects were deleted", keys.len()))),
        }
    }
}

impl BulkRequests for S3Store {
    fn list_page<'a>(&'a self, prefix: &'a ObjectPrefix, token: Option<&'a str>) -> BoxFuture<'a, Option<ListedPage>> {
        Box::pin(async move {
            let page = self.objects_page(prefix, token.map(str::to_owned), PART_DEADLINE).await?;
            Some(ListedPage { objects: sorted(page.objects), ..page })
        })
    }

    fn list_children<'a>(&'a self, folder: &'a ObjectPrefix) -> BoxFuture<'a, Option<Vec<String>>> {
        Box::pin(async move {
            let mut paths = Vec::new();
            let mut token = None;
            loop {
                let request = self.listing(&folder.path(), token).delimiter("/");
                let (page, _) = self.page_with_retries(request, PART_DEADLINE).await?;
                let folders = page.common_prefixes().iter().filter_map(|folder| folder.prefix());
                let files = page.contents().iter().filter_map(|file| file.key());
                let relative = folders.chain(files).filter_map(|name| name.strip_prefix(&self.prefix));
                paths.extend(relative.map(str::to_owned));

                token = next_token(&page);
                if token.is_none() {
                    return Some(paths);
                }
            }
        })
    }

    /// Some compatible servers lack batch deletes or reject their checksum, so a failed batch is repeated with single
    /// deletes. These also log the cause if the permission is missing.
    fn delete_batch<'a>(&'a self, keys: &'a [ObjectKey]) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Err(error) = self.delete_objects(keys).await else { return true };
            tracing::debug!(%error, "a batch delete has failed; deleting the objects one by one");
            delete_singly(self, keys).await
        })
    }
}

fn next_token(page: &ListObjectsV2Output) -> Option<String> {
    if page.is_truncated() != Some(true) {
        return None;
    }
    page.next_continuation_token().map(str::to_owned)
}

/// Not all servers return keys in byte order.
fn sorted(mut objects: Vec<ListedObject>) -> Vec<ListedObject> {
    objects.sort_by_cached_key(|listed| listed.key.path());
    objects
}

/// The age of an object by the server's clock; zero if the server reports no time.
fn age(now: Option<DateTime>, written: Option<&DateTime>) -> Span {
    let Some(now) = now else { return Span(0) };
    let Some(written) = written else { return Span(0) };
    let micros = |time: &DateTime| time.as_nanos() / 1000;
    let age = micros(&now) - micros(written);
    Span(age.clamp(0, i128::from(i64::MAX)) as i64)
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
    }
}
