//! A supervisor that restarts stopped actors for as long as their policy allows.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;

use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};

/// Starts an instance of a child under the given supervisor.
pub type ChildStarter =
    Box<dyn Fn(ActorCell) -> Pin<Box<dyn Future<Output = Result<ActorCell, SpawnErr>> + Send>> + Send + Sync>;

pub struct SupervisedChild {
    /// Called for the first start and each restart.
    pub start: ChildStarter,
    /// Called with the reason each time that the child has stopped, or could not be restarted.
    pub should_restart: Box<dyn FnMut(&str) -> bool + Send + Sync>,
}

pub struct ActorSupervisor;

/// Never sent: the supervisor handles only supervision events.
pub struct SupervisorMessage;

impl ActorSupervisor {
    /// Starts all children in order. They stop with the supervisor.
    ///
    /// # Errors
    /// When a child does not start.
    pub async fn start(children: Vec<SupervisedChild>) -> Result<ActorRef<SupervisorMessage>, SpawnErr> {
        Ok(Self::spawn(None, Self, children).await?.0)
    }
}

impl Actor for ActorSupervisor {
    type Msg = SupervisorMessage;
    type State = BTreeMap<ActorId, SupervisedChild>;
    type Arguments = Vec<SupervisedChild>;

    async fn pre_start(
        &self,
        myself: ActorRef<SupervisorMessage>,
        children: Vec<SupervisedChild>,
    ) -> Result<Self::State, ActorProcessingErr> {
        let mut running = BTreeMap::new();
        for child in children {
            let started = (child.start)(myself.get_cell()).await?;
            running.insert(started.get_id(), child);
        }
        Ok(running)
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<SupervisorMessage>,
        event: SupervisionEvent,
        running: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let (stopped, mut why) = match event {
            SupervisionEvent::ActorFailed(stopped, error) => (stopped, error.to_string()),
            SupervisionEvent::ActorTerminated(stopped, _, why) => {
                (stopped, why.unwrap_or_else(|| "it stopped".to_owned()))
            }
            _ => return Ok(()),
        };

        let Some(mut child) = running.remove(&stopped.get_id()) else { return Ok(()) };
        while (child.should_restart)(&why) {
            match (child.start)(myself.get_cell()).await {
                Ok(started) => {
                    running.insert(started.get_id(), child);
                    break;
                }
                Err(error) => why = error.to_string(),
            }
        }
        Ok(())
    }
}
