//! The `Import` and `PutImportFile` calls. A dry run checks the import and lists its stored files, the client sends the
//! others, and a last call begins the backfill.
//!
//! The imported past of a source consists of time *intervals*. A *plain* import replaces all of them, `--from` replaces
//! a span of time, and `--append` adds an interval at the end. The *index* of an import lists its files.

mod upload;

use std::sync::Arc;
use std::time::Duration;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_actors::backfill::{ImportProposal, LackingEvents};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_files::import::{find_source, put_file, stored_rows};
use featuregrid_protocol::codec;
use featuregrid_protocol::definition::is_backfill_within;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::import::{ImportId, ImportIndex, ImportInterval, ImportedPast};
use featuregrid_protocol::plan::{ObjectKind, Plan, SourcePlan};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use tonic::Code;

pub(super) use self::upload::put;
use super::apply::{carry_out, has_repaired_since, in_force, redacted};
use super::rights::{CallerRights, SEEING};
use super::service::event_micros;
use crate::cluster::ownership::ActivationDeadline;
use crate::node::Node;
use crate::planning::{ChangePlanner, PlannedImport};
use crate::services::DEFAULT_ACTIVATION;

/// The beginning of the refusal that the command `import` waits out.
pub const BACKFILL_IS_RUNNING: &str = "a backfill is running";

pub(super) async fn import(
    node: &Node,
    caller: &CallerIdentity,
    request: v1::ImportRequest,
) -> Result<v1::ImportResponse, ClassifiedError> {
    node.services.catch_up_with_changes(DEFAULT_ACTIVATION.remaining()).await?;
    let served = node.plans.latest();
    CallerRights::new(caller, &served, &[AccessRole::Define]).require(ObjectKind::Source, &request.source)?;
    let rights = CallerRights::new(caller, &served, SEEING);

    let mut reply = loop {
        let latest = node.plans.latest();
        match check_or_begin(node, &rights, Arc::clone(&latest), request.clone()).await {
            // An automatic backfill has interfered without changing the definitions, so retry.
            Err(error) if error.code() == Code::Aborted && has_repaired_since(node, &latest) => {}
            reply => break reply.map_err(|error| redacted(error, &rights))?,
        }
    };

    if let Some(change) = &mut reply.change {
        rights.restrict_change(change);
    }
    Ok(v1::ImportResponse { refusal: rights.hidden_names().redact(&reply.refusal), ..reply })
}

