//! The `featuregrid.v1.Tables` service.

use std::sync::Arc;

use featuregrid_actors::tables::LoadMode;
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::tables_server::Tables;
use futures_util::TryFutureExt as _;
use tonic::{Request, Response, Status};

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
        Ok(Response::new(v1::ListTablesResponse { tables: self.0.tables.summarize(quotation_policy(&request)).await }))
    }

    async fn sync_table(&self, request: Request<v1::SyncTableRequest>) -> Result<Response<v1::TableSummary>, Status> {
        let v1::SyncTableRequest { ref table, compare, accept, prune } = *request.get_ref();
        let deadline = deadline(&request);
        let sync = |mode| self.0.tables.sync(table, mode, quotation_policy(&request), deadline);
        let synced = match (accept, prune) {
            (true, true) => sync(LoadMode::Accept).and_then(|_| sync(LoadMode::Prune)).await,
            (true, false) => sync(LoadMode::Accept).await,
            (false, true) => sync(LoadMode::Prune).await,
            (false, false) => sync(if compare { LoadMode::Compare } else { LoadMode::Requested }).await,
        };
        Ok(Response::new(synced?))
    }
}
