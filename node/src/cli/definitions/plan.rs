//! `featuregrid plan`: what a change of the definitions would do.
//!
//! The new definitions are compared with old ones from files, or with those of a running cluster. A `Plan` is compiled
//! definitions. A cluster's format level tells which operations all of its nodes support.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::say;
use featuregrid_lab::load::definitions::ServedDefinitions;
use featuregrid_protocol::backfill::BackfillRequest;
use featuregrid_protocol::definition::{self, ChangeEffect, ChangeRefusal, DefinitionSet};
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::wire::v1::{ApplyRequest, ApplyResponse};
use featuregrid_server::client;
use serde_json::json;
use tonic::Code;

use super::{largest_entity, memory, print_errors};
use crate::cli::backfill::{ChangeArguments, changes_json, partial_as_json, show_changes};
use crate::cli::output::{OutputFormat, table};
use crate::cli::usage;
use crate::cli::variables::OwnerArguments;

/// `featuregrid plan`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct PlanArguments {
    /// Definitions (a YAML file or a folder). If you give only FILE, it is compared with the running cluster. If you
    /// also give NEW, FILE is the old version.
    #[arg(value_name = "FILE")]
    first: PathBuf,
    /// New definitions to compare with FILE. With --only, FILE and NEW together form the new definitions, and are
    /// compared with the running cluster.
    new: Vec<PathBuf>,
    #[command(flatten)]
    owner: OwnerArguments,
    /// Address of any node of the cluster.
    #[arg(long, default_value = crate::cli::ADDRESS)]
    address: String,
    #[command(flatten)]
    change: ChangeArguments,
    /// Output format.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

/// Exit code 0 only if the change is possible.
pub(in crate::cli) async fn run(arguments: PlanArguments) -> anyhow::Result<ExitCode> {
    let planned = match arguments.new.is_empty() || arguments.owner.only {
        true => compare_with_cluster(&arguments).await,
        false => compare_files(&arguments),
    };
    // Only mistakes in the definitions are printed as a result. `?` returns any other error.
    planned.or_else(|error| Ok(print_errors(&error.downcast()?, "possible", arguments.output)))
}

fn compare_files(
    PlanArguments { first: old_path, new: new_paths, owner, address, change, output }: &PlanArguments,
) -> anyhow::Result<ExitCode> {
    // An address other than the default means that --address was given.
    if address != crate::cli::ADDRESS {
        let why = "--address cannot be used with NEW; compare one file or folder with the cluster, or add --only\n";
        clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, why).exit();
    }
    ensure!(new_paths.len() == 1, "`plan` compares two files or folders; put the files of each version into a folder");

    let new_files = owner.input(new_paths.clone()).read()?.removing(&change.remove_source);
    let old_plan = owner.input(vec![old_path.clone()]).plan()?;
    let new_plan = match change.from_now {
        true => from_now(&new_files, &old_plan, FormatLevel::NEWEST)?,
        false if !change.replace.is_empty() => {
            let request =
                BackfillRequest { replace: change.replace.iter().cloned().collect(), ..BackfillRequest::default() };
            new_files.plan_backfill(&request, &old_plan, FormatLevel::NEWEST)?
        }
        false => new_files.plan_after(&old_plan, FormatLevel::NEWEST)?,
    };
    let planned = differences(&old_plan, &new_plan);
    print(&planned, &old_plan, Some(&new_plan), *output);

    let starts_empty = planned.changes.iter().any(|listed| listed.effect == ChangeEffect::FromActivation.name());
    if starts_empty && !change.from_now && *output == OutputFormat::Table {
        say!("\nif the cluster has past events, `apply` backfills features instead of starting them empty");
    }
    Ok(ExitCode::SUCCESS)
}

