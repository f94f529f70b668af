//! The `Import` and `PutImportFile` calls. A dry run checks the import and lists its stored files, the client sends the
//! others, and a last call begins the backfill.

use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::clock;
use featuregrid_protocol::codec;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::{ImportId, ImportIndex, SourceImport};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::apply::{carry_out, change_status, in_force};
use super::service::event_micros;
use crate::backfill::{ChangeError, ChangeRequest, NewImport};
use crate::import::{put_file, stored_rows};
use crate::node::Node;

fn find_source(node: &Node, plan: &Plan, name: &str) -> Result<SourceId, Status> {
    let level = node.plans.format_level().require(FormatLevel::THREE, "an import");
    level.map_err(|too_low| Status::failed_precondition(too_low.to_string()))?;
    if plan.source_id(name).is_some_and(|source| plan.is_table(source)) {
        return Err(Status::invalid_argument(format!(
            "`{name}` is a table, which gets its rows from its topic or its files"
        )));
    }
    plan.source_id(name)
        .ok_or_else(|| Status::not_found(format!("there is no source `{name}`; available: {}", plan.source_names())))
}

pub(super) async fn put(node: &Node, request: v1::PutImportFileRequest) -> Result<(), Status> {
    let v1::PutImportFileRequest { source, import, first_row, content } = request;
    find_source(node, &node.plans.latest(), &source)?;
    let key = ObjectKey::Import(source, ImportId(import), Some(first_row));
    put_file(&*node.objects, key, content).await.map_err(|error| Status::unavailable(error.to_string()))
}

pub(super) async fn import(node: &Node, request: v1::ImportRequest) -> Result<v1::ImportResponse, Status> {
    let served = node.plans.latest();
    let source = find_source(node, &served, &request.source)?;
    let id = ImportId::of(&request.index);
    let index: ImportIndex =
        codec::decode(&request.index).map_err(|error| Status::invalid_argument(error.to_string()))?;
    if index.rows() == 0 {
        return Err(Status::invalid_argument("the import has no rows"));
    }
    if index.until > clock::wall() {
        return Err(Status::invalid_argument(format!(
            "--until {} is in the future; set it to the end of the files",
            index.until
        )));
    }
    let stored = stored_rows(&*node.objects, &request.source, id)
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let absent = index.files.iter().find(|file| !stored.contains(&file.first_row)).map(|file| file.first_row);
    let mut response =
        v1::ImportResponse { stored_files: stored.into_iter().collect(), ..v1::ImportResponse::default() };
    if let Some(row) = absent.filter(|_| !request.dry_run) {
        return Err(Status::failed_precondition(format!("the file with row {row} is not stored; repeat the import")));
    }
    let key = ObjectKey::Import(request.source, id, None);
    if !request.dry_run {
        put_file(&*node.objects, key, request.index).await.map_err(|error| Status::unavailable(error.to_string()))?;
    }
    if let Some(running) = served.backfill() {
        if !running.request.imports().any(|(of, import)| of == source && import.id == id) {
            return Err(Status::failed_precondition(
                "a backfill is running; wait for it (`featuregrid status`), or end it with `featuregrid apply --cancel`",
            ));
        }
        response.change = Some(v1::ApplyResponse { backfills: true, ..in_force(node, &served, &running.target) });
        return Ok(response);
    }
    if served.source(source).and_then(|source| source.past.import).is_some_and(|import| import.id == id) {
        return Ok(v1::ImportResponse {
            is_in_force: true,
            change: Some(in_force(node, &served, &served)),
            ..response
        });
    }
    let context = &node.backfills.context;
    let newest_row = Timestamp(request.newest_row_micros);
    let seam = context.examine_seam(&served, source, index.until, newest_row, request.allow_gap).await;
    let seam = seam.map_err(change_status)?;
    response.safe_after_micros = event_micros(seam.newest_missing);
    response.safe_until_micros = seam.safe_until().map(|time| time.0);
    response.last_hour_events = seam.last_hour_events;
    let newest_missing = if seam.files_end_early { index.until - Span::TICK } else { Timestamp::MIN };
    let import = SourceImport { id, until: index.until, rows: index.rows(), newest: index.newest(), newest_missing };
    let change = ChangeRequest {
        text: node.plans.text(served.index).to_string(),
        allow_gap: request.allow_gap,
        import: Some(NewImport { source, import, index }),
        ..ChangeRequest::default()
    };
    let planned = match seam.refusal().filter(|_| !request.allow_gap) {
        Some(why) => Err(ChangeError::Refused(why)),
        None => context.plan(Arc::clone(&served), &change).await,
    };
    match planned {
        Err(ChangeError::Refused(why)) if request.dry_run => response.refusal = why,
        planned => {
            response.change = Some(carry_out(node, planned.map_err(change_status)?, request.dry_run, None).await?)
        }
    }
    Ok(response)
}
