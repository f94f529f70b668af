//! What goes into the event history, and when it was known. Knows no file format, no store and no clock.
//!
//! The history is the log again, read behind the state: by the rules of the same [`reader`](crate::decode), never further than
//! state is visible, so that it holds exactly the events that state has.

mod passage;
mod visibility;

pub use passage::{Passage, Step};
pub use visibility::Visibility;
