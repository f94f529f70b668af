//! Conversions of values from and to JSON ([`json`]) and protobuf ([`encode`]).

pub mod encode;
pub mod json;
