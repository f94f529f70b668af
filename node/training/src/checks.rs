//! Checks a spine (the requested keys and times) against the event history before any value is computed.
//!
//! `find` counts the rows whose values may be incomplete or may differ from the served ones, optionally after waiting
//! for the history to catch up. `judge` turns these findings into warnings or an error.
//!
//! A spine row may record a read that a cluster has served. Such a row has a token (the next offset of each partition)
//! and a control index (the version of the definitions). An import adds past events from files, and so changes what
//! such a read would return.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::bail;
use featuregrid_actors::training::TrainingMode;
use featuregrid_base::clock;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::completeness::{CompletenessCheck, IncompleteRows, history_end};
use crate::events::{EventInput, histories, replaced_tables};
use crate::restores::rows_before_restores;
use crate::served_imports::{ImportPass, OtherImportCause, ServedImports};
use crate::spine::Spine;
use crate::table_loads::{TableFindings, TableLoads};
use crate::versions::{rows_of_other_definitions, rows_served_partial, rows_served_while_staged};

/// The backoff between completeness checks, each of which may list the last days of the history.
const CHECKS: RetryPolicy = RetryPolicy { first: Duration::from_millis(250), max: Duration::from_secs(10) };

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum IncompletePolicy {
    /// Refuse rows with a token, and warn about rows that have only a time.
    Auto,
    /// Refuse both.
    Refuse,
    /// Warn, and compute the values from the available events.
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

impl Default for HistoryChecks {
    fn default() -> Self {
        Self { incomplete: IncompletePolicy::Auto, wait: Duration::ZERO, passes_max: 0, on_wait: |_| {} }
    }
}

/// What the checks found. The findings for several parts of a spine can be added up.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct HistoryFindings {
    /// The rows that are newer than the history. `None` unless the input is a single history, plus any table files.
    pub incomplete: Option<IncompleteRows>,
    /// The number of rows that were served under other definitions, by control index.
    pub other_definitions: BTreeMap<u64, usize>,
    /// The number of rows that may have been served with other imports than they are computed with, by cause.
    pub other_imports: BTreeMap<OtherImportCause, usize>,
    /// The number of rows with a feature that was served with partial coverage, but is computed from all events.
    served_partial: usize,
    /// The number of rows that were served while `apply` was loading a table whose new rows were still hidden.
    served_while_staged: usize,
    /// The number of rows from between a backup and its restore, by the text of their warning.
    before_restores: BTreeMap<String, usize>,
    /// The additional passes for rows whose imports were replaced. Always empty in a distributed run.
    #[serde(skip)]
    pub passes: Vec<ImportPass>,
    /// The rows that are older than the loaded data of a table.
    tables: TableFindings,
}

impl HistoryFindings {
    pub(crate) fn add(&mut self, other: Self) {
        if let Some(rows) = other.incomplete {
            self.incomplete.get_or_insert_default().add(rows);
        }
        for (index, rows) in other.other_definitions {
            *self.other_definitions.entry(index).or_default() += rows;
        }
        for (cause, rows) in other.other_imports {
            *self.other_imports.entry(cause).or_default() += rows;
        }
        for (text, rows) in other.before_restores {
            *self.before_restores.entry(text).or_default() += rows;
        }
        self.served_partial += other.served_partial;
        self.served_while_staged += other.served_while_staged;
        self.tables.add(other.tables);
    }

    /// Adds the warnings about rows whose computed values may differ from the served ones.
    fn warn_of_differences(&self, warnings: &mut Vec<String>) {
        warnings.extend(self.other_definitions.iter().map(|(index, rows)| {
            format!("{rows} rows were served under other definitions (control index {index}), or by a source that has since been replaced; their values may differ from the served ones")
        }));
        warnings.extend(self.other_imports.iter().map(|(cause, rows)| cause.warning(*rows)));
        warnings.extend(
            self.before_restores
                .iter()
                .map(|(text, rows)| format!("{rows} rows {text}; their values may differ from the served ones")),
        );
        if self.served_while_staged > 0 {
            warnings.push(format!(
                "{} rows were served while `apply` was loading a table; here they may see its new rows, so their values may differ from the served ones",
                self.served_while_staged
            ));
        }
        if self.served_partial > 0 {
            warnings.push(format!(
                "{} rows were served while a new feature had partial coverage; here it includes the earlier events too, so their values may differ from the served ones",
                self.served_partial
            ));
        }
    }
}

impl HistoryChecks {
    /// Runs the checks against each event history among `events`.
    ///
    /// # Errors
    /// The store does not answer, or an object is damaged.
    pub fn find(
        &self,
        plan: &Plan,
        spine: &Spine,
        events: &[EventInput],
        mode: TrainingMode,
    ) -> anyhow::Result<HistoryFindings> {
        // Tables that are given as files replace their history.
        let replaced = replaced_tables(plan, events);
        // Most checks are only valid if one history supplies everything except these tables.
        let is_only_event_input = events.len() == replaced.len() + 1;

        let mut findings = HistoryFindings::default();
        for reader in histories(events) {
            if is_only_event_input {
                let last_loads = TableLoads::read(plan, reader, &replaced)?.last_file_loads(plan);
                let check = CompletenessCheck::new(plan, mode, reader, &replaced).with_last_loads(last_loads);
                findings.incomplete = Some(self.wait_for(check, spine)?);
                findings.other_definitions = rows_of_other_definitions(plan, spine, reader)?;
                // Only this mode reproduces served values, by using just the events that were visible at each read.
                if mode == TrainingMode::AsKnown {
                    let imports = ServedImports::find(plan, spine, reader, self.passes_max)?;
                    findings.passes = imports.passes;
                    findings.other_imports = imports.other_imports;
                    findings.served_partial = rows_served_partial(plan, spine, reader)?;
                    findings.served_while_staged = rows_served_while_staged(plan, spine, reader)?;
                }
            }
            findings.before_restores.extend(rows_before_restores(plan, spine, mode, reader)?);
            // Read the loads after the wait, during which a first load may have ended.
            let loads = TableLoads::read(plan, reader, &replaced)?;
            findings.tables.add(loads.find(plan, spine, mode));
            findings.tables.add(loads.find_prolonged(plan, spine, reader)?);
        }
        Ok(findings)
    }

