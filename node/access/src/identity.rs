//! A caller, with the rights of all its grants.
//!
//! A grant in the access file assigns roles to a subject (`to`), either for all objects or for those under `only`.

use std::sync::{Arc, LazyLock};

use featuregrid_protocol::plan::ObjectScope;
use hyper::http::Extensions;

use crate::limits::GrantLimits;
use crate::roles::{AccessRole, RoleSet};
use crate::rules::{AccessRules, GrantSubject};

pub(crate) static ANONYMOUS: LazyLock<Arc<CallerIdentity>> = LazyLock::new(|| {
    Arc::new(CallerIdentity { name: "anonymous".into(), roles: RoleSet::ALL, scopes: Default::default(), limits: None })
});

#[derive(Debug)]
pub struct CallerIdentity {
    pub name: Arc<str>,
    /// All roles of the caller, including those that it has only for some objects.
    pub roles: RoleSet,
    /// For each role, the objects to which it is restricted; `None` means no restriction. All are `None` if the access
    /// file has no `only`.
    scopes: [Option<Arc<ObjectScope>>; AccessRole::ALL.len()],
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
        let has_restricted_grants = !rules.names.is_empty();
        Arc::new(Self {
            name: name.into(),
            roles: grants().flat_map(|grant| grant.roles.iter()).collect(),
            scopes: AccessRole::ALL.map(|role| if has_restricted_grants { scope(role) } else { None }),
            limits: grants().find_map(|grant| Some((grant.to.clone(), grant.limits?))),
        })
    }

    /// The objects for which the caller has any of `roles`, or `None` if there is no restriction.
    #[must_use]
    #[inline]
    pub fn scope(&self, roles: &[AccessRole]) -> Option<Arc<ObjectScope>> {
        union(roles.iter().map(|role| &self.scopes[*role as usize]))
    }

    /// Whether the caller has `role` for all objects.
    #[must_use]
    pub fn has_unlimited(&self, role: AccessRole) -> bool {
        self.roles.contains(role) && self.scopes[role as usize].is_none()
    }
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
    fn an_empty_limit_is_refused() {
        for only in ["", "~", "{}", "[]", "ads", "{ owner: }", "{ views: [] }", "{ owner: '' }"] {
            assert!(identity(&[&format!("may: read, only: {only}")]).is_err(), "{only}");
        }
    }
}
