//! Restricts a call to the objects that its caller has been granted. `replies` removes all other objects from replies,
//! and `hidden_names` removes their names from messages. `records` guards the raw records of shared topics and files.
//!
//! A name is checked before it is looked up, so that a hidden object and a missing one get the same error.

mod hidden_names;
mod records;
mod replies;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use axum::http::Extensions;
use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::plan::{ObjectKind, ObjectScope, Plan, ServiceResult};
use tonic::Status;

pub(super) use self::hidden_names::HIDDEN;
use self::hidden_names::HiddenNames;
pub(super) use self::records::RecordRights;
use crate::node::Node;

/// The roles that each let a caller see the definitions and the status of an object.
pub(super) const SEEING: &[AccessRole] = &[AccessRole::Read, AccessRole::Define, AccessRole::Operate];
/// Replaces a reason that may name the objects of other owners.
const WITHHELD: &str = "the details need a grant without `only`";

pub(super) struct CallerRights<'p> {
    identity: Arc<str>,
    roles: &'static [AccessRole],
    /// The granted objects, or `None` if the caller may access all.
    scope: Option<Arc<ObjectScope>>,
    plan: &'p Plan,
}

impl<'p> CallerRights<'p> {
    /// Any one of `roles` suffices for an object.
    pub(super) fn new(caller: &CallerIdentity, plan: &'p Plan, roles: &'static [AccessRole]) -> Self {
        Self { identity: Arc::clone(&caller.name), roles, scope: caller.scope(roles), plan }
    }

    pub(super) fn of(request: &Extensions, plan: &'p Plan, roles: &'static [AccessRole]) -> Self {
        Self::new(CallerIdentity::of(request), plan, roles)
    }

    pub(super) fn scope(&self) -> Option<&ObjectScope> {
        self.scope.as_deref()
    }

    pub(super) fn is_limited(&self) -> bool {
        self.scope.is_some()
    }

    /// Whether the caller's grants include an object, by its name or by its owner (the responsible team).
    pub(super) fn covers(&self, kind: ObjectKind, name: &str) -> bool {
        let Some(scope) = self.scope() else { return true };
        match self.plan.backfill() {
            // An object that a running backfill adds has its owner only in the backfill's target plan.
            Some(backfill) if self.plan.metadata.owner(kind, name).is_empty() => {
                scope.covers(&backfill.target, kind, name)
            }
            _ => scope.covers(self.plan, kind, name),
        }
    }

    /// Fails if a caller with limited rights names an object that is not granted or not served.
    pub(super) fn require(&self, kind: ObjectKind, name: &str) -> Result<(), Status> {
        if !self.is_limited() {
            return Ok(());
        }
        if self.covers(kind, name) {
            if self.plan.object_names(kind).contains(&name) {
                return Ok(());
            }
            let is_being_added = self.plans().any(|plan| plan.object_names(kind).contains(&name));
            let when = if is_being_added { " until the backfill has ended" } else { "" };
            return Err(Status::not_found(format!("there is no {} `{name}`{when}", kind.name())));
        }

        let roles = self.roles.iter().map(|role| role.name()).collect::<Vec<_>>().join(" or ");
        let scope = self.scope().map(ToString::to_string).unwrap_or_default();
        Err(self.denial(format_args!(
            "{roles} {} `{name:.200}`, or it does not exist; its grant is for {scope}",
            kind.name()
        )))
    }

    pub(super) fn denial(&self, action: impl Display) -> Status {
        Status::permission_denied(format!("{} may not {action}", self.identity))
    }

    /// Checks the names of a read. Each of `features` is `VIEW` or `VIEW:FEATURE`, and `service` may be empty.
    pub(super) fn require_read(&self, views: &[String], features: &[String], service: &str) -> Result<(), Status> {
        if !service.is_empty() {
            self.require(ObjectKind::Service, service)?;
        }
        for view in views {
            self.require(ObjectKind::View, view)?;
        }
        for entry in features {
            let (view, feature) = entry.split_once(':').unwrap_or((entry, ""));
            self.require_feature(view, feature)?;
        }
        Ok(())
    }

