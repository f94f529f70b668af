//! Wraps a reader thread in a supervised actor. If the thread fails, the supervisor starts a new one from the shards'
//! positions.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use featuregrid_actors::feed::FeedMessage;
use featuregrid_actors::host::ShardHandle;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::range::{RangeId, RangeSet};
use parking_lot::Mutex;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr};

use super::LogError;
use super::surroundings::{Command, Groups, Stand, Surroundings};
use super::worker::{Ears, Worker};
use crate::routing::Grid;
use crate::state::progress::Progress;

/// Capacity of a thread's command queue: more than the number of restarts a supervisor allows.
const COMMANDS_MAX: usize = 256;
/// Capacity of a thread's feed message queue, enough for a few iterations. Excess messages are dropped and resent.
const HEARD_MAX: usize = 1024;

/// How often a thread that waits for recovery checks the stop flag.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The shards, and the positions of their ranges in each partition.
pub type Standing = (Vec<ShardHandle>, BTreeMap<PartitionId, Groups>);

/// The senders to all reader threads of a node.
#[derive(Clone, Default)]
pub struct Listeners(Arc<Mutex<BTreeMap<usize, Listener>>>);

struct Listener {
    commands: SyncSender<Command>,
    heard: SyncSender<FeedMessage>,
}

impl Listeners {
    /// Notifies every thread of a shard restart.
    pub fn restarted(&self, at: usize, handle: &ShardHandle, stands: &[Stand]) {
        let listeners = self.0.lock();
        for listener in listeners.values() {
            let handle = handle.clone();
            let stands = stands.to_vec();
            // A restarted thread reads the shards' positions, so it misses nothing.
            let _ = listener.commands.try_send(Command::Restarted { at, handle, stands });
        }
    }

    pub fn tell(&self, reader: usize, command: Command) {
        let listeners = self.0.lock();
        if let Some(listener) = listeners.get(&reader) {
            // A restarted thread picks up all discovered and halted partitions itself.
            let _ = listener.commands.try_send(command);
        }
    }

    /// Routes a feed message to the thread of the partition with this discovery index.
    pub fn pass(&self, place: usize, said: FeedMessage) {
        let listeners = self.0.lock();
        if let Some(listener) = listeners.get(&(place % listeners.len().max(1))) {
            let _ = listener.heard.try_send(said);
        }
    }

    pub fn tell_all(&self, command: impl Fn() -> Command) {
        let listeners = self.0.lock();
        for listener in listeners.values() {
            let _ = listener.commands.try_send(command());
        }
    }

    fn listen(&self, reader: usize) -> Ears {
        let (commands, told) = sync_channel(COMMANDS_MAX);
        let (heard, said) = sync_channel(HEARD_MAX);
        self.0.lock().insert(reader, Listener { commands, heard });
        Ears { commands: told, heard: said }
    }
}

/// Arguments for starting or restarting a reader.
#[derive(Clone)]
pub struct ReaderArguments {
    /// The index of this reader.
    pub reader: usize,
    /// The total number of readers.
    pub readers: usize,
    pub around: Surroundings,
    pub grid: Arc<Grid>,
    pub listeners: Listeners,
}

pub struct Reader;

/// The result of the reader thread.
pub struct Ended(Result<(), String>);

impl Reader {
    /// Starts a reader under a supervisor.
    ///
    /// # Errors
    /// When the runtime ends.
    pub async fn start(arguments: ReaderArguments, supervisor: ActorCell) -> Result<ActorCell, SpawnErr> {
        let (actor, _) = Self::spawn_linked(None, Self, arguments, supervisor).await?;
        Ok(actor.get_cell())
    }
}

impl Actor for Reader {
    type Msg = Ended;
    type State = ();
    type Arguments = ReaderArguments;

    async fn pre_start(&self, myself: ActorRef<Ended>, arguments: ReaderArguments) -> Result<(), ActorProcessingErr> {
        let ReaderArguments { reader, readers, around, grid, listeners } = arguments;
        // Register first, so that no shard restart or new partition is missed after the positions are read.
        let ears = listeners.listen(reader);
        let partitions = around.progress.of_reader(reader, readers);
        let reading = Arc::clone(&around.reading);
        let run = move || {
            reading.fetch_add(1, Ordering::Relaxed);
            let ended = catch_unwind(AssertUnwindSafe(|| {
                let Some((shards, groups)) = around.runtime.block_on(begin(&around, &grid, &partitions)) else {
                    return Ok(());
                };
                let worker = Worker::new(around, shards, ears, groups).map_err(|error| error.to_string())?;
                worker.run().map_err(|error| error.to_string())
            }));
            reading.fetch_sub(1, Ordering::Relaxed);
            let ended = ended.unwrap_or_else(|_| Err("the reading thread panicked".to_owned()));
            if myself.cast(Ended(ended)).is_err() {
                tracing::debug!(reader, "the reader actor stopped before its thread");
            }
        };
        std::thread::Builder::new().name(format!("reader-{reader}")).spawn(run)?;
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Ended>, ended: Ended, (): &mut ()) -> Result<(), ActorProcessingErr> {
        // After a requested stop, the supervisor stops this actor.
        ended.0.map_err(Into::into)
    }
}

/// Waits until every range is restored; `None` if the node stops first. Halts partitions whose required records were
/// deleted by retention.
async fn begin(around: &Surroundings, grid: &Grid, partitions: &[PartitionId]) -> Option<Standing> {
    loop {
        match tokio::time::timeout(LOOK_EVERY, grid.recovery().complete()).await {
            Ok(complete) => break complete.ok()?,
            Err(_) if around.stop.load(Ordering::Relaxed) => return None,
            Err(_) => {}
        }
    }
    // Ranges that are not fed yet catch up separately and join later.
    let (shards, groups) = stand(grid, &around.progress, partitions, &grid.holdings().fed()).await;
    for (partition, groups) in &groups {
        let wanted = groups.iter().map(|(position, _)| position.next).min();
        // If the log is unavailable now, the worker retries.
        let earliest = around.log.bounds(*partition).map(|bounds| bounds.earliest);
        if let (Some(wanted), Ok(earliest)) = (wanted, earliest)
            && earliest > wanted
        {
            let topic = around.log.name(*partition).to_owned();
            let partition = *partition;
            let why = LogError::Retention { topic, partition, wanted, earliest };
            around.progress.halt(partition, &why.to_string());
        }
    }
    Some((shards, groups))
}

/// The shards, and the positions of `ranges` in these partitions.
pub async fn stand(grid: &Grid, progress: &Progress, partitions: &[PartitionId], ranges: &RangeSet) -> Standing {
    loop {
        let shards = grid.handles();
        let mut standing: Vec<(RangeId, _)> = Vec::new();
        let mut complete = true;
        for shard in &shards {
            match shard.status().await {
                Ok(status) => standing.extend(status.ranges.into_iter().filter(|(range, _)| ranges.contains(*range))),
                Err(_) => complete = false,
            }
        }
        if !complete {
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        }
        let mut groups: BTreeMap<PartitionId, Groups> = BTreeMap::new();
        for partition in partitions {
            let begin = progress.start(*partition);
            let of_partition = groups.entry(*partition).or_default();
            for (range, positions) in &standing {
                // A newly discovered partition is at its start offset until its first frame.
                let position = positions.get(partition).unwrap_or(&begin).clone();
                match of_partition.iter_mut().find(|(known, _)| *known == position) {
                    Some((_, set)) => set.insert(*range),
                    None => of_partition.push((position, RangeSet::from_iter([*range]))),
                }
            }
        }
        return (shards, groups);
    }
}
