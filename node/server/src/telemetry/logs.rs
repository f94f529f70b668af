//! Structured logging to stderr: text on a terminal, one JSON object per line elsewhere.

use std::io::IsTerminal;

use clap::ValueEnum;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::FmtSpan;

/// The default of `FEATUREGRID_LOG`: `info` for featuregrid, `warn` for libraries.
const FILTER: &str = "warn,featuregrid=info";

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Text on a terminal, JSON elsewhere.
    #[default]
    Auto,
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts logging. `FEATUREGRID_LOG` sets the filter, in the syntax of `RUST_LOG` (`featuregrid=debug`).
///
/// A span is logged when it closes, with its fields and duration: batches, frames, reads and pushes at `debug`,
/// activations at `info`.
///
/// With `quiet`, the default filter is `warn`.
pub fn start(format: LogFormat, quiet: bool) {
    let default_filter = if quiet { "warn" } else { FILTER };
    let filter = EnvFilter::try_from_env("FEATUREGRID_LOG").unwrap_or_else(|_| EnvFilter::new(default_filter));
    let on_terminal = std::io::stderr().is_terminal();
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_span_events(FmtSpan::CLOSE)
        .with_target(false);
    let done = match (format, on_terminal) {
        (LogFormat::Json, _) | (LogFormat::Auto, false) => {
            lines.json().flatten_event(true).with_current_span(true).with_span_list(false).try_init()
        }
        (LogFormat::Text, _) | (LogFormat::Auto, true) => lines.with_ansi(on_terminal).try_init(),
    };
    if let Err(error) = done {
        tracing::debug!(%error, "logging is already initialized");
    }
}
