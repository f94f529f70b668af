//! What pages are made of: their `frame`, small `parts`, `table`s, `charts`, and the `format` of numbers and times.
//!
//! All text passes through the escaping of `maud`. No element has a `style` attribute, which the policy forbids.

pub(crate) mod frame;
pub(crate) mod parts;
pub(crate) mod table;
pub(crate) mod charts;
pub(crate) mod format;
