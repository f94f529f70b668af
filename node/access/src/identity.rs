//! A caller, with the rights of all its grants.
//!
//! A grant in the access file assigns roles to a subject (`to`), either for all objects or for those under `only`.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use featuregrid_protocol::plan::{DeclaredPlaces, ObjectScope, PlaceRights, PlaceScope};
use hyper::http::Extensions;

use crate::limits::GrantLimits;
use crate::roles::{AccessRole, RoleSet};
use crate::rules::{AccessRules, GrantSubject, describe_only};

pub(crate) static ANONYMOUS: LazyLock<Arc<CallerIdentity>> = LazyLock::new(|| {
    Arc::new(CallerIdentity {
        name: "anonymous".into(),
        roles: RoleSet::ALL,
        scopes: Default::default(),
        places: Default::default(),
        limits: None,
    })
});

#[derive(Debug)]
pub struct CallerIdentity {
    pub name: Arc<str>,
    /// All roles of the caller, including those that it has only for some objects.
    pub roles: RoleSet,
    /// For each role, the objects to which it is restricted; `None` means no restriction. All are `None` if the access
    /// file has no `only`.
    scopes: [Option<Arc<ObjectScope>>; AccessRole::ALL.len()],
    /// For each role, the topics and paths that the caller's grants list. A grant without `only` lists none.
    places: [PlaceScope; AccessRole::ALL.len()],
    /// The `to` and the limits of the caller's first grant that has limits.
    pub(crate) limits: Option<(String, GrantLimits)>,
}

impl CallerIdentity {
    /// The caller of a request. On a port that needs no credential, it is anonymous and has all roles.
    #[must_use]
    pub fn of(request: &Extensions) -> &Self {
        request.get::<Arc<Self>>().unwrap_or_else(|| &ANONYMOUS)
    }

    #[must_use]
    pub fn anonymous() -> &'static Self {
        &ANONYMOUS
    }

    /// Combines the grants whose subject is this caller, as determined by `is_subject`.
    pub(crate) fn new(name: &str, rules: &AccessRules, is_subject: impl Fn(&GrantSubject) -> bool) -> Arc<Self> {
        let grants = || rules.grants.iter().filter(|grant| is_subject(&grant.subject));
        let scope = |role| union(grants().filter(|grant| grant.roles.contains(role)).map(|grant| &grant.scope));
        let places = |role| {
            let mut places = PlaceScope::default();
            grants().filter(|grant| grant.roles.contains(role)).for_each(|grant| places.extend(&grant.places));
            places
        };
        let has_restricted_grants = rules.grants.iter().any(|grant| grant.scope.is_some());
        Arc::new(Self {
            name: name.into(),
            roles: grants().flat_map(|grant| grant.roles.iter()).collect(),
            scopes: AccessRole::ALL.map(|role| if has_restricted_grants { scope(role) } else { None }),
            places: AccessRole::ALL.map(places),
            limits: grants().find_map(|grant| Some((grant.to.clone(), grant.limits?))),
        })
    }

    /// The objects for which the caller has any of `roles`, or `None` if there is no restriction.
    #[must_use]
    #[inline]
    pub fn scope(&self, roles: &[AccessRole]) -> Option<Arc<ObjectScope>> {
        union(roles.iter().map(|role| &self.scopes[*role as usize]))
    }

    #[must_use]
    pub fn places(&self, role: AccessRole) -> &PlaceScope {
        &self.places[role as usize]
    }

    /// `define` is the caller's scope for that role.
    #[must_use]
    pub fn place_rights<'r>(&'r self, define: &'r ObjectScope, declared: &'r DeclaredPlaces) -> PlaceRights<'r> {
        PlaceRights {
            declared,
            define,
            allowed: self.places(AccessRole::Define),
            shared: self.places(AccessRole::Read),
        }
    }

    /// The objects and places to which `role` is limited, or `None` if it is not.
    #[must_use]
    pub fn describe_limit(&self, role: AccessRole) -> Option<String> {
        Some(describe_only(self.scopes[role as usize].as_ref()?, self.places(role)))
    }

    /// Whether the caller has `role` for all objects.
    #[must_use]
    pub fn has_unlimited(&self, role: AccessRole) -> bool {
        self.roles.contains(role) && self.scopes[role as usize].is_none()
    }
}

