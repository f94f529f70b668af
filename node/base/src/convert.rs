//! Conversions of values from and to JSON ([`json`]) and protobuf ([`encode`]).
//!
//! The functions on the read path are `#[inline]`, because the `dev` profile leaves this crate unoptimized.

pub mod encode;
pub mod json;
