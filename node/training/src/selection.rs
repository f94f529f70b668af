//! Resolves the views, service or features that the user has selected for a training set.
//!
//! The spine is the input table of entity keys and times.

use anyhow::{bail, ensure};
use featuregrid_protocol::plan::{Plan, ServiceResult};

#[derive(Clone, Copy, Debug)]
pub enum FeatureSelection<'a> {
    /// Whole views, in the order of the plan. An empty list stands for all whose join keys the spine has.
    Views(&'a [String]),
    Service(&'a str),
    /// Each is `VIEW:FEATURE` or `VIEW`.
    Features(&'a [String]),
}

#[derive(Debug, Default)]
pub(crate) struct SelectedResults {
    /// The views to compute, as indexes among all readable views. If empty, all whose join keys are spine columns.
    pub(crate) views: Vec<usize>,
    /// The output columns in order, or `None` for whole views in the order of the plan.
    pub(crate) ordered: Option<Vec<ServiceResult>>,
}

impl FeatureSelection<'_> {
    pub(crate) fn resolve(self, plan: &Plan) -> anyhow::Result<SelectedResults> {
        let results = match self {
            Self::Views(names) => {
                refuse_services(plan, names)?;
                let views = names.iter().map(|name| plan.reads().find_readable(name)).collect::<Result<_, _>>()?;
                return Ok(SelectedResults { views, ordered: None });
            }
            Self::Service(name) => plan.reads().results_of_service(name)?.to_vec(),
            Self::Features(entries) => results_of_entries(plan, entries)?,
        };
        Ok(SelectedResults { views: results.iter().map(|result| result.view).collect(), ordered: Some(results) })
    }
}

fn results_of_entries(plan: &Plan, entries: &[String]) -> anyhow::Result<Vec<ServiceResult>> {
    refuse_services(plan, entries)?;
    let mut results = Vec::new();
    for entry in entries {
        for result in plan.reads().results_of_entry(entry)? {
            let name = plan.reads().result_name(result);
            ensure!(!results.contains(&result), "--features {entry}: `{name}` is listed twice; remove one of them");
            results.push(result);
        }
    }
    Ok(results)
}

fn refuse_services(plan: &Plan, views: &[String]) -> anyhow::Result<()> {
    match views.iter().find(|name| plan.reads().readable_index(name).is_none() && plan.service(name).is_some()) {
        Some(name) => bail!("`{name}` is a feature service; write `--service {name}`"),
        None => Ok(()),
    }
}
