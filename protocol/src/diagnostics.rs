//! Errors in definitions and expressions: their text ([`mistake`]), their line and column ([`place`]), and suggestions
//! for misspelt names ([`suggest`]).

pub mod mistake;
pub(crate) mod place;
pub mod suggest;
