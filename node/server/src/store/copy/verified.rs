//! Finds the files of an earlier copy that need no second verification.
//!
//! The *coverage record* (`ends/history`) tells how far the event history is written. A copy of the store receives this
//! record only after passing its verification. So the history files that the record covers are verified, and so are the
//! imports and lookup blocks that are older than the record.
//!
//! An interrupted or damaged copy keeps its previous record, and the next run checks the same files again.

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
    let (Some(record), Some(stored)) = (record, stored) else { return Ok(VerifiedFiles::default()) };
    let Ok(history) = codec::decode(&stored.bytes) else { return Ok(VerifiedFiles::default()) };

    // An object above this age is certainly older than the record. The extra second is for S3, which reports times in
    // whole seconds.
    let verified_age = record.age + Span::from(listing_time) + Span::seconds(1);
    let is_verified = |listed: &&ListedObject| {
        matches!(listed.key, ObjectKey::Import(..) | ObjectKey::LookupBlock(..)) && listed.age > verified_age
    };
    Ok(VerifiedFiles { history, objects: listed.iter().filter(is_verified).map(|listed| listed.key.clone()).collect() })
}
