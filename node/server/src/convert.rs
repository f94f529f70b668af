//! Conversions of values from and to JSON ([`json`]) and protobuf ([`encode`]), and to `arrow`.

pub(crate) mod arrow;
pub mod encode;
pub mod json;
