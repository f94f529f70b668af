//! The tile ladder, which evaluates windows in bounded memory. A *tile* aggregates one slice of time, and a *ladder*
//! has levels of tiles, from fine and recent to coarse and old.
//!
//! An entity's newest rows are *raw*, which means stored individually. At most 64 rows are raw, and none is older than
//! T - `slack_exact`, where T is the source's maximum event time and `slack_exact` is a fixed duration per source. Each
//! level has a *boundary*, a time that trails T. Every other row is in a tile of the finest level whose boundary is not
//! after the row's time.
//!
//! Invariant: the location of each row depends only on the set of rows and on T. Boundaries only move forward, so
//! arrival order has no effect.
//!
//! - `shape`, `bounds`: a ladder's layout, and its boundaries at T.
//! - `evaluation_time`: the effective time of a read.
//! - `group`, `pass`: evaluation of several windows in one pass.
//! - `session`, `units`: the edges of session and calendar windows.

mod bounds;
mod group;
mod evaluation_time;
mod pass;
mod session;
mod shape;
mod units;

pub(crate) use bounds::LadderBounds;
pub use evaluation_time::{AsOf, EvaluationTime, LookupTime, NewestEvents, requested_time, resolve};
pub(crate) use group::{WindowGroup, WindowTail};
pub(crate) use pass::{PassInterval, WindowPass, WindowResults};
pub(crate) use session::{SessionExtent, SessionPiece};
pub(crate) use shape::{CollectionSpec, ColumnInput, LadderShape, TableShape, WindowIndex};
