//! Reads the input of tables, which hold the current row of each key. `featuregrid_actors::tables` decides what to
//! load, and `featuregrid_server::tables` runs the loaders.
//!
//! | module | content |
//! |---|---|
//! | [`sources`] | reads the topic or the files of a table |
//! | [`rows`] | turns the rows of a file into records |

pub mod rows;
pub mod sources;
