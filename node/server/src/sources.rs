//! The commands that stop, resume and purge sources (`docs/internals/protocols.md`, section M). Each change is one entry
//! of the control log, so a command that was interrupted can simply be repeated.
//!
//! `positions` reads how far the cluster has got, and `search` finds that place in a topic.

mod positions;
mod resume;
mod search;
mod stop;

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::source_change::SourceChange;

pub(crate) use self::resume::{ResumeOptions, ResumedSource, StartChoice};
use crate::cluster::ownership::ApplyError;
use crate::services::{DEFAULT_ACTIVATION, NodeServices};

pub(crate) struct SourceCommands {
    services: Arc<NodeServices>,
    /// The plan against which the command was checked.
    pub(crate) plan: Arc<Plan>,
}

impl SourceCommands {
    /// # Errors
    /// The format level is too low, or this node cannot read the latest change.
    pub(crate) async fn new(services: &Arc<NodeServices>, command: &str) -> Result<Self, ClassifiedError> {
        services.catch_up_with_changes(DEFAULT_ACTIVATION.remaining()).await?;
        services.plans.format_level().require(FormatLevel::SOURCE_CHANGES, command)?;
        Ok(Self { services: Arc::clone(services), plan: services.plans.latest() })
    }

    /// The sources of events with these names, or all of them for `None`.
    pub(crate) fn select(&self, names: Option<&[String]>) -> Result<BTreeSet<SourceId>, ClassifiedError> {
        if self.services.kafka.is_none() {
            return Err(ClassifiedError::refused("this node has no --brokers, and only a Kafka topic can be stopped"));
        }
        let sources = &self.plan.sources;
        let Some(names) = names else {
            return Ok(sources.followed().filter(|(_, source)| !source.has_segments()).map(|(id, _)| id).collect());
        };

        let find = |name: &String| {
            let id = sources.id_of(name).filter(|id| !sources[*id].has_ended()).ok_or_else(|| self.unknown(name))?;
            let source = &sources[id];
            let advice = match source.derived() {
                _ if !source.has_segments() => return Ok(id),
                Some(derived) => format!("is derived, and stops and resumes with `{}`", derived.parent_name),
                None => "has a loader, which compares it with a new topic automatically; see `featuregrid tables`"
                    .to_owned(),
            };
            Err(ClassifiedError::invalid(format!("{} `{name}` {advice}", source.noun())))
        };
        names.iter().map(find).collect()
    }

    fn unknown(&self, name: &str) -> ClassifiedError {
        ClassifiedError::not_found(format!("there is no source `{name}`; available: {}", self.plan.sources.names()))
    }

    /// The sources that purging `name` concerns: those of that name which the definitions lack, and the sources that
    /// were derived from them.
    pub(crate) fn to_purge(&self, name: &str) -> Result<BTreeSet<SourceId>, ClassifiedError> {
        let sources = &self.plan.sources;
        let named = Vec::from_iter(sources.with_ids().filter(|(_, it)| it.name == name || it.stored_name() == name));
        if name.is_empty() || named.is_empty() {
            return Err(self.unknown(name));
        }
        let absent = BTreeSet::from_iter(named.iter().filter(|(_, it)| it.past.is_pending).map(|(id, _)| *id));
        if absent.is_empty() {
            let advice = "remove it from the definitions first; see docs/operate/sources.md";
            return Err(ClassifiedError::refused(format!("`{name}` is still in the active definitions; {advice}")));
        }

        let is_concerned = |id: &SourceId| absent.contains(id) || absent.contains(&sources.root_source(*id));
        Ok(sources.stored().map(|(id, _)| id).filter(is_concerned).collect())
    }

    /// Lets the janitor delete the stored past of these sources.
    pub(crate) async fn purge(&mut self, sources: BTreeSet<SourceId>) -> Result<(), ClassifiedError> {
        self.activate(SourceChange::Purge(sources)).await
    }

    /// An entry would cancel the running backfill. That is acceptable only for a repair, which begins again by itself.
    fn require_no_backfill(&self) -> Result<(), ClassifiedError> {
        match self.plan.requested_backfill() {
            Some(_) => Err(ClassifiedError::refused(
                "a backfill is running; wait until it has ended (`featuregrid status`), or end it with `featuregrid apply --cancel`",
            )),
            None => Ok(()),
        }
    }

    /// Puts the change into force. Tries again after an entry that has left the sources as they were.
    async fn activate(&mut self, change: SourceChange) -> Result<(), ClassifiedError> {
        loop {
            self.require_no_backfill()?;
            let definitions = self.services.plans.text(self.plan.index).to_string();
            let entry = ControlChange::Sources { definitions, change: change.clone() };
            let outcome = self.services.activate(&entry, self.plan.revision(), DEFAULT_ACTIVATION).await;
            if outcome == Err(ApplyError::Superseded) {
                self.services.catch_up_with_changes(DEFAULT_ACTIVATION.remaining()).await?;
            }

            let earlier = std::mem::replace(&mut self.plan, self.services.plans.latest());
            match outcome {
                Ok(_) => return Ok(()),
                Err(ApplyError::Superseded) if has_same_streams(&earlier, &self.plan) => {}
                Err(ApplyError::Superseded) => {
                    return Err(ClassifiedError::aborted("another command has changed the sources; try again"));
                }
                Err(ApplyError::Timeout(why)) => {
                    let advice = "check `featuregrid members` and the object store, then repeat the command";
                    return Err(ClassifiedError::timed_out(format!("nothing has changed: {why}; {advice}")));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

fn has_same_streams(earlier: &Plan, later: &Plan) -> bool {
    earlier.sources.iter().zip(&later.sources).all(|(one, other)| {
        (&one.topic, one.past.is_pending, one.stream()) == (&other.topic, other.past.is_pending, other.stream())
    })
}
