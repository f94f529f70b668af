//! The web console: read-only pages that are rendered from the answers of a node's gRPC API.
//!
//! ```text
//! request -> guard -> routes -> pages -> calls -> node
//!                                 |
//!                        definitions, lineage, view -> HTML
//! ```
//!
//! The console stores nothing but connections, so the node's access layer decides on every call. All links are
//! relative and only the last segment of a path counts, so that it works under any prefix of a proxy.

mod routes;
mod guard;
mod pages;
mod calls;
mod query;
mod error;
mod definitions;
mod lineage;
mod view;

pub use self::calls::{ConsoleChannel, ConsoleDialer, ConsoleSettings};
pub use self::routes::router;
