//! All operators over all window types: the reference page, and a test of every combination on a running node.
//!
//! ```text
//! catalogue      operators, window types, and the supported combinations
//! descriptions   texts of the reference page
//! page           the reference page, docs/reference/operators.md
//! verify         a node serves all combinations over gRPC, with late events and a restart; every value is compared
//! ```

mod catalogue;
mod descriptions;
mod page;
mod verify;

pub use catalogue::{WINDOW_TYPES, WindowType, combinations};
pub use page::markdown;
pub use verify::{OperatorVerification, verify};
