//! Checks a spine against the event history before values are computed, and waits for the history if asked to.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::bail;
use featuregrid_actors::training::TrainingMode;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::plan::Plan;
use serde::{Deserialize, Serialize};

use crate::completeness::{CompletenessCheck, IncompleteRows};
use crate::events::{EventInput, histories, replaced_tables};
use crate::served_imports::{ImportPass, OtherImportCause, ServedImports};
use crate::spine::Spine;
use crate::table_loads::{TableFindings, TableLoads};
use crate::versions::{rows_of_other_definitions, rows_served_partial};

/// A check may list the last days of the history.
const CHECKS: RetryPolicy = RetryPolicy { first: Duration::from_millis(250), max: Duration::from_secs(10) };

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum IncompletePolicy {
    /// Refuse rows with a token, and warn about rows with a time alone.
    Auto,
    /// Refuse both.
    Refuse,
    /// Warn, and compute the values from the events that are there.
    Allow,
}

#[derive(Clone, Copy, Debug)]
pub struct HistoryChecks {
    pub incomplete: IncompletePolicy,
    /// How long to wait until the event history covers all rows.
    pub wait: Duration,
    /// How many further passes over the events may reproduce the rows whose imports were replaced.
    pub passes_max: usize,
    /// Called when the waiting begins.
    pub on_wait: fn(&IncompleteRows),
}

/// What the checks found. Those of the parts of a spine add up.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct HistoryFindings {
    /// `None` unless the events are one history, and files of tables.
    pub incomplete: Option<IncompleteRows>,
    /// The rows by the control index that served them.
    pub other_definitions: BTreeMap<u64, usize>,
    /// The rows that are computed with other imports than they may have been served with.
    pub other_imports: BTreeMap<OtherImportCause, usize>,
    /// The rows with a feature that was served with partial coverage, and has all events here.
    served_partial: usize,
    /// Only a single process has some.
    #[serde(skip)]
    pub passes: Vec<ImportPass>,
    tables: TableFindings,
}

impl HistoryFindings {
    pub(crate) fn add(&mut self, other: Self) {
        if let Some(rows) = other.incomplete {
            self.incomplete.get_or_insert_default().add(rows);
        }
        other
            .other_definitions
            .into_iter()
            .for_each(|(index, rows)| *self.other_definitions.entry(index).or_default() += rows);
        other.other_imports.into_iter().for_each(|(cause, rows)| *self.other_imports.entry(cause).or_default() += rows);
        self.served_partial += other.served_partial;
        self.tables.add(other.tables);
    }
}

impl HistoryChecks {
    /// # Errors
    /// The store does not answer, or an object is damaged.
    pub fn find(
        &self,
        plan: &Plan,
        spine: &Spine,
        events: &[EventInput],
        mode: TrainingMode,
    ) -> anyhow::Result<HistoryFindings> {
        let replaced = replaced_tables(plan, events);
        let mut findings = HistoryFindings::default();
        for reader in histories(events) {
            if events.len() == replaced.len() + 1 {
                findings.incomplete =
                    Some(self.wait_for(CompletenessCheck::new(plan, spine, mode, reader, &replaced))?);
                findings.other_definitions = rows_of_other_definitions(plan, spine, reader)?;
                if mode == TrainingMode::AsKnown {
                    let ServedImports { passes, other_imports } =
                        ServedImports::find(plan, spine, reader, self.passes_max)?;
                    let served_partial = rows_served_partial(plan, spine, reader)?;
                    findings = HistoryFindings { other_imports, served_partial, passes, ..findings };
                }
            }
            findings.tables.add(TableLoads::read(plan, reader, &replaced)?.find(plan, spine, mode));
        }
        Ok(findings)
    }

    /// Returns the warnings.
    ///
    /// # Errors
    /// The policy refuses some rows. If they are newer than the history, the cause is an [`IncompleteRows`].
    pub fn judge(&self, findings: &HistoryFindings, events: &[EventInput]) -> anyhow::Result<Vec<String>> {
        let Some(reader) = histories(events).next() else { return Ok(Vec::new()) };
        let mut warnings = Vec::new();
        match &findings.incomplete {
            None if events.len() == 1 => {}
            None => warnings
                .push("with several --events, nothing checks that the event history covers the spine".to_owned()),
            Some(incomplete) => {
                let refused = match self.incomplete {
                    IncompletePolicy::Auto => incomplete.by_token,
                    IncompletePolicy::Refuse => incomplete.count(),
                    IncompletePolicy::Allow => 0,
                };
                if refused > 0 {
                    let advice =
                        format!("{} is behind the spine (use --wait 10m, or --incomplete allow)", reader.place());
                    return Err(anyhow::Error::new(incomplete.clone()).context(advice));
                }
                warnings
                    .extend((incomplete.count() > 0).then(|| format!("{incomplete}; their values may lack events")));
            }
        }
        warnings.extend(findings.other_definitions.iter().map(|(index, rows)| {
            format!("{rows} rows were served under other definitions (control index {index}); their values may differ from the served ones")
        }));
        warnings.extend(findings.other_imports.iter().map(|(cause, rows)| cause.warning(*rows)));
        warnings.extend((findings.served_partial > 0).then(|| format!(
            "{} rows were served while a new feature had partial coverage; here it has the earlier events too, so their values may differ from the served ones",
            findings.served_partial
        )));
        if let Some(rows) = Some(&findings.tables.unversioned).filter(|rows| rows.count() > 0) {
            if self.incomplete != IncompletePolicy::Allow {
                let advice = "the event history begins too late (pass older changes with --events SOURCE=PATH, or use --incomplete allow)";
                return Err(anyhow::Error::new(rows.clone()).context(advice));
            }
            warnings.push(format!("{rows}; their values have partial_coverage"));
        }
        let expired = findings.tables.expired_lines();
        if !expired.is_empty() && self.incomplete != IncompletePolicy::Allow {
            bail!("{}, or --incomplete allow", expired.join("\n"));
        }
        Ok([warnings, expired, findings.tables.early_lines()].concat())
    }

    fn wait_for(&self, mut check: CompletenessCheck<'_>) -> anyhow::Result<IncompleteRows> {
        let begin = Instant::now();
        let mut backoff = CHECKS.backoff();
        loop {
            let incomplete = check.run()?;
            let left = self.wait.saturating_sub(begin.elapsed());
            if incomplete.count() == 0 || left.is_zero() {
                return Ok(incomplete);
            }
            let pause = backoff.next_delay();
            if pause == CHECKS.first {
                (self.on_wait)(&incomplete);
            }
            std::thread::park_timeout(pause.min(left));
        }
    }
}
