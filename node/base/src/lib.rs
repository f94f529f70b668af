//! What the crates below `node` share.
//!
//! | module | content |
//! |---|---|
//! | [`log`] | the interface of the event log, its errors and retries |
//! | [`obstacles`] | what the process waits for |
//! | [`memory`] | the memory limit of the process |
//! | [`http_client`] | bounded calls of HTTP services |
//! | [`background`] | threads of low priority |
//! | [`crash`] | crash points for durability tests |
//! | [`output_file`] | files that appear complete or not at all |
//! | [`text_file`], [`reload`] | small text files; values that follow one, such as secrets |
//! | [`terminal`] | standard output of commands |
//! | [`clock`], [`entropy`] | time and random bytes |

pub mod background;
pub mod clock;
pub mod crash;
pub mod entropy;
pub mod http_client;
pub mod log;
pub mod memory;
pub mod obstacles;
pub mod output_file;
pub mod reload;
pub mod terminal;
pub mod text_file;
