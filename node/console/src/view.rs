//! What pages are made of: their `frame`, small `parts`, `metadata`, `table`s, `charts`, and the `format` of values.
//!
//! All text is escaped by `maud`. No element has a `style` attribute, because the content security policy forbids it.

pub(crate) mod frame;
pub(crate) mod parts;
pub(crate) mod metadata;
pub(crate) mod table;
pub(crate) mod charts;
pub(crate) mod format;
