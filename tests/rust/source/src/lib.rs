//! Rules for the source text of the workspace, as tests: `names`, `parameters`, `statements` and import `circles`.
#![cfg(test)]

mod circles;
mod files;
mod names;
mod parameters;
mod statements;

#[track_caller]
fn assert_none(advice: &str, breaches: &[String]) {
    assert!(breaches.is_empty(), "{advice}:\n{}\n", breaches.join("\n"));
}
