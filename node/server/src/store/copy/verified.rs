//! Finds the files of an earlier copy that need no second verification.
//!
//! A copy gets the source's `ends/history` only after it has passed its verification. So that record tells how far the
//! history of the copy is verified, and its age tells which other files the verification has seen. An interrupted or
//! damaged copy keeps its previous record, and the next run checks the same files again.

use std::time::Duration;

use featuregrid_actors::ports::{ListedObject, ObjectKey};
use featuregrid_archive::VerifiedFiles;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::codec;
use featuregrid_protocol::time::Span;

/// Returns the files of `target` that are already verified. `listed` contains its objects other than history files and
/// sink files, with ages that were measured at some time during `listing_time`.
pub(super) async fn read(
    target: &dyn ObjectStore,
    listed: &[ListedObject],
    listing_time: Duration,
) -> Result<VerifiedFiles, StoreTimeoutError> {
    let record = listed.iter().find(|listed| listed.key == ObjectKey::HistoryCoverage);
    let stored = get(target, &ObjectKey::HistoryCoverage, None).await?;
    let Some((record, history)) = record.zip(stored.and_then(|object| codec::decode(&object.bytes).ok())) else {
        return Ok(VerifiedFiles::default());
    };

    // S3 reports times in whole seconds.
    let verified_age = record.age + Span::from(listing_time) + Span::seconds(1);
    let is_verified = |listed: &&ListedObject| {
        matches!(listed.key, ObjectKey::Import(..) | ObjectKey::LookupBlock(..)) && listed.age > verified_age
    };
    Ok(VerifiedFiles { history, objects: listed.iter().filter(is_verified).map(|listed| listed.key.clone()).collect() })
}
