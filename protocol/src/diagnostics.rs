//! Errors in definitions and expressions: their text ([`errors`]), their line and column ([`location`]), and
//! suggestions for misspelt names ([`suggest`]).

pub mod errors;
pub mod location;
mod lookalikes;
pub mod suggest;
