//! The `featuregrid.v1.Tables` service: lists tables and derived sources, and loads a table on request.

use std::sync::Arc;

use featuregrid_access::AccessRole;
use featuregrid_actors::backfill::fills;
use featuregrid_actors::tables::LoadMode;
use featuregrid_protocol::plan::{ObjectKind, Plan};
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::tables_server::Tables;
use futures_util::TryFutureExt as _;
use tonic::{Request, Response, Status};

use super::rights::{CallerRights, SEEING};
use super::security::quotation_policy;
use super::service::deadline;
use crate::node::Node;

pub(super) struct TableService(pub(super) Arc<Node>);

#[tonic::async_trait]
impl Tables for TableService {
    async fn list_tables(
        &self,
        request: Request<v1::ListTablesRequest>,
    ) -> Result<Response<v1::ListTablesResponse>, Status> {
        let mut tables = self.0.tables.summarize(quotation_policy(&request)).await;
        let plan = self.0.router.plan();
        let rights = CallerRights::of(request.extensions(), &plan, SEEING);
        tables.retain(|table| rights.covers(kind_of(&plan, &table.name), &table.name));

        let derived_sources = self.0.derived.summarize().await;
        for mut derived in derived_sources {
            if !rights.covers(ObjectKind::Source, &derived.name) {
                continue;
            }
            let hidden = rights.hidden_names();
            for text in derived.warnings.iter_mut().chain([&mut derived.reason]) {
                *text = hidden.redact(text);
            }
            tables.push(derived);
        }
        Ok(Response::new(v1::ListTablesResponse { tables }))
    }

    async fn sync_table(&self, request: Request<v1::SyncTableRequest>) -> Result<Response<v1::TableSummary>, Status> {
        let v1::SyncTableRequest { ref table, compare, accept, prune, complete } = *request.get_ref();
        let roles = if compare || accept || prune || complete { &[AccessRole::Define] } else { SEEING };
        let plan = self.0.router.plan();
        let rights = CallerRights::of(request.extensions(), &plan, roles);
        let kind = kind_of(&plan, table);
        rights.require(kind, table)?;
        // The usual error lists all tables, which a caller with limited rights must not see.
        if rights.is_limited() && plan.sources.id_of(table).and_then(|source| plan.table_of(source)).is_none() {
            return Err(Status::not_found(format!("`{table}` is not a table")));
        }

        let deadline = deadline(&request);
        let sync = |mode| self.0.tables.sync(table, mode, quotation_policy(&request), deadline);
        // `Compare` checks the whole source against the table. `Accept` also loads a source that looks cut off or
        // wrong, and `Prune` also removes the rows that the files no longer have.
        let synced = match (accept, prune) {
            (true, true) => sync(LoadMode::Accept).and_then(|_| sync(LoadMode::Prune)).await,
            (true, false) => sync(LoadMode::Accept).await,
            (false, true) => sync(LoadMode::Prune).await,
            (false, false) => sync(if compare { LoadMode::Compare } else { LoadMode::Requested }).await,
        };

        let mut summary = synced?;
        if complete {
            self.0.tables.complete(table, deadline).await?;
            summary = sync(LoadMode::Requested).await?;
        }
        let has_changed_rows = summary.last_load.is_some_and(|load| load.changed + load.deleted > 0);
        if has_changed_rows && !rights.is_limited() {
            summary.warnings.extend(fills::advice_after_load(&plan, table));
        }
        Ok(Response::new(summary))
    }
}

/// The kind of object whose rights apply. A table counts as a view, but a source with `row_key` does not, because a
/// view of another owner may have the same name.
fn kind_of(plan: &Plan, table: &str) -> ObjectKind {
    if plan.sources.id_of(table).is_some_and(|source| plan.sources.has_row_key(source)) {
        ObjectKind::Source
    } else {
        ObjectKind::View
    }
}
