//! What pages are made of: their `frame`, small `parts`, `metadata`, `table`s, `charts`, and the `format` of values.
//!
//! All text passes through the escaping of `maud`. No element has a `style` attribute, which the policy forbids.

pub(crate) mod frame;
pub(crate) mod parts;
pub(crate) mod metadata;
pub(crate) mod table;
pub(crate) mod charts;
pub(crate) mod format;
