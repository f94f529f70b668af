//! Checks a spine against the event history before values are computed, and waits for the history if asked to.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use featuregrid_actors::training::TrainingMode;
use featuregrid_protocol::plan::Plan;
use featuregrid_server::training::completeness::{CompletenessCheck, IncompleteRows};
use featuregrid_server::training::events::EventInput;
use featuregrid_server::training::events::replaced_tables;
use featuregrid_server::training::spine::Spine;
use featuregrid_server::training::table_loads::TableLoads;
use featuregrid_server::training::versions::rows_of_other_definitions;
use serde_json::{Value as Json, json};

use crate::cli::duration;

/// The pause between checks doubles within these bounds. A check may list the whole history.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(super) struct HistoryCheckArguments {
    /// What to do with rows that are newer than the event history. Event files are not checked.
    #[arg(long, value_enum, default_value = "auto")]
    incomplete: IncompletePolicy,
    /// How long to wait until the event history covers all rows, for example 10m.
    #[arg(long, value_parser = duration)]
    wait: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum IncompletePolicy {
    /// Refuse rows with a token, and warn about rows with a time alone.
    Auto,
    /// Refuse both.
    Refuse,
    /// Warn, and compute the values from the events that are there.
    Allow,
}

/// What the checks found and did not refuse.
pub(super) struct HistoryFindings {
    incomplete: IncompleteRows,
    other_definitions: BTreeMap<u64, usize>,
}

impl HistoryCheckArguments {
    /// Returns `None` unless the events are one history, and files of tables. A refusal has an [`IncompleteRows`] as its cause.
    pub(super) fn check(
        &self,
        plan: &Plan,
        spine: &Spine,
        events: &[EventInput],
        mode: TrainingMode,
    ) -> anyhow::Result<Option<HistoryFindings>> {
        let replaced = replaced_tables(plan, events);
        let history =
            events.iter().find_map(|input| if let EventInput::History(reader) = input { Some(reader) } else { None });
        let Some(reader) = history.filter(|_| events.len() == replaced.len() + 1) else {
            if events.iter().any(|input| matches!(input, EventInput::History(_))) {
                eprintln!("warning: with several --events, nothing checks that the event history covers the spine");
            }
            return Ok(None);
        };
        let incomplete = self.wait_for(CompletenessCheck::new(plan, spine, mode, reader, &replaced))?;
        let refused = match self.incomplete {
            IncompletePolicy::Auto => incomplete.by_token,
            IncompletePolicy::Refuse => incomplete.count(),
            IncompletePolicy::Allow => 0,
        };
        if refused > 0 {
            let advice = format!("{} is behind the spine (use --wait 10m, or --incomplete allow)", reader.place());
            return Err(anyhow::Error::new(incomplete).context(advice));
        }
        if incomplete.count() > 0 {
            eprintln!("warning: {incomplete}; their values may lack events");
        }
        let other_definitions = rows_of_other_definitions(plan, spine, reader)?;
        for (index, rows) in &other_definitions {
            eprintln!(
                "warning: {rows} rows were served under other definitions (control index {index}); their values may \
                 differ from the served ones"
            );
        }
        Ok(Some(HistoryFindings { incomplete, other_definitions }))
    }

    pub(super) fn check_tables(&self, plan: &Plan, spine: &Spine, loads: &TableLoads) -> anyhow::Result<()> {
        let expired = loads.expired_rows(plan, spine);
        if !expired.is_empty() && self.incomplete != IncompletePolicy::Allow {
            anyhow::bail!("{}, or --incomplete allow", expired.join("\n"));
        }
        expired.iter().chain(&loads.early_rows(plan, spine)).for_each(|line| eprintln!("warning: {line}"));
        Ok(())
    }

    fn wait_for(&self, mut check: CompletenessCheck<'_>) -> anyhow::Result<IncompleteRows> {
        let begin = Instant::now();
        let mut pause = PAUSE_MIN;
        loop {
            let incomplete = check.run()?;
            let left = self.wait.unwrap_or_default().saturating_sub(begin.elapsed());
            if incomplete.count() == 0 || left.is_zero() {
                return Ok(incomplete);
            }
            if pause == PAUSE_MIN {
                eprintln!("waiting, because {incomplete}");
            }
            std::thread::park_timeout(pause.min(left));
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

impl HistoryFindings {
    pub(super) fn add_to(&self, report: &mut Json) {
        report["incomplete_rows"] = json!(self.incomplete.count());
        report["rows_of_other_definitions"] = json!(self.other_definitions.values().sum::<usize>());
    }
}
