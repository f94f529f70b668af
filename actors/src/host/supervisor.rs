//! A supervisor that restarts stopped actors a bounded number of times.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;

use featuregrid_protocol::limits::CHILD_RESTARTS_MAX;
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};
use tokio::sync::oneshot;

/// Starts an instance of a child under the given supervisor.
pub type ChildStarter =
    Box<dyn Fn(ActorCell) -> Pin<Box<dyn Future<Output = Result<ActorCell, SpawnErr>> + Send>> + Send + Sync>;

pub struct SupervisedChild {
    /// Used in log and error messages.
    pub name: String,
    /// Called for the first start and each restart.
    pub start: ChildStarter,
}

pub struct ActorSupervisor;

/// The running children and their restart counts.
pub struct SupervisorState {
    children: Vec<(SupervisedChild, u32)>,
    running: BTreeMap<ActorId, usize>,
    /// Receives the reason when a child exceeds the restart limit.
    gave_up: Option<oneshot::Sender<String>>,
}

/// Never sent: the supervisor handles only supervision events.
pub struct SupervisorMessage;

impl ActorSupervisor {
    /// Starts all children in order. If one exceeds [`CHILD_RESTARTS_MAX`], the receiver gets the reason and the node
    /// should stop.
    ///
    /// # Errors
    /// When a child does not start.
    pub async fn start(
        children: Vec<SupervisedChild>,
    ) -> Result<(ActorRef<SupervisorMessage>, oneshot::Receiver<String>), SpawnErr> {
        let (gave_up, failure) = oneshot::channel();
        let (actor, _) = Self::spawn(None, Self, (children, gave_up)).await?;
        Ok((actor, failure))
    }
}

impl Actor for ActorSupervisor {
    type Msg = SupervisorMessage;
    type State = SupervisorState;
    type Arguments = (Vec<SupervisedChild>, oneshot::Sender<String>);

    async fn pre_start(
        &self,
        myself: ActorRef<SupervisorMessage>,
        (children, gave_up): Self::Arguments,
    ) -> Result<SupervisorState, ActorProcessingErr> {
        let mut state = SupervisorState { children: Vec::new(), running: BTreeMap::new(), gave_up: Some(gave_up) };
        for child in children {
            let cell = (child.start)(myself.get_cell()).await?;
            state.running.insert(cell.get_id(), state.children.len());
            state.children.push((child, 0));
        }
        Ok(state)
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<SupervisorMessage>,
        event: SupervisionEvent,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        let (stopped, why) = match event {
            SupervisionEvent::ActorFailed(stopped, error) => (stopped, error.to_string()),
            SupervisionEvent::ActorTerminated(stopped, _, why) => {
                (stopped, why.unwrap_or_else(|| "it stopped".to_owned()))
            }
            _ => return Ok(()),
        };
        let Some(at) = state.running.remove(&stopped.get_id()) else { return Ok(()) };
        let (child, restarts) = &mut state.children[at];
        *restarts += 1;
        if *restarts > CHILD_RESTARTS_MAX {
            let why = format!("{} failed {restarts} times; last error: {why}", child.name);
            tracing::error!(child = child.name, "an actor failed too often: the node stops");
            if let Some(gave_up) = state.gave_up.take() {
                let _ = gave_up.send(why); // the receiver is gone if the node is shutting down
            }
            return Ok(());
        }
        tracing::warn!(child = child.name, restarts = *restarts, error = why, "restarting");
        let cell = (child.start)(myself.get_cell()).await?;
        state.running.insert(cell.get_id(), at);
        Ok(())
    }
}
