//! How the command line and the console show the load of a table.

use std::fmt;

use super::v1::TableLoad;

impl fmt::Display for TableLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { loaded, changed, deleted, rejected, incomplete, .. } = self;
        write!(f, "{loaded} rows loaded, {changed} changed, {deleted} deleted, {rejected} rejected")?;
        if *incomplete > 0 { write!(f, ", {incomplete} without a declared column") } else { Ok(()) }
    }
}
