//! The rights to the raw records of a source, which other objects may read from the same topic or files.
//!
//! A right to the source itself is not enough, because any team that may read a topic can declare its own object on it.

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{DataPlace, Plan};
use tonic::Status;

use crate::node::Node;

pub(in crate::serve) struct RecordRights<'r> {
    node: &'r Node,
    caller: &'r CallerIdentity,
    source: &'r str,
    place: DataPlace,
}

impl<'r> RecordRights<'r> {
    pub(in crate::serve) fn new(node: &'r Node, caller: &'r CallerIdentity, plan: &'r Plan, source: SourceId) -> Self {
        let place = DataPlace::of_source(&plan.sources[plan.sources.root_source(source)]);
        Self { node, caller, source: &plan.sources[source].name, place }
    }

    /// Checks that the caller may see payloads and dead letters.
    pub(in crate::serve) fn require_reading(&self) -> Result<(), Status> {
        let Self { node, caller, place, .. } = self;
        let Some(scope) = caller.scope(&[AccessRole::Operate]) else { return Ok(()) };
        if caller.places(AccessRole::Read).covers(place) || node.plans.places().opens(place, &scope) {
            return Ok(());
        }
        Err(self.denial("see the raw records of", "`operate`", "`read`"))
    }

    /// Checks that the caller may append records in a call that needs `role`.
    pub(in crate::serve) fn require_appending(&self, role: AccessRole) -> Result<(), Status> {
        let Self { node, caller, place, .. } = self;
        let Some(scope) = caller.scope(&[role]) else { return Ok(()) };
        if caller.places(AccessRole::Push).covers(place) || node.plans.places().admits(place, &scope) {
            return Ok(());
        }
        Err(self.denial("append to the topic of", &format!("`{}`", role.name()), "`push`"))
    }

    /// Does not name the place, because the caller may not know the topic of a derived source.
    fn denial(&self, action: &str, role: &str, role_for_place: &str) -> Status {
        let key = match self.place {
            DataPlace::Topic(_) => "topics",
            DataPlace::Files(_) => "paths",
        };
        Status::permission_denied(format!(
            "{} may not {action} `{}`; that needs {role} for the object that first declared its topic or files, or {role_for_place} with `{key}` under `only`",
            self.caller.name, self.source
        ))
    }
}
