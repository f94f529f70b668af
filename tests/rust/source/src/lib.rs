//! Rules for the source text of the workspace, as tests: `names`, `comments`, `parameters`, `statements` and import
//! `circles`.
#![cfg(test)]

mod circles;
mod comments;
mod files;
mod names;
mod parameters;
mod statements;
mod syntax;

#[track_caller]
fn assert_none(advice: &str, breaches: &[String]) {
    assert!(breaches.is_empty(), "{advice}:\n{}\n", breaches.join("\n"));
}
