//! The roles that the access file can grant to callers. No role includes another.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRole {
    Read,
    Push,
    Define,
    Operate,
    Erase,
}

impl AccessRole {
    pub const ALL: [Self; 5] = [Self::Read, Self::Push, Self::Define, Self::Operate, Self::Erase];

    #[must_use]
    pub fn name(self) -> &'static str {
        ["read", "push", "define", "operate", "erase"][self as usize]
    }
}

/// A set of roles, with one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoleSet(u8);

impl RoleSet {
    pub(crate) const ALL: Self = Self((1 << AccessRole::ALL.len()) - 1);

    #[must_use]
    pub fn contains(self, role: AccessRole) -> bool {
        self.0 & (1 << role as u8) != 0
    }

    pub fn iter(self) -> impl Iterator<Item = AccessRole> {
        AccessRole::ALL.into_iter().filter(move |role| self.contains(*role))
    }
}

impl FromIterator<AccessRole> for RoleSet {
    fn from_iter<I: IntoIterator<Item = AccessRole>>(roles: I) -> Self {
        Self(roles.into_iter().fold(0, |set, role| set | (1 << role as u8)))
    }
}
