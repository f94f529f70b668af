//! Tests of the server that need generated workloads, the reference implementation or certificates.

mod node;
mod partition;
mod tls;
mod training;
