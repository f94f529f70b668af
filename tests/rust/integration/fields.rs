//! Tests of how fields are read: `examples` runs the cases and the page on input through `eval`, and `node` follows
//! keys, headers and reasons through a running node.

mod examples;
mod node;