/// Validates an import and, unless this is a dry run, begins its backfill. Repeating an import is harmless.
///
/// After the checks of the interval and the files, there are three cases: a backfill is already running, the import is
/// already in force, or a new backfill is planned. The first two start nothing, and `in_force` only describes the
/// served version for the reply.
async fn check_or_begin(
    node: &Node,
    rights: &CallerRights<'_>,
    served: Arc<Plan>,
    request: v1::ImportRequest,
) -> Result<v1::ImportResponse, ClassifiedError> {
    let source = find_source(&served, node.plans.format_level(), &request.source)?;
    let index: ImportIndex = codec::decode(&request.index).map_err(ClassifiedError::invalid)?;
    let proposal = proposal(node, &request, &index)?;
    let id = proposal.id;
    let last_erasure = served.erasures.last_index().0;
    if !request.dry_run && request.last_erasure < last_erasure {
        return Err(ClassifiedError::refused("keys were erased while the files were sent; repeat the import"));
    }

    let earlier = served.sources[source].past.import.as_ref();
    let is_imported = |past: Option<&ImportedPast>| past.is_some_and(|past| is_repetition(&request, &proposal, past));
    // A repeated append would overlap itself, so a repetition is not checked. A running backfill is handled below.
    if !is_imported(earlier) && served.requested_backfill().is_none() {
        check_interval(&request, &proposal, earlier)?;
    }

    let stored_files =
        check_files_and_store_index(node, &request, served.sources[source].stored_name(), id, &index).await?;
    let mut response = v1::ImportResponse { stored_files, last_erasure, ..v1::ImportResponse::default() };

    // A running backfill is acceptable only if it belongs to this very import.
    if let Some(running) = served.requested_backfill() {
        let is_same = running.request.import.as_ref().is_some_and(|import| (import.source, import.id) == (source, id));
        if !is_same || !is_imported(running.target.sources[source].past.import.as_ref()) {
            return Err(backfill_is_running(node, rights, &served));
        }
        response.change = Some(v1::ApplyResponse { backfills: true, ..in_force(node, &served, &running.target) });
        return Ok(response);
    }

    let planner = ChangePlanner::new(&node.services);
    // Count the dead letters that were replayed into this time since it was imported. Importing the same rows again
    // replaces those events, so it has an effect. An append replaces nothing.
    let replayed = match request.append {
        true => 0,
        false => planner.count_replayed(&served, source, proposal.from..proposal.until).await?,
    };
    if is_imported(earlier) && replayed == 0 {
        let change = Some(in_force(node, &served, &served));
        return Ok(v1::ImportResponse { is_in_force: true, change, ..response });
    }

    let planned = planner.plan_import(Arc::clone(&served), source, proposal, index, request.allow_gap);
    let PlannedImport { seam, replaced_rows, mut change } = planned.await?;
    if replayed > 0
        && let Ok(change) = &mut change
    {
        change.warnings.push(format!(
            "the files also replace {replayed} events that were replayed since the last import of their time range; any that are missing from the files are no longer included"
        ));
    }

    // The *seam* is where the imported events end and the cluster's own events begin.
    response.safe_after_micros = event_micros(seam.newest_missing).filter(|_| proposal.replaces_all());
    response.safe_until_micros = seam.safe_until().map(|time| time.0);
    response.last_hour_events = seam.last_hour_events;
    response.replaced_rows = replaced_rows;

    let deadline = match request.stall_timeout_millis {
        0 => DEFAULT_ACTIVATION,
        millis => ActivationDeadline::after_stall(Duration::from_millis(millis)),
    };
    match change {
        Err(error) if request.dry_run && error.is_permanent() => response.refusal = error.to_string(),
        change => response.change = Some(carry_out(node, rights, change?, request.dry_run, deadline).await?),
    }
    Ok(response)
}

/// Whether `past` is already what the import would make of it.
fn is_repetition(request: &v1::ImportRequest, proposal: &ImportProposal, past: &ImportedPast) -> bool {
    // A plain import still has an effect if there are other intervals for it to drop.
    let is_plain = !request.append && proposal.replaces_all();
    let drops_others = is_plain && past.intervals().len() != 1;
    // The same rows may be known to lack more or less than before, if they come from another copy of a history.
    let changes_gap = request.is_history && proposal.changes_gap(past, request.allow_gap);
    proposal.is_part_of(past) && !drops_others && !changes_gap
}

/// Lists the stored files of an import, each by the number of its first row. Unless this is a dry run, all files must
/// be stored, and the index is then stored with them.
async fn check_files_and_store_index(
    node: &Node,
    request: &v1::ImportRequest,
    stored_name: &str,
    id: ImportId,
    index: &ImportIndex,
) -> Result<Vec<u64>, ClassifiedError> {
    let stored = stored_rows(&*node.objects, stored_name, id).await?;
    if !request.dry_run {
        if let Some(row) = index.files.iter().map(|file| file.first_row).find(|row| !stored.contains(row)) {
            return Err(ClassifiedError::refused(format!("the file with row {row} is not stored; repeat the import")));
        }
        // The key without a row number is that of the index.
        let key = ObjectKey::Import(stored_name.to_owned(), id, None);
        put_file(&*node.objects, key, request.index.clone()).await?;
    }
    Ok(stored.into_iter().collect())
}