async fn compare_with_cluster(arguments: &PlanArguments) -> anyhow::Result<ExitCode> {
    let PlanArguments { first, new: more_paths, owner, address, change, output } = arguments;
    let files = owner.input([first].into_iter().chain(more_paths).cloned().collect()).load_and_warn()?;
    let served = super::served(address).await?;
    let request = ApplyRequest { dry_run: true, ..change.request(&files, served.level)? };

    // A caller who sees only some of the definitions cannot compile the new plan.
    let new_plan = match (!served.is_partial).then(|| target(&files.set, &served, &request)).transpose() {
        Ok(new_plan) => new_plan,
        // Only the cluster knows which sources have never accepted an event, and so may change in any key.
        Err(mistakes) => {
            let may_replace = request.backfill && served.level >= FormatLevel::SOURCE_CHANGES;
            if may_replace && let Ok(reply) = client::admin(address, Duration::ZERO).await?.apply(request).await {
                print(reply.get_ref(), &served.plan, None, *output);
                return Ok(ExitCode::SUCCESS);
            }
            return Err(mistakes.into());
        }
    };
    // Without a backfill, the changes can be computed locally, and the cluster only adds usage information.
    let local = match &new_plan {
        Some(new_plan) if !request.backfill => Some(differences(&served.plan, new_plan)),
        _ => None,
    };
    // Below this level, a node may not support a dry run without a backfill. The local result then serves as the reply.
    let may_lack_dry_runs = served.level < FormatLevel::FROM_NOW_DRY_RUNS;
    let reply = if may_lack_dry_runs && let Some(local) = &local {
        Ok(local.clone())
    } else {
        client::admin(address, Duration::ZERO).await?.apply(request).await.map(tonic::Response::into_inner)
    };

    let planned = match (reply.map_err(ClassifiedError::from), local) {
        (Ok(planned), _) => planned,
        // The cluster gave no verdict, so fall back to the local result.
        (Err(error), Some(mut local)) if [Code::PermissionDenied, Code::Unavailable].contains(&error.code()) => {
            local.warnings.push(format!("the cluster has not checked this change: {error}"));
            local
        }
        (Err(error), _) if *output == OutputFormat::Json && error.is_permanent() => {
            say!("{}", json!({"possible": false, "mistakes": [], "refusal": error.to_string()}));
            return Ok(ExitCode::FAILURE);
        }
        (Err(error), _) => return Err(error.into()),
    };
    print(&planned, &served.plan, new_plan.as_ref(), *output);
    Ok(ExitCode::SUCCESS)
}

/// Compiles the plan that the cluster would have after `request`.
fn target(files: &DefinitionSet, served: &ServedDefinitions, request: &ApplyRequest) -> Result<Plan, DefinitionErrors> {
    // With --only, the files replace just one owner's part of the served definitions.
    let all = files.applied_to(&served.text)?.removing(&request.remove_sources);
    if !request.backfill {
        return from_now(&all, &served.plan, served.level);
    }
    let rebuild = request.rebuild.iter().cloned().collect();
    let replace = request.replace_sources.iter().cloned().collect();
    let backfill = BackfillRequest { definitions: all.text().into(), rebuild, replace, ..BackfillRequest::default() };
    all.plan_backfill(&backfill, &served.plan, FormatLevel::NEWEST)
}

/// Compiles `files` as a change without a backfill, in which new features begin empty.
fn from_now(files: &DefinitionSet, old: &Plan, level: FormatLevel) -> Result<Plan, DefinitionErrors> {
    files
        .plan_from_now(old, level)
        .map_err(|(ChangeRefusal::Invalid(errors) | ChangeRefusal::NewSource(errors))| errors)
}

/// Computes locally what the reply to a dry run would list.
fn differences(old: &Plan, new: &Plan) -> ApplyResponse {
    ApplyResponse {
        changes: definition::changes(old, new).iter().map(Into::into).collect(),
        warnings: [definition::side_effects(old, new), definition::change_warnings(Some(old), new)].concat(),
        ..ApplyResponse::default()
    }
}

/// `new` is `None` for a caller that may not see all definitions.
fn print(planned: &ApplyResponse, old: &Plan, new: Option<&Plan>, output: OutputFormat) {
    let sizes = new.map(|new| memory(old, new)).unwrap_or_default();
    match output {
        OutputFormat::Json => {
            let views = sizes.iter().map(|(view, before, after)| {
                json!({
                    "view": view, "largest_entity_bytes_before": before, "largest_entity_bytes_after": after,
                    "largest_entity": new.and_then(|new| Some(largest_entity::as_json(new, new.view(view)?))),
                })
            });

            let memory: Vec<_> = views.collect();
            say!(
                "{}",
                json!({
                    "possible": true, "changes": changes_json(&planned.changes), "memory": memory,
                    "partial_features": partial_as_json(&planned.partial_features), "warnings": planned.warnings,
                    "usage": usage::as_json(&planned.usage),
                })
            );
        }
        OutputFormat::Table => {
            show_changes(planned);
            let Some(new) = new else { return };
            let rows = sizes.iter().map(|(view, before, after)| {
                let cell = |size: &Option<u64>| size.map_or_else(|| "-".to_owned(), |bytes| bytes.to_string());
                vec![(*view).to_owned(), cell(before), cell(after)]
            });
            table(&["view", "largest entity before (bytes)", "after"], &rows.collect::<Vec<_>>());
            say!("");
            largest_entity::show(new);
        }
    }
}
