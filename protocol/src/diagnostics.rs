//! Errors in definitions and expressions: their text ([`errors`]), their line and column ([`location`]), and
//! suggestions for misspelt names ([`suggest`]). [`quotation`] has the messages that quote input.

pub mod errors;
pub mod location;
mod lookalikes;
pub mod quotation;
pub mod suggest;
