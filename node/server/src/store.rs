//! The object store as a whole: what a start requires of it (`restorable`), the check of all its objects (`verify`),
//! and copies (`copy`). `segment_logs` has the checks of table logs.

mod copy;
pub mod previous;
mod restorable;
pub mod restores;
mod segment_logs;
mod verify;

pub use self::copy::{CopyProgress, CopyReport, copy_store};
pub use self::restorable::{RestorableError, require_restorable};
pub use self::verify::{StoreVerification, verify_store};
