//! Infrastructure shared by the crates in the `node` folder.
//!
//! | module | content |
//! |---|---|
//! | [`log`] | the interface of the event log, its errors and outages |
//! | [`tasks`] | supervised work in the background |
//! | [`retry`] | pauses between attempts |
//! | [`error`] | the kinds of errors, and their codes in gRPC |
//! | [`obstacles`] | what the process waits for |
//! | [`memory`] | the memory limit of the process |
//! | [`http_client`] | bounded calls of HTTP services |
//! | [`background`] | blocking work at low priority, and its cancellation |
//! | [`crash`] | crash points for durability tests |
//! | [`output_file`] | files that appear complete or not at all |
//! | [`text_file`], [`reload`] | small text files; values that are reloaded when their file changes, such as secrets |
//! | [`secrets`] | which names and values of settings may be printed |
//! | [`convert`] | values as JSON and protobuf |
//! | [`terminal`] | standard output of commands |
//! | [`clock`], [`entropy`] | time and random bytes |

pub mod background;
pub mod clock;
pub mod convert;
pub mod crash;
pub mod entropy;
pub mod error;
pub mod http_client;
pub mod log;
pub mod memory;
pub mod obstacles;
pub mod output_file;
pub mod reload;
pub mod retry;
pub mod secrets;
pub mod tasks;
pub mod terminal;
pub mod text_file;