/// The refusal of an import during another backfill. Cancelling is suggested only to a caller who may do so.
fn backfill_is_running(node: &Node, rights: &CallerRights<'_>, served: &Plan) -> ClassifiedError {
    let may_cancel =
        rights.scope().is_none_or(|scope| is_backfill_within(served, &node.plans.text(served.index), scope));
    let otherwise = if may_cancel { ", or end it with `featuregrid apply --cancel`" } else { "" };
    ClassifiedError::refused(format!(
        "{BACKFILL_IS_RUNNING}; see its progress in `featuregrid status`, and wait for it with a long enough --wait{otherwise}"
    ))
}

fn proposal(node: &Node, request: &v1::ImportRequest, index: &ImportIndex) -> Result<ImportProposal, ClassifiedError> {
    if request.append || request.from_micros.is_some() {
        node.plans.format_level().require(FormatLevel::IMPORT_INTERVALS, "an import with --append or --from")?;
    }

    // A missing time means the beginning of time.
    let time = |micros: Option<i64>| micros.map_or(Timestamp::MIN, Timestamp);
    let gap = |newest| LackingEvents { oldest: time(request.oldest_lacking_micros), newest: Timestamp(newest) };
    let proposal = ImportProposal {
        id: ImportId::of(&request.index),
        from: time(request.from_micros),
        until: index.until,
        rows: index.rows(),
        oldest: time(request.oldest_micros),
        newest: index.newest(),
        oldest_in_files: time(request.oldest_row_micros),
        newest_in_files: Timestamp(request.newest_row_micros),
        lacking: LackingEvents::within(time(request.from_micros)..index.until, request.newest_lacking_micros.map(gap)),
        // Complete means that the source had no earlier events. The API assumes so if the oldest time is not stated.
        is_complete: request.complete || request.oldest_micros.is_none(),
    };

    let ImportProposal { from, until, rows, oldest, newest, .. } = proposal;
    let problem = if rows == 0 {
        "the import has no rows".to_owned()
    } else if until > clock::wall() {
        format!("--until {until} is in the future; set it to the end of the files")
    } else if !(from <= oldest && oldest <= newest && newest < until) {
        format!("the import has events outside the range from {from} to {until}")
    } else {
        return Ok(proposal);
    };
    Err(ClassifiedError::invalid(problem))
}

/// Checks that the import leaves no gap after the earlier intervals, and that an append overlaps none of them.
fn check_interval(
    request: &v1::ImportRequest,
    &ImportProposal { from, until, .. }: &ImportProposal,
    earlier: Option<&ImportedPast>,
) -> Result<(), ClassifiedError> {
    let source = &request.source;
    let problem = match earlier.map(ImportedPast::until) {
        None if from > Timestamp::MIN => format!(
            "`{source}` has no import yet, and the first import replaces all events before --until, including those in the topic; export the full history, and omit --from"
        ),
        Some(end) if from > end => format!(
            "the import of `{source}` ends at {end}, so no import would cover the time from there to --from {from}; use --append, or --from {end}"
        ),
        Some(end) if request.append && from < end => format!(
            "the import of `{source}` already extends to {end}, with different rows; to replace the time before {until}, use --from instead of --append"
        ),
        _ => return Ok(()),
    };
    Err(ClassifiedError::refused(problem))
}

/// The imported intervals of all sources.
pub(super) fn intervals(plan: &Plan) -> Vec<v1::ImportedInterval> {
    let describe = |source: &SourcePlan, interval: &ImportInterval| v1::ImportedInterval {
        source: source.name.clone(),
        from_micros: event_micros(interval.from),
        until_micros: interval.until.0,
        rows: interval.rows(),
        newest_micros: event_micros(interval.newest).filter(|_| interval.rows() > 0),
        has_gap: interval.gap.is_some(),
        import: interval.id.0,
    };
    let imports = plan.sources.event_sources().filter_map(|source| Some((source, source.past.import.as_ref()?)));
    imports.flat_map(|(source, import)| import.intervals().map(move |interval| describe(source, interval))).collect()
}
