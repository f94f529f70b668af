//! Deletes the objects that expire by the time in their name alone: health profiles, sink files and sink dead letters.

use featuregrid_actors::health::HealthHour;
use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_object_store::bulk::children;
use featuregrid_protocol::history::UtcDay;
use featuregrid_protocol::time::Timestamp;

use super::{JanitorSweep, SweepError};
use crate::catalog::folders::day_folders;

pub(super) async fn sweep_health(sweep: &JanitorSweep<'_>) -> Result<(), SweepError> {
    let has_expired = |listed: &&ListedObject| match listed.key {
        ObjectKey::Health(hour, _) => HealthHour(hour).has_expired(sweep.now, sweep.settings.health),
        _ => false,
    };
    sweep.delete_oldest(&ObjectPrefix::Health, |listed| listed.iter().take_while(has_expired).count()).await
}

pub(super) async fn sweep_sink_files(sweep: &JanitorSweep<'_>) -> Result<(), SweepError> {
    let Some(retention) = sweep.settings.sink_files else { return Ok(()) };
    let first_day = UtcDay::of(sweep.now - retention);
    for folder in day_folders(&**sweep.store, &ObjectPrefix::SinkFiles).await? {
        if folder.day().is_some_and(|day| day < first_day) {
            // All files of the day are due.
            sweep.delete_oldest(&folder, <[_]>::len).await?;
        }
    }
    Ok(())
}

pub(super) async fn sweep_sink_dead_letters(sweep: &JanitorSweep<'_>) -> Result<(), SweepError> {
    let Some(retention) = sweep.settings.sink_dead_letters else { return Ok(()) };
    let has_expired = |listed: &&ListedObject| written_at(&listed.key).is_some_and(|time| time < sweep.now - retention);
    for sink in children(&**sweep.store, &ObjectPrefix::SinkDeadLetters).await? {
        sweep.delete_oldest(&sink, |listed| listed.iter().take_while(has_expired).count()).await?;
    }
    Ok(())
}

/// The time in the name of an object with dead letters. Unlike its age, this survives an erasure and a copy.
fn written_at(key: &ObjectKey) -> Option<Timestamp> {
    let ObjectKey::SinkDeadLetters(_, name) = key else { return None };
    let (micros, _) = name.split_once('-')?;
    micros.parse().ok().map(Timestamp)
}
