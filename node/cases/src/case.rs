//! Parses and runs one test case of feature definitions, or updates its expected values. A case consists of input
//! records, and of reads with their expected results.

use std::sync::Arc;

use featuregrid_protocol::plan::{Plan, ServiceResult};
use featuregrid_protocol::yaml::YamlNode;

use crate::document::{CaseEntry, CaseMistake, by_keys, entries, entries_of};
use crate::edit::EditedText;
use crate::evidence;
use crate::expectation::{FeatureExpectation, ViewExpectation};
use crate::read::CaseRead;
use crate::record::{ACCEPTED, CaseRecord};
use crate::replay::{CaseReplay, EvaluatedView, ReplayedRecord};
use crate::report::{CaseFailure, CaseReport};

pub(crate) struct TestCase<'y> {
    entry: CaseEntry<'y>,
    records: Vec<CaseRecord>,
    reads: Vec<CaseRead<'y>>,
}

impl<'y> TestCase<'y> {
    /// Parses all cases of a file.
    pub(crate) fn all(plan: &Plan, root: &'y YamlNode) -> Result<Vec<Self>, CaseMistake> {
        let [section] = by_keys(entries(root)?, "key of a case file", ["cases"])?;
        let cases = entries_of(section)?;
        if cases.is_empty() {
            return Err(CaseMistake::new(root.at, "the file has no cases; write each under `cases`, below its name"));
        }
        cases.into_iter().map(|entry| Self::parse(plan, entry)).collect()
    }

    fn parse(plan: &Plan, entry: CaseEntry<'y>) -> Result<Self, CaseMistake> {
        let [events, rows, reads_section] =
            by_keys(entries(entry.value)?, "key of a case", ["events", "rows", "reads"])?;
        let mut records = Vec::new();
        for section in [events, rows].into_iter().flatten() {
            records.extend(CaseRecord::all(plan, section)?);
        }

        let read_nodes = reads_section.map(CaseEntry::items).transpose()?.unwrap_or_default();
        if read_nodes.is_empty() {
            return Err(
                entry.mistake("the case has no expectations; add `reads`, each with `as_of`, `keys` and `expect`")
            );
        }
        let reads = read_nodes.iter().map(|node| CaseRead::parse(plan, node)).collect::<Result<_, _>>()?;
        Ok(Self { entry, records, reads })
    }

    pub(crate) fn run(&self, plan: &Arc<Plan>) -> Result<CaseReport, CaseMistake> {
        let replay = CaseReplay::new(plan, &self.records)?;
        let mut failures: Vec<_> = replay.records.iter().filter_map(unexpected_outcome).collect();
        for read in &self.reads {
            for expected in &read.expected {
                failures.extend(differences(&replay, expected, &replay.evaluate(read, expected.view)?));
            }
        }
        Ok(CaseReport { name: self.entry.name.to_owned(), line: self.entry.at.line, failures })
    }

    /// Writes the actual values over blank or wrong expectations. Changes nothing if a record has an unexpected
    /// outcome, because the values would then record that mistake.
    pub(crate) fn update(&self, plan: &Arc<Plan>, text: &mut EditedText<'_>) -> Result<(), CaseMistake> {
        let replay = CaseReplay::new(plan, &self.records)?;
        if replay.records.iter().any(|record| unexpected_outcome(record).is_some()) {
            // The case still runs, to report any mistake in its reads.
            return self.run(plan).map(drop);
        }

        for read in &self.reads {
            for expected in &read.expected {
                let readings = replay.evaluate(read, expected.view)?.readings;
                // A view that lists no features gets all of them. `part.written` formats a value or a status as YAML.
                if expected.features.is_empty() {
                    let all = plan.reads().readable(expected.view).results().zip(&readings);
                    let members = all.map(|(name, reading)| format!("{name}: {}", expected.part.written(reading)));
                    text.fill_map(expected.entry, &members.collect::<Vec<_>>());
                }
                for feature in expected.unmet(&readings) {
                    text.set(feature.entry, &expected.part.written(&readings[feature.result]));
                }
            }
        }
        Ok(())
    }
}

/// The failure for a record whose outcome, such as accepted or late, is not the one written in the case.
fn unexpected_outcome(ReplayedRecord { written, outcome, problem, .. }: &ReplayedRecord<'_>) -> Option<CaseFailure> {
    if *outcome == written.expected_outcome {
        return None;
    }

    let advice = (*outcome != ACCEPTED).then(|| format!("if that is intended, write `$outcome: {outcome}` in it"));
    Some(CaseFailure {
        line: written.at.line,
        message: format!("the record has the outcome {outcome}, expected {}", written.expected_outcome),
        details: problem.iter().cloned().chain(advice).collect(),
    })
}

fn differences(replay: &CaseReplay<'_>, expected: &ViewExpectation<'_>, found: &EvaluatedView) -> Vec<CaseFailure> {
    let view = expected.entry.name;
    if expected.features.is_empty() {
        let message =
            format!("there are no expected values for {view}; write its features with their values, or use --update");
        return vec![CaseFailure { line: expected.entry.at.line, message, details: Vec::new() }];
    }

    let failure = |&FeatureExpectation { entry, result }: &FeatureExpectation<'_>| CaseFailure {
        line: entry.at.line,
        message: format!("{view}:{} {}", entry.name, expected.part.difference(entry.value, &found.readings[result])),
        details: evidence::behind(replay, found, ServiceResult { view: expected.view, result }),
    };
    expected.unmet(&found.readings).map(failure).collect()
}
