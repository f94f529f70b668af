//! The `featuregrid.v1.Tables` service.

use std::sync::Arc;

use featuregrid_actors::tables::LoadMode;
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::tables_server::Tables;
use tonic::{Request, Response, Status};

use super::service::deadline;
use crate::node::Node;
use crate::tables::SyncError;

pub(super) struct TableService(pub(super) Arc<Node>);

#[tonic::async_trait]
impl Tables for TableService {
    async fn list_tables(&self, _: Request<v1::ListTablesRequest>) -> Result<Response<v1::ListTablesResponse>, Status> {
        Ok(Response::new(v1::ListTablesResponse { tables: self.0.tables.summarize().await }))
    }

    async fn sync_table(&self, request: Request<v1::SyncTableRequest>) -> Result<Response<v1::TableSummary>, Status> {
        let mode = match request.get_ref() {
            v1::SyncTableRequest { accept: true, .. } => LoadMode::Accept,
            v1::SyncTableRequest { compare: true, .. } => LoadMode::Compare,
            _ => LoadMode::Requested,
        };
        let synced = self.0.tables.sync(&request.get_ref().table, mode, deadline(&request)).await;
        synced.map(Response::new).map_err(|error| match error {
            SyncError::Unknown { .. } => Status::not_found(error.to_string()),
            SyncError::Refused(_) | SyncError::Halted(_) => Status::failed_precondition(error.to_string()),
            SyncError::Timeout(_) => Status::deadline_exceeded(error.to_string()),
        })
    }
}
