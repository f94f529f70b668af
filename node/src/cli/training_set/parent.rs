//! Support for programs that run `training-set` as a child process: progress and errors as JSON, and exiting together
//! with the parent.

use std::io::Write as _;
use std::sync::{Arc, Weak};
use std::time::Duration;

use clap::ValueEnum;
use featuregrid_base::remark;
use featuregrid_training::UnversionedRows;
use featuregrid_training::completeness::IncompleteRows;
use featuregrid_training::progress::TrainingProgress;
use featuregrid_training::spine::SpineTooLarge;
use serde_json::{Value as Json, json};

use crate::cli::child_process::end_with_stdin;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub(super) struct ParentProcessArguments {
    /// Print progress reports to stderr in this format.
    #[arg(long, value_enum)]
    progress: Option<ProgressFormat>,
    /// Exit when stdin is closed, for example because the parent process was killed.
    #[arg(long)]
    end_with_stdin: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ProgressFormat {
    /// Five lines a second, with the `records` that were read and how many of the `queries` were `evaluated`.
    Json,
}

impl ParentProcessArguments {
    /// Starts the threads that the flags ask for. Progress is printed until the result is dropped.
    #[expect(clippy::disallowed_methods, reason = "helpers of one command, which runs no node")]
    pub(super) fn start(&self) -> std::io::Result<Arc<TrainingProgress>> {
        if self.end_with_stdin {
            end_with_stdin()?;
        }

        let progress = Arc::default();
        if self.progress.is_some() {
            let progress = Arc::downgrade(&progress);
            std::thread::Builder::new().name("progress".to_owned()).spawn(move || print_progress(&progress))?;
        }
        Ok(progress)
    }

    /// Returns the callback that reports a wait for the event history.
    pub(super) fn on_wait(&self) -> fn(&IncompleteRows) {
        match self.progress {
            Some(ProgressFormat::Json) => {
                |rows| remark!("waiting, because {rows}\n{}", json!({"waiting": {"rows": rows.count()}}))
            }
            None => |rows| remark!("waiting, because {rows}"),
        }
    }
}

fn print_progress(progress: &Weak<TrainingProgress>) {
    let line = |progress: Arc<TrainingProgress>| {
        let TrainingProgress { records, queries, evaluated, .. } = &*progress;
        let counts = json!({"records": records.get(), "queries": queries.get(), "evaluated": evaluated.get()});
        format!("{}\n", json!({"progress": counts}))
    };

    while let Some(text) = progress.upgrade().map(line) {
        // Write each line in one call, so that the end of the process cannot truncate it.
        let written = std::io::stderr().write_all(text.as_bytes());
        if written.is_err() {
            return;
        }
        std::thread::park_timeout(PROGRESS_INTERVAL);
    }
}

/// Describes an error as JSON. The code `incomplete_history` covers spine rows that are newer than the event history
/// (`IncompleteRows`), or older than the first load of a source (`UnversionedRows`).
pub(super) fn error_report(error: &anyhow::Error) -> Json {
    let message = format!("{error:#}");
    if let Some(rows) = error.downcast_ref::<IncompleteRows>() {
        json!({"error": {
            "code": "incomplete_history", "message": message, "rows": rows.count(),
            "complete_until": rows.complete_until().map(|time| time.to_string()),
        }})
    } else if let Some(rows) = error.downcast_ref::<UnversionedRows>() {
        json!({"error": {
            "code": "incomplete_history", "message": message, "rows": rows.count(), "complete_until": null,
        }})
    } else if error.is::<SpineTooLarge>() {
        json!({"error": {"code": "failed", "reason": "spine_too_large", "message": message}})
    } else {
        json!({"error": {"code": "failed", "message": message}})
    }
}
