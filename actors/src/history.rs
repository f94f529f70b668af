//! Determines the content of the event history: `segment` selects the events of one file, and `visibility` tracks when
//! they became visible. For readers, `extent` finds the gaps among the files. `merging` tells which files
//! compaction may join.
//!
//! The history reads the log a second time, with the same [`decode`](crate::decode) rules and never beyond the visible
//! offsets, so it holds exactly the events of the state.

mod extent;
mod merging;
mod segment;
mod visibility;

pub use extent::{HistoryExtent, HistoryGap, LostHistoryFile};
pub use merging::{can_merge, merged};
pub use segment::{HistorySegment, SegmentStep};
pub use visibility::VisibilityTracker;
