//! `featuregrid validate` and `schema`: compile definitions into a `Plan`, and report its contents and memory cost.
//!
//! Of the submodules, `plan` is the command that compares two versions, `largest_entity` prints the size bound of an
//! entity, and `preflight` checks a deployment.

mod largest_entity;
pub(super) mod plan;
mod preflight;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use featuregrid_base::{remark, say};
use featuregrid_lab::load::definitions::ServedDefinitions;
use featuregrid_protocol::definition::{self};
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{Plan, ViewPlan, copy_warnings};
use featuregrid_protocol::wire::v1::Description;
use featuregrid_server::client;
use serde_json::json;

use super::output::{OutputFormat, table};
use super::variables::OwnerArguments;

/// `featuregrid validate`
#[derive(Debug, clap::Args)]
pub(super) struct ValidateArguments {
    /// Definitions: YAML files, or folders of them.
    #[arg(required = true)]
    definitions: Vec<PathBuf>,
    #[command(flatten)]
    owner: OwnerArguments,
    /// Before a deployment, check that the cluster at this address would accept the definitions [env:
    /// FEATUREGRID_PREFLIGHT].
    ///
    /// Also checks the settings in FEATUREGRID_CONFIG and the environment, and fails if the cluster would refuse the
    /// file. An unreachable cluster is not an error.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "output")]
    preflight: Option<String>,
    /// Output format.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

/// Exit code 0 only if the definitions can be used.
pub(super) fn validate(arguments: &ValidateArguments) -> anyhow::Result<ExitCode> {
    let input = arguments.owner.input(arguments.definitions.clone());
    if let Some(address) = arguments.preflight.clone().or_else(|| std::env::var("FEATUREGRID_PREFLIGHT").ok()) {
        return super::block_on(async { preflight::run(&input, &address).await.map(|()| ExitCode::SUCCESS) });
    }

    let (plan, files) = match input.read().and_then(|files| Ok((files.plan()?, files))) {
        Ok(compiled) => compiled,
        Err(error) => {
            // Only mistakes in the definitions are printed as a result. `?` returns any other error.
            let mistakes: DefinitionErrors = error.downcast()?;
            return Ok(print_errors(&mistakes, "valid", arguments.output));
        }
    };

    match arguments.output {
        OutputFormat::Json => {
            let mut report = as_json(&plan);
            report["definitions"] = files.text().into();
            say!("{report}");
        }
        OutputFormat::Table => {
            show(&plan);
            for warning in warnings(&plan) {
                remark!("{}: warning: {warning}", input.name());
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the JSON schema of definitions.
pub(super) fn schema() -> ExitCode {
    say!("{}", definition::SCHEMA.trim_end());
    ExitCode::SUCCESS
}

/// Fetches a cluster's plan and its format level, which tells what operations all of its nodes support.
pub(super) async fn running(address: &str) -> anyhow::Result<(Plan, FormatLevel)> {
    served(address).await.map(|served| (served.plan, served.level))
}

pub(super) async fn served(address: &str) -> anyhow::Result<ServedDefinitions> {
    let mut client = client::admin(address, Duration::ZERO).await?;
    ServedDefinitions::fetch(&mut client).await.map_err(|error| error.context(address.to_owned()))
}

/// Prints definition errors. In JSON output, the member named `result_key` is `false`.
fn print_errors(mistakes: &DefinitionErrors, result_key: &str, output: OutputFormat) -> ExitCode {
    match output {
        OutputFormat::Table => remark!("{mistakes}"),
        OutputFormat::Json => {
            let list = mistakes.list.iter().map(|error| {
                json!({"file": error.file, "line": error.line, "column": error.column, "message": error.message})
            });
            let list: Vec<_> = list.collect();
            say!("{}", json!({result_key: false, "file": mistakes.file, "mistakes": list, "more": mistakes.more}));
        }
    }
    ExitCode::FAILURE
}

/// Name and largest entity size before and after, for each view of either plan.
fn memory<'p>(old: &'p Plan, new: &'p Plan) -> Vec<(&'p str, Option<u64>, Option<u64>)> {
    let removed = old.views.iter().filter(|view| new.view(&view.name).is_none());
    let mut views: Vec<&ViewPlan> = new.views.iter().chain(removed).collect();
    views.sort_by(|left, right| left.name.cmp(&right.name));
    let bytes = |plan: &Plan, name: &str| plan.view(name).map(|view| plan.largest_entity(view).bytes());
    views.into_iter().map(|view| (view.name.as_str(), bytes(old, &view.name), bytes(new, &view.name))).collect()
}

fn key_names(view: &ViewPlan) -> Vec<&str> {
    view.keys.iter().map(|(name, _)| name.as_str()).collect()
}

fn warnings(plan: &Plan) -> Vec<String> {
    [definition::warnings(plan), copy_warnings(plan)].concat()
}

fn as_json(plan: &Plan) -> serde_json::Value {
    let views = plan.views.iter().map(|view| {
        let largest = plan.largest_entity(view);
        let request = view.request.iter().map(|value| json!({"name": value.name, "type": ValueType::from(value.kind).to_string()}));
        json!({
            "request": request.collect::<Vec<_>>(), "name": view.name, "entity": view.entity, "keys": key_names(view), "source": plan.source_of(view).name,
            "features": view.results().count(), "tiles": largest.tiles(), "largest_entity_bytes": largest.bytes(),
            "largest_entity": largest_entity::as_json(plan, view),
            "files": plan.source_of(view).files().map(|files| json!({"connection": files.connection, "path": files.path})),
            "column_ids": view.measures.iter().map(|measure| format!("{:016x}", measure.id.0)).collect::<Vec<_>>(),
        })
    });

    let joined = plan
        .joined_views
        .iter()
        .map(|view| json!({"name": view.name, "keys": view.keys, "features": view.derived.len()}));
    let services = plan.services.iter().map(|service| json!({"name": service.name, "features": service.results.len()}));
    json!({
        "valid": true, "warnings": warnings(plan), "project": plan.project, "views": views.collect::<Vec<_>>(),
        "joined_views": joined.collect::<Vec<_>>(),
        "services": services.collect::<Vec<_>>(), "description": Description::from(plan),
    })
}

fn show(plan: &Plan) {
    let rows = plan.views.iter().map(|view| {
        let source = plan.source_of(view);
        // For a table, show the topic or the files that it is loaded from.
        let origin = if view.table.is_some() { source.origin() } else { source.name.clone() };
        let features = view.results().count().to_string();
        vec![view.name.clone(), view.entity.clone(), key_names(view).join(", "), origin, features]
    });
    table(&["view", "entity", "keys", "source", "features"], &rows.collect::<Vec<_>>());
    say!("");
    largest_entity::show(plan);

    let lookups = lookup_rows(plan);
    if !lookups.is_empty() {
        say!("");
        table(&["derived source", "from", "lookup", "view", "results", "wait"], &lookups);
    }

    if !plan.joined_views.is_empty() {
        let rows = plan.joined_views.iter().map(|view| {
            let joins: Vec<&str> = view.joins.iter().map(|join| plan.views[join.view].name.as_str()).collect();
            vec![view.name.clone(), view.keys.join(", "), joins.join(", "), view.derived.len().to_string()]
        });
        say!("");
        table(&["joined view", "keys", "joins", "features"], &rows.collect::<Vec<_>>());
    }

    if !plan.services.is_empty() {
        let rows = plan.services.iter().map(|service| vec![service.name.clone(), service.results.len().to_string()]);
        say!("");
        table(&["service", "features"], &rows.collect::<Vec<_>>());
    }
}

/// One row for each lookup of each derived source. A derived source extends the events of its parent source with
/// results that it looks up in views.
fn lookup_rows(plan: &Plan) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (source, derived) in plan.derivations().declared_derived() {
        for (index, lookup) in derived.lookups.iter().enumerate() {
            let results: Vec<&str> =
                derived.inputs.iter().filter(|input| input.lookup == index).map(|input| &*input.result).collect();
            let wait = if lookup.wait.0 == 0 { "-".to_owned() } else { lookup.wait.to_string() };
            let names = [&source.name, &derived.parent_name, &lookup.name, &lookup.view];
            rows.push(names.into_iter().cloned().chain([results.join(", "), wait]).collect());
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    const FRAUD: &str = include_str!("../../../simulations/src/workload/w1.yaml");

    fn compiled(text: &str, previous: Option<&Plan>) -> Plan {
        let index = ControlIndex(u64::from(previous.is_some()));
        definition::compile(text, "fraud.yaml", previous, index).unwrap_or_else(|mistakes| panic!("{mistakes}"))
    }

    #[test]
    fn summary_reports_entity_size_of_each_view() {
        let plan = compiled(FRAUD, None);
        let summary = as_json(&plan);
        let view = &summary["views"][0];
        assert_eq!((&view["features"], &view["keys"]), (&json!(30), &json!(["user_id"])));
        let tiles = plan.views[0].ladders[0].tiles_max(plan.sources[0].slack).sum::<i64>();
        assert_eq!(view["tiles"].as_i64(), Some(tiles));
        let bytes = view["largest_entity_bytes"].as_u64().unwrap_or_default();
        assert!((20_000..50_000).contains(&bytes), "{bytes}");
    }

    #[test]
    fn summary_lists_request_values() {
        let text =
            FRAUD.replacen("    features:\n", "    request: { amount: decimal(2), country: text }\n    features:\n", 1);
        let request = &as_json(&compiled(&text, None))["views"][0]["request"];
        let want = json!([{"name": "amount", "type": "decimal(2)"}, {"name": "country", "type": "text"}]);
        assert_eq!(*request, want);
    }

    #[test]
    fn a_longer_window_costs_more() {
        let old = compiled(FRAUD, None);
        let new = compiled(&FRAUD.replacen("windows: [5m, 1h, 24h]", "windows: [5m, 1h, 24h, 30d]", 1), Some(&old));
        let memory = memory(&old, &new);
        assert!(matches!(memory[..], [("user_spend", Some(before), Some(after))] if before < after), "{memory:?}");
    }
}