/// A warning for each object in force that one of its definers could not declare as it is.
pub(crate) fn unshared_places(rules: &AccessRules, declared: &DeclaredPlaces) -> Vec<String> {
    let subjects: BTreeSet<&str> = rules.grants.iter().map(|grant| &*grant.to).collect();
    let mut warnings = Vec::new();
    for to in subjects {
        let is_subject =
            |subject: &GrantSubject| rules.grants.iter().any(|grant| grant.to == to && grant.subject == *subject);
        let caller = CallerIdentity::new(to, rules, is_subject);
        let Some(define) = caller.scope(&[AccessRole::Define]) else { continue };
        warnings.extend(
            caller
                .place_rights(&define, declared)
                .refusals()
                .map(|refusal| format!("an object keeps running, but cannot be changed: {to} may not {refusal}")),
        );
    }
    warnings
}

/// The union of scopes, where `None` means all objects. The union of no scopes is empty.
fn union<'s>(mut scopes: impl Iterator<Item = &'s Option<Arc<ObjectScope>>>) -> Option<Arc<ObjectScope>> {
    let Some(first) = scopes.next() else { return Some(Arc::default()) };

    // One unrestricted scope makes the union unrestricted, hence each `?`.
    let mut all = Arc::clone(first.as_ref()?);
    for scope in scopes {
        all = Arc::new(all.union(scope.as_ref()?));
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::AccessRole::{Define, Operate, Read};
    use super::*;

    fn identity(grants: &[&str]) -> anyhow::Result<Arc<CallerIdentity>> {
        let lines: Vec<_> = grants.iter().map(|grant| format!("{{ to: 'certificate:a', {grant} }}")).collect();
        let rules = AccessRules::parse("access.yaml".as_ref(), &format!("grants: [{}]", lines.join(", ")))?;
        Ok(CallerIdentity::new("a", &rules, |_| true))
    }

    #[test]
    fn grants_add_up_for_each_role_alone() {
        let caller =
            identity(&["may: [read, define], only: { owner: ads }", "may: read, only: { views: spend }"]).unwrap();
        assert_eq!(caller.scope(&[Read]).unwrap().to_string(), "owner `ads`, view `spend`");
        assert_eq!(caller.scope(&[Define, Operate]).unwrap().to_string(), "owner `ads`");
        let caller = identity(&["may: [read, define], only: { owner: ads }", "may: read"]).unwrap();
        assert_eq!([Read, Define, Operate].map(|role| caller.has_unlimited(role)), [true, false, false]);
    }

    #[test]
    fn places_come_only_from_grants_that_list_them() {
        let caller =
            identity(&["may: read", "may: [read, push], only: { topics: 'ads_*', paths: lake/ads/ }"]).unwrap();
        assert_eq!(caller.places(Read).to_string(), "topic `ads_*`, path `lake/ads`");
        assert!(caller.has_unlimited(Read) && caller.places(Define).is_empty());
        assert_eq!(*caller.scope(&[AccessRole::Push]).unwrap(), ObjectScope::default());
        for only in ["topics: 'a*b'", "topics: 'a, b'", "paths: lake/../x", "paths: /", "paths: 'lake/*.csv'"] {
            assert!(identity(&[&format!("may: read, only: {{ {only} }}")]).is_err(), "{only}");
        }
    }

    #[test]
    fn an_empty_limit_is_refused() {
        for only in ["", "~", "{}", "[]", "ads", "{ owner: }", "{ views: [] }", "{ owner: '' }"] {
            assert!(identity(&[&format!("may: read, only: {only}")]).is_err(), "{only}");
        }
    }
}
