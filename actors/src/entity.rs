//! The state of an entity: one page per view and ladder. An entity is identified by its view and canonical key bytes,
//! independently of node and range.
//!
//! A *tile* is the aggregate of one time slice, and a *ladder* is a series of tiles, from fine and recent to coarse and
//! old. A *page* holds one entity's ladder. *Folding* merges aged tiles into coarser ones and drops expired ones.
//!
//! [`EntityPage::apply_row`] applies one row without consulting a clock, an index or another entity. Folding can happen
//! later, so two pages with the same rows may differ in memory. The difference is never visible, because every read and
//! encoding first folds the page to T(v): the maximum event time at the offsets v that have been applied.
//!
//! - `page`, `raw`, `tiles`, `rows`, `heap`: the memory layout.
//! - `append`, `apply_row`, `fold`, `weight`: adding rows, coarsening tiles, preventing overflow.
//! - `read`, `decayed`, `merge_cache`, `cell_cache`, `inspect`: window evaluation, its caches, and diagnostics.
//! - `canonical`, `cell`: the canonical encoding.
//! - `versions`: the page of a table. `changing_rows`: retractions.
//! - `remap`, `absorb`: conversion to a new plan, and the union of two pages.

mod absorb;
mod append;
mod canonical;
mod cell;
mod cell_cache;
mod changing_rows;
mod decayed;
mod fold;
mod heap;
mod inspect;
mod merge_cache;
mod page;
mod parts;
mod raw;
mod read;
mod remap;
mod rows;
mod tiles;
mod apply_row;
mod versions;
mod weight;

pub(crate) use append::append_row;
pub(crate) use apply_row::is_crowded;
pub(crate) use canonical::{decode, encode};
pub(crate) use changing_rows::UnmatchedRetraction;
pub(crate) use heap::PageHeap;
pub use inspect::{LastApplied, LevelFacts, PageFacts};
pub(crate) use page::{EntityPage, PageMemory, StandalonePage, has_key, initial_words, key_in, tail_words};
pub use parts::PartKind;
pub(crate) use parts::{PagePart, PartView};
pub(crate) use raw::IncomingRow;
pub(crate) use remap::{ColumnRemap, remap};
#[cfg(test)]
pub(crate) use rows::TileRows;
