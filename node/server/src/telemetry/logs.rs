//! Structured logging to stderr: text on a terminal, one JSON object per line elsewhere.

use std::io::IsTerminal;

use clap::ValueEnum;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::FmtSpan;

/// The default of `FEATUREGRID_LOG`: `info` for featuregrid, `warn` for libraries.
const FILTER: &str = "warn,featuregrid=info";

/// No filter may silence the audit log.
const AUDIT: &str = "featuregrid_access::audit=info";

/// The old and new paths of moved modules. Log targets are module paths, and existing filters may still use the old
/// ones.
const MOVED_TARGETS: [(&str, &str); 11] = [
    ("featuregrid_server::serve::erase", "featuregrid_server::erasure::request"),
    ("featuregrid_server::serve::feast::read", "featuregrid_server::telemetry::traceparent"),
    ("featuregrid_server::serve::read::grpc", "featuregrid_server::telemetry::traceparent"),
    ("featuregrid_server::ingest::kafka", "featuregrid_kafka"),
    ("featuregrid_server::object_store", "featuregrid_object_store"),
    ("featuregrid_server::telemetry::obstacles", "featuregrid_base::obstacles"),
    ("featuregrid_node::cli::demo", "featuregrid_lab::load"),
    ("featuregrid_lab::demo", "featuregrid_lab::load"),
    ("featuregrid_lab::demo_modes", "featuregrid_lab::load"),
    ("featuregrid_lab::load::clients", "featuregrid_lab::load"),
    ("featuregrid_node::cli::selftest", "featuregrid_lab::selftest"),
];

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
    let configured = std::env::var("FEATUREGRID_LOG").ok();
    let parsed = configured.and_then(|text| EnvFilter::try_new(with_moved_targets(&text)).ok());
    let mut filter = parsed.unwrap_or_else(|| EnvFilter::new(default_filter));
    if let Ok(audit) = AUDIT.parse() {
        filter = filter.add_directive(audit);
    }

    let on_terminal = std::io::stderr().is_terminal();
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // On a full disk, the report of a failed write would panic.
        .log_internal_errors(false)
        .with_span_events(FmtSpan::CLOSE)
        .with_target(false);
    let initialized = match (format, on_terminal) {
        (LogFormat::Json, _) | (LogFormat::Auto, false) => {
            subscriber.json().flatten_event(true).with_current_span(true).with_span_list(false).try_init()
        }
        (LogFormat::Text, _) | (LogFormat::Auto, true) => subscriber.with_ansi(on_terminal).try_init(),
    };
    if let Err(error) = initialized {
        tracing::debug!(%error, "logging is already initialized");
    }

    // A panic is printed in several writes. Lock stderr, so that log lines of other threads do not interleave with
    // them.
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let _stderr_lock = std::io::stderr().lock();
        print_panic(panic);
    }));
}

/// Extends the filter: each directive that selects a moved module is repeated for the module's new path.
///
/// For example, `featuregrid_server::ingest::kafka=debug` adds `featuregrid_kafka=debug`.
fn with_moved_targets(filter: &str) -> String {
    // Split each directive into its target and the rest, such as `=debug`.
    let directives = filter.split(',').map(|text| text.split_at(text.find(['[', '=']).unwrap_or(text.len())));
    let mut directives: Vec<_> = directives.filter(|(target, _)| !target.is_empty()).collect();
    // If two added directives have the same target, the later one wins. So the more specific must come last.
    directives.sort_by_key(|(target, _)| target.len());

    let mut copies = String::new();
    for (target, rest) in directives {
        // A directive that already matches the new path needs no copy.
        for (old, new) in MOVED_TARGETS.into_iter().filter(|(_, new)| !new.starts_with(target)) {
            let submodule = match target.strip_prefix(old) {
                // The target is the moved module or one of its submodules.
                Some(submodule) => submodule,
                // The target is an ancestor of the moved module.
                None if old.starts_with(target) => "",
                None => continue,
            };
            copies += &format!("{new}{submodule}{rest},");
        }
    }
    copies + filter
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};

    use super::*;

    #[test]
    fn filters_with_earlier_paths_select_moved_modules() {
        for (filter, wanted) in [
            ("warn,featuregrid=debug", [true, true, true]),
            ("featuregrid_server=debug", [true, true, true]),
            ("featuregrid_server::ingest::kafka", [true, true, false]),
            ("featuregrid_server::ingest::kafka::client=debug", [true, false, false]),
            ("featuregrid_server::ingest=warn,featuregrid_server=debug", [false, false, true]),
            ("featuregrid_kafka=warn,featuregrid_server=debug", [false, false, true]),
            ("featuregrid_server::serve=debug,[read]=debug", [false, false, false]),
        ] {
            let subscriber = tracing_subscriber::fmt().with_env_filter(with_moved_targets(filter)).finish();
            let selected = tracing::subscriber::with_default(subscriber, || {
                [
                    enabled!(target: "featuregrid_kafka::client::diagnosis", Level::DEBUG),
                    enabled!(target: "featuregrid_kafka::consumer", Level::DEBUG),
                    enabled!(target: "featuregrid_object_store::local", Level::DEBUG),
                ]
            });
            assert_eq!(selected, wanted, "{filter}");
        }
    }
}
