//! Polls topic metadata for end offsets, re-created topics and new partitions, and notifies the readers.
//!
//! A re-created topic causes no client error if it holds more records than were read; its records would be mistaken for
//! the old ones. Topic ids are therefore compared at startup and every [`LOG_POLL_EVERY`]. If the brokers fetch by
//! topic id, the Kafka consumer also detects the change before it delivers a new record.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::LogEndSample;
use featuregrid_protocol::limits::LOG_POLL_EVERY;

use super::begins::Begins;
use super::reader::Listeners;
use super::surroundings::Command;
use super::topics::KnownTopics;
use super::{Identity, Log, LogError};
use crate::clock;
use crate::object_store::once::OnceError;
use crate::routing::Holdings;
use crate::state::progress::Progress;

/// Minimum interval between warnings about an unavailable log.
const COMPLAIN_EVERY: Duration = Duration::from_secs(30);

/// Compares current topic ids with the recorded ones. Records new topics and halts the partitions of re-created ones.
///
/// # Errors
/// A topic id cannot be recorded.
pub async fn identify(
    known: &mut KnownTopics,
    found: Vec<Identity>,
    progress: &Progress,
) -> Result<Vec<Halted>, OnceError> {
    let mut halted = Vec::new();
    for Identity { source, name, id } in found {
        let Some(was) = known.meet(&name, id).await? else { continue };
        for partition in progress.partitions().into_iter().filter(|partition| partition.source() == source) {
            progress.halt(partition, &LogError::recreated(&name, partition, was, id).to_string());
            halted.push(Halted(partition));
        }
    }
    Ok(halted)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Halted(featuregrid_protocol::ids::PartitionId);

pub struct Watched {
    pub log: Arc<dyn Log>,
    pub known: KnownTopics,
    pub begins: Begins,
    pub progress: Arc<Progress>,
    pub listeners: Listeners,
    /// How many readers there are.
    pub readers: usize,
    pub holdings: Arc<Holdings>,
}

/// Stops the watcher thread on drop.
pub struct Watch {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Watched {
    async fn look(&mut self) -> Result<(), String> {
        let at = clock::monotonic();
        let known = self.progress.partitions();
        let going_on = known.iter().copied().filter(|partition| self.progress.halted(*partition).is_none());
        let ends = self.log.ends(&going_on.collect::<Vec<_>>());
        let found = self.log.identities().map_err(|error| error.to_string())?;
        for Halted(partition) in
            identify(&mut self.known, found, &self.progress).await.map_err(|error| error.to_string())?
        {
            self.listeners.tell_all(|| Command::Halted(partition));
        }
        for partition in self.log.partitions().map_err(|error| error.to_string())? {
            if self.progress.knows(partition) {
                continue;
            }
            let earliest = self.log.bounds(partition).map_err(|error| error.to_string())?.earliest;
            let begin = self.begins.settle(partition, earliest).await.map_err(|error| error.to_string())?;
            let Some(place) = self.progress.add(partition, begin) else { continue };
            let topic = self.log.name(partition);
            tracing::info!(%partition, topic, begin, "found a new partition; reading it from its beginning");
            let ranges = self.holdings.fed();
            self.listeners.tell(place % self.readers, Command::Discovered { partition, ranges });
        }
        let ends = ends.map_err(|error| error.to_string())?;
        // The sample is complete only if no partition was added meanwhile.
        if self.progress.partitions() == known {
            ends.0.iter().for_each(|(partition, end)| self.progress.set_log_end(*partition, *end));
            self.progress.looked(LogEndSample { at, ends });
        }
        Ok(())
    }

    /// Starts polling on a dedicated thread.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(mut self) -> std::io::Result<Watch> {
        let stop = Arc::new(AtomicBool::new(false));
        let own = Arc::clone(&stop);
        let mut complained: Option<Instant> = None;
        let runtime = tokio::runtime::Handle::current();
        let thread = std::thread::Builder::new().name("topics".to_owned()).spawn(move || {
            loop {
                std::thread::park_timeout(Duration::from_micros(LOG_POLL_EVERY.0.unsigned_abs()));
                if own.load(Ordering::Relaxed) {
                    return;
                }
                if let Err(error) = runtime.block_on(self.look())
                    && complained.is_none_or(|since| since.elapsed() >= COMPLAIN_EVERY)
                {
                    complained = Some(Instant::now());
                    tracing::warn!(error, "cannot read topic metadata; trying again");
                }
            }
        })?;
        Ok(Watch { stop, thread: Some(thread) })
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Not joined: a request to unreachable brokers can take long, and the thread holds no needed resource.
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::{PartitionId, SourceId, TopicId};

    use super::*;
    use crate::object_store::local::LocalStore;

    #[tokio::test]
    async fn recreated_topic_halts_only_its_partitions() {
        let folder = tempfile::tempdir().unwrap();
        let open = || KnownTopics::of(Arc::new(LocalStore::open(folder.path()).unwrap()));
        let other = PartitionId::of(SourceId(1), 0).unwrap();
        let progress = Progress::new([PartitionId(0), PartitionId(1), other].map(|partition| (partition, 0)));
        let found = |id: u8| {
            let identity = |source: u16, name: &str, id| Identity {
                source: SourceId(source),
                name: name.to_owned(),
                id: TopicId([id; 16]),
            };
            vec![identity(0, "payments", id), identity(1, "clicks", 9)]
        };
        let mut known = open();
        assert_eq!(identify(&mut known, found(1), &progress).await.unwrap(), []);
        let mut known = open();
        assert_eq!(identify(&mut known, found(1), &progress).await.unwrap(), []);
        let halted = identify(&mut known, found(2), &progress).await.unwrap();
        assert_eq!(halted, [Halted(PartitionId(0)), Halted(PartitionId(1))]);
        assert!(progress.halted(PartitionId(1)).unwrap().contains("deleted and created again"));
        assert_eq!(progress.halted(other), None);
    }

    #[test]
    fn identities_read_as_kafka_prints_them() {
        let show = |id| LogError::recreated("t", PartitionId(0), id, id).to_string();
        assert!(show(TopicId::default()).contains("its id was AAAAAAAAAAAAAAAAAAAAAA and"));
        assert!(show(TopicId([0xff; 16])).contains("its id was _____________________w and"));
        let bytes = [0x12, 0x34, 0x56, 0x78, 0x9a, 0xbc, 0xde, 0xf0, 1, 2, 3, 4, 5, 6, 7, 8];
        assert!(show(TopicId(bytes)).contains("and is EjRWeJq83vABAgMEBQYHCA)"));
    }
}