    /// Applies the policy to the findings, and returns the warnings.
    ///
    /// # Errors
    /// The policy refuses some rows. If they are newer than the history, the cause is an [`IncompleteRows`].
    pub fn judge(&self, findings: &HistoryFindings, events: &[EventInput]) -> anyhow::Result<Vec<String>> {
        let Some(reader) = histories(events).next() else { return Ok(Vec::new()) };

        let mut warnings = Vec::new();
        match &findings.incomplete {
            Some(incomplete) => {
                let policy = self.incomplete;
                let refused_rows = match policy {
                    IncompletePolicy::Auto => incomplete.by_token,
                    IncompletePolicy::Refuse => incomplete.count(),
                    IncompletePolicy::Allow => 0,
                };
                if refused_rows > 0 {
                    let advice =
                        format!("{} is behind the spine (use --wait 10m, or --incomplete allow)", reader.place());
                    return Err(anyhow::Error::new(incomplete.clone()).context(advice));
                }
                if incomplete.count() > 0 {
                    warnings.push(format!("{incomplete}; their values may lack events"));
                }
            }
            None if events.len() > 1 => warnings
                .push("with several --events, nothing checks that the event history covers the spine".to_owned()),
            // `find` always checks a history that is the only input, so these findings cover no part of a spine.
            None => {}
        }

        findings.warn_of_differences(&mut warnings);

        // Spine rows from before the first load of a source with `row_key`, whose earlier row versions are unknown.
        let rows = &findings.tables.unversioned;
        if rows.count() > 0 {
            if self.incomplete != IncompletePolicy::Allow {
                let advice = "the event history begins too late (pass older changes with --events SOURCE=PATH, or use --incomplete allow)";
                return Err(anyhow::Error::new(rows.clone()).context(advice));
            }
            warnings.push(format!("{rows}; their values have partial_coverage"));
        }

        // Spine rows that may need table rows which had expired before they were loaded.
        let expired = findings.tables.expired_lines();
        if !expired.is_empty() && self.incomplete != IncompletePolicy::Allow {
            bail!("{}, or --incomplete allow", expired.join("\n"));
        }
        let tables = &findings.tables;
        Ok([warnings, expired, tables.prolonged_lines(), tables.early_lines(), tables.unfollowed_lines()].concat())
    }

    /// Waits until the event history has the events of `source` before `until`, or before now, which become the rows of
    /// a spine. Returns a warning if it does not reach `until`.
    ///
    /// # Errors
    /// The store does not answer, or the policy refuses a history that does not reach `until`.
    pub(crate) fn await_events(
        &self,
        plan: &Plan,
        events: &[EventInput],
        source: SourceId,
        until: Option<Timestamp>,
    ) -> anyhow::Result<Option<String>> {
        let needed = until.unwrap_or_else(clock::wall);
        let end = self.await_history(plan, events, source, needed)?;
        let Some(end) = end.filter(|end| *end < needed && until.is_some()) else { return Ok(None) };

        let known = if end == Timestamp::MIN { String::new() } else { format!(", only until {end}") };
        let name = &plan.sources[source].name;
        let problem = format!("the event history of `{name}` is not complete until {needed}{known}");
        if self.incomplete == IncompletePolicy::Refuse {
            bail!("{problem}; choose an earlier --until, or use --wait 10m or --incomplete allow");
        }
        Ok(Some(format!("{problem}, so later events may have no row")))
    }

    /// Returns the [`history_end`] of `source`, as soon as it has reached `needed` or the time to wait is over.
    pub(crate) fn await_history(
        &self,
        plan: &Plan,
        events: &[EventInput],
        source: SourceId,
        needed: Timestamp,
    ) -> anyhow::Result<Option<Timestamp>> {
        let begin = Instant::now();
        let mut backoff = CHECKS.backoff();
        loop {
            let end = history_end(plan, events, source)?;
            let left = self.wait.saturating_sub(begin.elapsed());
            if end.is_none_or(|end| end >= needed) || left.is_zero() {
                return Ok(end);
            }
            std::thread::park_timeout(backoff.next_delay().min(left));
        }
    }

    fn wait_for(&self, mut check: CompletenessCheck<'_>, spine: &Spine) -> anyhow::Result<IncompleteRows> {
        let begin = Instant::now();
        let mut backoff = CHECKS.backoff();
        loop {
            let incomplete = check.run(spine)?;
            let left = self.wait.saturating_sub(begin.elapsed());
            if incomplete.count() == 0 || left.is_zero() {
                return Ok(incomplete);
            }

            let pause = backoff.next_delay();
            // Report the wait only before the first pause.
            if pause == CHECKS.first {
                (self.on_wait)(&incomplete);
            }
            std::thread::park_timeout(pause.min(left));
        }
    }
}
