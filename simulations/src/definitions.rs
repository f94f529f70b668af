//! Definitions with optional lines, for the scenarios that change them without a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition::next_plan;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, Nonce};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::ActivationPoint;

/// The optional parts that are present. A comment at the end of a line names the parts that the line needs.
#[derive(Clone, Debug)]
pub(crate) struct DefinitionParts(pub(crate) BTreeSet<&'static str>);

impl DefinitionParts {
    pub(crate) fn has(&self, part: &str) -> bool {
        self.0.contains(part)
    }

    pub(crate) fn toggled(&self, part: &'static str) -> Self {
        Self(&self.0 ^ &BTreeSet::from([part]))
    }

    pub(crate) fn select(&self, text: &str) -> String {
        let lines = text.lines().filter_map(|line| {
            let (line, parts) = line.split_once(" # ").unwrap_or((line, ""));
            parts.split_whitespace().all(|part| self.has(part)).then(|| line.trim_end())
        });
        Vec::from_iter(lines).join("\n")
    }
}

pub(crate) fn plan_after(previous: Option<&Plan>, change: ControlChange, at: &ActivationPoint) -> Arc<Plan> {
    let index = ControlIndex(previous.map_or(0, |plan| plan.index.0 + 1));
    let entry = ControlEntry { index, change, coordinator: Incarnation::default(), nonce: Nonce(0) };
    Arc::new(next_plan(previous, &entry, FormatLevel::NEWEST, at).unwrap_or_else(|errors| unreachable!("{errors}")))
}
