//! The tile ladder, which evaluates windows in bounded memory. A *tile* aggregates one slice of time, and a *ladder*
//! has levels of tiles, from fine and recent to coarse and old.
//!
//! Invariant: the location of each row is a function of the rows and T, the source's maximum event time. An entity's
//! newest rows (at most 64, not older than T - slack_exact) are raw. Every other row is in a tile of the first level
//! whose boundary it has not passed. Boundaries only move forward, so arrival order has no effect.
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
pub use evaluation_time::{AsOf, EvaluationTime, NewestEvents, requested_time, resolve};
pub(crate) use group::{WindowGroup, WindowTail};
pub(crate) use pass::{PassInterval, WindowPass, WindowResults};
pub(crate) use session::{SessionExtent, SessionPiece};
pub(crate) use shape::{CollectionSpec, ColumnInput, LadderShape, TableShape, WindowIndex};
