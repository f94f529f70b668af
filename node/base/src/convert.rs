//! Conversions of values from and to JSON ([`json`]) and protobuf ([`encode`]).
//!
//! What a read calls is `#[inline]`, because the profile `dev` leaves this crate unoptimized.

pub mod encode;
pub mod json;
