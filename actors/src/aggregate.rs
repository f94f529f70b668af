//! Accumulators: the aggregated state of one tile, and the feature values computed from it.
//!
//! A *tile* is the aggregate of one time slice of an entity. A tile has one *column* per measure, which is a filter and
//! an input value. Rows have a *total order*: by event time, then by their position in the source.
//!
//! Invariant: an accumulator is a function of the multiset of its inputs. All state is integral; a mean or variance is
//! rounded once, at read time.
//!
//! - `accumulator`, `cells`: fixed-size state, unpacked and packed into words.
//! - `collection`: variable-size state (rows, distinct values, quantiles, categories, wide totals).
//! - `answer`, `collected`, `last_n`, `anomaly`, `decay`, `moments`: computation of feature values.
//! - [`ratio`], `squares`, `wide`: exact arithmetic.

mod accumulator;
mod anomaly;
mod answer;
mod cells;
mod collected;
mod collection;
mod last_n;
pub(crate) mod decay;
pub(crate) mod moments;
pub mod ratio;
mod squares;
mod wide;

pub(crate) use accumulator::BasicStatistics;
pub use accumulator::{MeasureAccumulator, PositionedNumber};
pub use answer::{AnswerSpec, default};
pub(crate) use answer::{answer, basic_answer, compare_with_baseline};
pub use cells::narrow_bytes;
pub(crate) use cells::{BadRows, BasicSlots, CellForm, CellInput, CellShape, CellSpec};
pub(crate) use collected::row_value;
pub(crate) use collection::{
    CollectionItem, CollectionKind, TileCollections, ValueCollection, merge, put_text, take_text,
};
pub(crate) use last_n::last_n;
pub use squares::SumOfSquares;