    /// Fails unless a feature is granted through its view or a service. An empty `feature` means the whole view.
    pub(super) fn require_feature(&self, view: &str, feature: &str) -> Result<(), Status> {
        match self.require(ObjectKind::View, view) {
            Err(_) if self.is_in_service(view, feature) => Ok(()),
            result => result,
        }
    }

    pub(super) fn sees_feature(&self, view: &str, feature: &str) -> bool {
        self.covers(ObjectKind::View, view) || self.is_in_service(view, feature)
    }

    /// Whether the caller may see the name of a source. Access to a view on the source is enough.
    pub(super) fn sees_source(&self, name: &str) -> bool {
        let plan = self.plan;
        let mut views = plan.views.iter().enumerate().filter(|(_, view)| plan.source_of(view).name == name);
        self.covers(ObjectKind::Source, name)
            || views.any(|(at, view)| {
                self.covers(ObjectKind::View, &view.name) || self.of_services().any(|result| result.view == at)
            })
    }

    fn is_in_service(&self, view: &str, feature: &str) -> bool {
        let view = self.plan.reads().readable_index(view);
        self.of_services().any(|result| Some(result.view) == view && self.plan.reads().result_name(result) == feature)
    }

    /// The features that the caller may access through granted services.
    fn of_services(&self) -> impl Iterator<Item = ServiceResult> {
        let services = self.plan.services.iter().filter(|service| self.covers(ObjectKind::Service, &service.name));
        services.flat_map(|service| service.results.iter().copied())
    }

    /// Why a partition is halted, if any is.
    pub(super) fn halt_reason(&self, node: &Node) -> Option<String> {
        node.progress
            .any_halted()
            .map(|why| if self.is_limited() { format!("a partition is halted; {WITHHELD}") } else { why })
    }

    /// Fails if a partition is halted or a source has a fault.
    pub(super) fn require_readable(&self, node: &Node) -> Result<(), ClassifiedError> {
        node.require_all_readable().map_err(|error| match self.is_limited() {
            true => error.map_message(|_| format!("a partition is halted or cannot be read; {WITHHELD}")),
            false => error,
        })
    }

    /// The served plan, and the target plan of a running backfill.
    fn plans(&self) -> impl Iterator<Item = &'p Plan> + use<'p> {
        [self.plan].into_iter().chain(self.plan.backfill().map(|backfill| &backfill.target))
    }

    /// Sorts all object names and topics into those that the caller may see and those to redact.
    pub(super) fn hidden_names(&self) -> HiddenNames<'p> {
        let mut hidden = BTreeSet::new();
        let mut visible = BTreeSet::new();
        if !self.is_limited() {
            return HiddenNames::new(&hidden, visible);
        }

        for plan in self.plans() {
            for kind in ObjectKind::ALL {
                // `object_names` omits an entity without views, which the metadata may still name.
                let with_metadata = plan.metadata.of_kind(kind).keys().map(String::as_str);
                for name in plan.object_names(kind).into_iter().chain(with_metadata) {
                    let names = if self.covers(kind, name) { &mut visible } else { &mut hidden };
                    names.insert(name);
                    if kind == ObjectKind::Source {
                        // A source's topic is as visible as the source. A derived source has no topic of its own.
                        let sources = plan.sources.iter().filter(|source| source.name == name && !source.is_derived());
                        names.extend(sources.map(|source| &*source.topic));
                    }
                }
            }

            // A granted view also reveals the names of its entity and its source.
            let views = plan.views.iter().filter(|view| self.covers(ObjectKind::View, &view.name));
            visible.extend(views.flat_map(|view| [&*view.entity, &plan.source_of(view).name]));
        }
        HiddenNames::new(&hidden, visible)
    }
}
