//! Stores the files of an import without their erased rows (`docs/internals/protocols.md`, X R4).
//!
//! Clients do not have the digests of erased keys, so the node replaces these rows, as an erasure does in stored files.
//! The import's index stays the same, so a repeated import is still recognized.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::ports::ObjectKey;
use featuregrid_archive::PastError;
use featuregrid_base::error::ClassifiedError;
use featuregrid_erasure::{ImportFileEraser, RewrittenObject};
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_files::import::{find_source, put_file};
use featuregrid_object_store::write::overwrite;
use featuregrid_protocol::codec;
use featuregrid_protocol::import::{ImportId, ImportIndex};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::wire::v1::PutImportFileRequest;

use crate::node::Node;
use crate::past::read_in_background;

/// The timeout for fetching a schema, and for replacing a file.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Stores one file, and returns the number of its erased rows.
pub(in crate::serve) async fn put(node: &Node, request: PutImportFileRequest) -> Result<u64, ClassifiedError> {
    if request.is_index && ImportId::of(&request.content).0 != request.import {
        return Err(ClassifiedError::invalid("the index does not match the import"));
    }

    let request = Arc::new(request);
    let row = (!request.is_index).then_some(request.first_row);
    let mut plan = node.plans.latest();
    let key = ObjectKey::Import(plan.sources.stored_name(&request.source).to_owned(), ImportId(request.import), row);
    let RewrittenObject { content, records: mut erased_rows } = without_erased_rows(node, &plan, &request).await?;
    if request.dry_run {
        return Ok(erased_rows);
    }
    put_file(&*node.objects, key.clone(), content).await?;

    // An erasure that has begun meanwhile may have listed the store before this file was there, so apply it here.
    while node.plans.latest().erasures.last_index() != plan.erasures.last_index() {
        plan = node.plans.latest();
        let rewritten = without_erased_rows(node, &plan, &request).await?;
        erased_rows = rewritten.records;
        if rewritten.content != request.content {
            overwrite(&*node.objects, &key, rewritten.content.into(), None, TIMEOUT).await?;
        }
    }
    Ok(erased_rows)
}

async fn without_erased_rows(
    node: &Node,
    plan: &Arc<Plan>,
    request: &Arc<PutImportFileRequest>,
) -> Result<RewrittenObject, ClassifiedError> {
    let source = find_source(plan, node.plans.format_level(), &request.source)?;
    let unchanged = || RewrittenObject { content: request.content.clone(), records: 0 };
    if request.is_index || plan.erasures.is_empty() {
        return Ok(unchanged());
    }
    // Finding erased rows needs the description of the columns, which older clients do not send.
    if request.columns.is_empty() {
        return Err(ClassifiedError::refused(
            "the cluster has erased keys; import with the same release that the cluster runs",
        ));
    }

    let ImportIndex { tables, .. } = codec::decode(&request.columns).map_err(ClassifiedError::invalid)?;
    let services = Arc::clone(&node.services);
    let schemas = SharedSchemas::new(move |needed| {
        Ok(services.runtime.block_on(services.schemas.wait_for(needed, Instant::now() + TIMEOUT))?)
    });

    let plan = Arc::clone(plan);
    let file = Arc::clone(request);
    let rewritten = read_in_background(move |_| {
        let eraser = ImportFileEraser { plan: &plan, source, tables: &tables, schemas: &schemas };
        eraser.rewrite(file.first_row, &file.content).map_err(PastError::of)
    });
    Ok(rewritten.await?.unwrap_or_else(unchanged))
}
