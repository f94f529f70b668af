//! Wraps a reader thread in a supervised actor. If the thread panics, the supervisor starts a new one from the shards'
//! positions.
//!
//! A reader thread consumes some partitions of the log, and *feeds* the decoded rows to the key ranges that need them.
//! *Feed messages* carry such rows, and the subscriptions to them, between nodes.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Duration;

use featuregrid_actors::feed::FeedMessage;
use featuregrid_actors::host::ShardHandle;
use featuregrid_base::log::{EventLog, LogError};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::RANGES_MAX;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions, RangePositions};
use featuregrid_protocol::range::RangeSet;
use parking_lot::Mutex;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr};

use super::context::{IngestContext, ReaderCommand};
use super::worker::{Inbox, IngestWorker};
use crate::routing::ReadRouter;

/// Room in a thread's command queue for restarts and partitions. Each range has at most two further commands in it.
const COMMANDS_MAX: usize = 256;
/// Capacity of a thread's feed message queue, enough for a few iterations. Excess messages are dropped and resent.
const FEED_MESSAGES_MAX: usize = 1024;

/// How often a thread that waits for recovery checks the stop flag.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Limits the retention check at a start, because a longer wait for the brokers would cost the node its lease. The
/// consumer also detects deleted records.
const RETENTION_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// The senders to all reader threads of a node.
#[derive(Clone, Default)]
pub struct ReaderChannels(Arc<Mutex<BTreeMap<usize, ReaderChannel>>>);

struct ReaderChannel {
    commands: SyncSender<ReaderCommand>,
    messages: SyncSender<FeedMessage>,
    /// Set by the thread before it first looks at its queues.
    thread: Arc<OnceLock<Thread>>,
}

impl ReaderChannel {
    fn send_command(&self, command: ReaderCommand) {
        let _ = self.commands.try_send(command);
        self.wake();
    }

    /// Ends the thread's wait for the log, so that it handles its queues immediately. This matters when a node's ranges
    /// change: the node gets no rows until the reading node has answered its new subscription.
    fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }
}

impl ReaderChannels {
    /// Resolves when no thread feeds these ranges. Only then may anything else change them.
    pub fn detach(&self, ranges: &RangeSet) -> impl Future<Output = ()> + use<> {
        // Nothing is ever sent: the channel closes when every thread has dropped its copy of the sender.
        let (token, mut confirmations) = tokio::sync::mpsc::channel(1);
        self.broadcast(|| ReaderCommand::Detach(ranges.clone(), token.clone()));
        async move { confirmations.recv().await.unwrap_or_default() }
    }

    pub fn send(&self, reader: usize, command: ReaderCommand) {
        let reader_channels = self.0.lock();
        if let Some(channel) = reader_channels.get(&reader) {
            // The command is lost if the thread has ended. No harm follows, because a restarted thread picks up all
            // discovered and halted partitions itself.
            channel.send_command(command);
        }
    }

    /// Routes feed messages to the threads of their partitions, and wakes each thread after its last one. Partitions
    /// are assigned to the threads round-robin, by the order of their discovery (`discovery_index`).
    pub fn route_messages(&self, messages: Vec<FeedMessage>, discovery_index: impl Fn(PartitionId) -> Option<usize>) {
        let reader_channels = self.0.lock();
        let mut receiving = BTreeMap::new();
        for message in messages {
            let Some(index) = discovery_index(message.partition()) else { continue };
            let reader = index % reader_channels.len().max(1);
            if let Some(channel) = reader_channels.get(&reader) {
                let _ = channel.messages.try_send(message);
                receiving.insert(reader, channel);
            }
        }
        for channel in receiving.into_values() {
            channel.wake();
        }
    }

    pub fn broadcast(&self, command: impl Fn() -> ReaderCommand) {
        let reader_channels = self.0.lock();
        for channel in reader_channels.values() {
            channel.send_command(command());
        }
    }

    fn register(&self, reader: usize, thread: Arc<OnceLock<Thread>>) -> Inbox {
        let (commands, command_receiver) = sync_channel(COMMANDS_MAX + 2 * RANGES_MAX as usize);
        let (messages, message_receiver) = sync_channel(FEED_MESSAGES_MAX);
        self.0.lock().insert(reader, ReaderChannel { commands, messages, thread });
        Inbox { commands: command_receiver, messages: message_receiver }
    }
}

/// Arguments for starting or restarting a reader.
#[derive(Clone)]
pub struct ReaderArguments {
    /// The index of this reader.
    pub reader: usize,
    /// The total number of readers.
    pub readers: usize,
    pub context: IngestContext,
    pub router: Arc<ReadRouter>,
    pub reader_channels: ReaderChannels,
}

pub struct PartitionReader;

/// The result of the reader thread.
pub struct ThreadExit(Result<(), String>);

impl PartitionReader {
    /// Starts a reader under a supervisor.
    ///
    /// # Errors
    /// When the runtime ends.
    pub async fn start(arguments: ReaderArguments, supervisor: ActorCell) -> Result<ActorCell, SpawnErr> {
        let (actor, _) = Self::spawn_linked(None, Self, arguments, supervisor).await?;
        Ok(actor.get_cell())
    }
}

