//! Shows the progress of a long-running command on stderr.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use featuregrid_base::remark;
use featuregrid_base::terminal::redraw_line;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// The pause between two lines of progress, unless they go to a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// A progress line that is redrawn in place on a terminal, and otherwise printed periodically.
pub(super) struct ProgressLine {
    shown: Instant,
    /// Whether a line is on the terminal, and must be erased on drop.
    is_drawn: bool,
}

impl Default for ProgressLine {
    fn default() -> Self {
        Self { shown: Instant::now(), is_drawn: false }
    }
}

impl ProgressLine {
    pub(super) fn show(&mut self, text: impl FnOnce() -> String) {
        let redraws = std::io::stderr().is_terminal();
        let interval = if redraws { REDRAW_INTERVAL } else { LINE_INTERVAL };
        if self.shown.elapsed() >= interval {
            self.shown = Instant::now();
            self.is_drawn = redraws;
            if redraws { redraw_line(&text()) } else { remark!("{}", text()) }
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.is_drawn {
            redraw_line("");
        }
    }
}
