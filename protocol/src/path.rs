//! The steps of a path into a record.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PathStep {
    /// A member of an object.
    Name(String),
    /// An element of a list: 0 is the first, -1 the last.
    Index(i32),
}

impl PathStep {
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Name(name) => Some(name),
            Self::Index(_) => None,
        }
    }

    /// A path in the syntax of definitions: with dots where that is possible, else as a list.
    #[must_use]
    pub fn join(path: &[Self]) -> String {
        let unquoted_names: Option<Vec<&str>> =
            path.iter().map(|step| step.name().filter(|name| needs_no_quotes(name))).collect();
        if let Some(names) = unquoted_names
            && !names.is_empty()
        {
            return names.join(".");
        }

        let steps = path.iter().map(|step| match step {
            Self::Name(name) => format!("{name:?}"),
            Self::Index(index) => index.to_string(),
        });
        format!("[{}]", steps.collect::<Vec<_>>().join(", "))
    }
}

fn needs_no_quotes(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_-$/ ".contains(c))
}

/// Normalizes a column name against the changes that warehouses and spreadsheets make: trims it, converts it to lower
/// case, and replaces spaces and hyphens with underscores.
pub fn folded_name(name: &str) -> impl Iterator<Item = char> {
    name.trim().chars().flat_map(char::to_lowercase).map(|c| if c.is_whitespace() || c == '-' { '_' } else { c })
}