impl Actor for PartitionReader {
    type Msg = ThreadExit;
    type State = ();
    type Arguments = ReaderArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ThreadExit>,
        arguments: ReaderArguments,
    ) -> Result<(), ActorProcessingErr> {
        let ReaderArguments { reader, readers, context, router, reader_channels } = arguments;
        let thread = Arc::<OnceLock<Thread>>::default();

        // Register first, so that no shard restart or new partition is missed after the positions are read.
        let mut inbox = reader_channels.register(reader, Arc::clone(&thread));
        let running_readers = Arc::clone(&context.running_readers);
        let run = move || {
            thread.get_or_init(std::thread::current);
            running_readers.fetch_add(1, Ordering::Relaxed);
            let ended = catch_unwind(AssertUnwindSafe(|| {
                // A starting node first connects to the log and checks its topic ids, and then marks its `rebuild` as
                // begun. No record may be read before that.
                if !context.progress.rebuild.has_begun() {
                    context.runtime.block_on(unless_stopped(&context, || context.progress.rebuild.begun()));
                    // The queues may have overflowed during the wait, so start with empty ones. `begin` reads the
                    // current state afterwards.
                    inbox = reader_channels.register(reader, Arc::clone(&thread));
                }
                let partitions = context.progress.of_reader(reader, readers);
                if let Some((shards, positions)) = context.runtime.block_on(begin(&context, &router, &partitions)) {
                    IngestWorker::new(context, shards, inbox, &partitions, positions).run();
                }
            }));
            running_readers.fetch_sub(1, Ordering::Relaxed);

            let ended = ended.map_err(|_| "the reading thread panicked".to_owned());
            if myself.cast(ThreadExit(ended)).is_err() {
                tracing::debug!(reader, "the reader actor stopped before its thread");
            }
        };

        #[expect(clippy::disallowed_methods, reason = "the actor reports the end of its thread to the supervisor")]
        std::thread::Builder::new().name(format!("reader-{reader}")).spawn(run)?;
        Ok(())
    }

    async fn handle(&self, _: ActorRef<ThreadExit>, ended: ThreadExit, (): &mut ()) -> Result<(), ActorProcessingErr> {
        // After a requested stop, the supervisor stops this actor.
        ended.0.map_err(Into::into)
    }
}

/// Awaits the future that `wait` creates. Returns `None` if the node stops first.
async fn unless_stopped<F: Future>(context: &IngestContext, wait: impl Fn() -> F) -> Option<F::Output> {
    while !context.stop.load(Ordering::Relaxed) {
        if let Ok(output) = tokio::time::timeout(STOP_CHECK_INTERVAL, wait()).await {
            return Some(output);
        }
    }
    None
}

/// Waits until every range is restored, and returns the shards to feed and the positions of their ranges. Returns
/// `None` if the node stops first.
async fn begin(
    context: &IngestContext,
    router: &ReadRouter,
    partitions: &[PartitionId],
) -> Option<(Vec<ShardHandle>, RangePositions)> {
    let replicas = unless_stopped(context, || router.replicas().wait_until(|replicas| replicas.has_started)).await?;
    // Later changes of this node's replicas or shards arrive as commands.
    let shards = router.handles();
    let fed_ranges = replicas.fed();
    let positions = router.positions(&fed_ranges, &OffsetVector::default()).await;
    halt_expired(context, partitions, &positions).await;
    Some((shards, positions))
}

/// Halts the partitions whose next records were already deleted by the log's retention.
async fn halt_expired(context: &IngestContext, partitions: &[PartitionId], positions: &RangePositions) {
    // Each partition must be read from the lowest offset that any range needs.
    let lowest = |partition: &PartitionId| {
        let next = |at: &PartitionPositions| {
            at.get(partition).map_or(context.progress.start_offset(*partition), |position| position.next)
        };
        Some((*partition, positions.values().map(next).min()?))
    };
    let readable = partitions.iter().filter(|partition| !context.progress.is_blocked(**partition));
    let wanted: Vec<_> = readable.filter_map(lowest).collect();

    let log = Arc::clone(&context.log);
    let check = tokio::task::spawn_blocking(move || find_expired(&*log, &wanted));
    if let Ok(Ok(expired)) = tokio::time::timeout(RETENTION_CHECK_TIMEOUT, check).await {
        for (partition, error) in expired {
            context.progress.halt(partition, &error.to_string());
        }
    }
}

fn find_expired(log: &dyn EventLog, wanted: &[(PartitionId, Offset)]) -> Vec<(PartitionId, LogError)> {
    let mut expired = Vec::new();
    for &(partition, offset) in wanted {
        let Ok(earliest) = log.bounds(partition).map(|bounds| bounds.earliest) else { break };
        if earliest > offset {
            expired.push((partition, log.expired(partition, offset, earliest)));
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use featuregrid_actors::feed::{ToReader, UnsubscribeRequest};
    use featuregrid_protocol::ids::Generation;

    use super::*;

    #[test]
    fn commands_and_feed_messages_unpark_the_reader() {
        const WAIT: Duration = Duration::from_secs(120);
        let channels = ReaderChannels::default();
        let inbox = channels.register(0, Arc::new(std::thread::current().into()));
        let partition = PartitionId(0);
        let request = UnsubscribeRequest { partition, generation: Generation::default() };
        let began = Instant::now();
        channels.route_messages(vec![FeedMessage::ToReader(ToReader::Unsubscribe(request))], |_| Some(0));
        std::thread::park_timeout(WAIT);
        channels.send(0, ReaderCommand::Discovered(partition));
        std::thread::park_timeout(WAIT);
        channels.broadcast(|| ReaderCommand::Halted(partition));
        std::thread::park_timeout(WAIT);
        assert!(began.elapsed() < WAIT, "a wait ended by its timeout");
        assert_eq!((inbox.messages.try_iter().count(), inbox.commands.try_iter().count()), (1, 2));
    }
}
