//! Pauses (*holds*) the loaders of the tables that an erasure affects, on whichever nodes they run.
//!
//! A *loader* copies a table's source to its *table log*. While it is held, the log does not grow, so the erasure of
//! some keys can take effect exactly at the end of that log (`docs/internals/protocols.md`, section X, rule R7).

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Instant;

use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::erasure::{ErasureRequest, HeldTable};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;

use super::{CHECK_INTERVAL, NodeTables};
use crate::routing::{LoaderHold, LoaderHolder, TableReply, TableRequest};
use crate::services::REPLY_TIMEOUT;

impl NodeTables {
    /// Holds the loaders, and returns when this node has applied each table log to its end. The holds end when the plan
    /// changes, when [`Self::release_holds`] is called, or shortly after the deadline. A repeated call replaces this
    /// node's earlier holds.
    ///
    /// # Errors
    /// Aborted if `plan` is no longer the latest. Otherwise a table is halted, or not held by the deadline.
    pub async fn hold_for_erasure(
        &self,
        plan: &Plan,
        request: &ErasureRequest,
        deadline: Instant,
    ) -> Result<BTreeMap<SourceId, HeldTable>, ClassifiedError> {
        let mut holds = Vec::new();
        for table in plan.tables().filter(|table| plan.source_of(table).has_any_key(&request.join_keys)) {
            let source = plan.source_of(table);
            holds.push(async move {
                let held = tokio::time::timeout_at(deadline.into(), self.hold(plan, table.source, request, deadline));
                let late = "its loader has not paused in time; `featuregrid tables` shows what it is doing";
                match held.await.unwrap_or_else(|_| Err(ClassifiedError::timed_out(late))) {
                    Ok(held) => Ok((table.source, held)),
                    Err(error) => Err(error.context(format!("{} `{}`", source.noun(), source.name))),
                }
            });
        }
        try_join_all(holds).await.map(BTreeMap::from_iter)
    }

    /// Releases this node's holds. Must only be called when the erasure can no longer be activated.
    pub async fn release_holds(&self, plan: &Plan) {
        // If the plan has changed, each loader must stay held until its own node has the new plan.
        if self.services.plans.latest().index == plan.index && plan.tables().next().is_some() {
            // `count` only drives the requests to completion.
            self.ask_all(TableRequest::Release(self.holder(plan)), Instant::now() + REPLY_TIMEOUT).count().await;
        }
    }

    /// Warnings about the tables whose newer files contain erased keys.
    pub async fn erasure_warnings(&self) -> Vec<String> {
        let plan = self.services.plans.latest();
        let warnings = plan.tables().filter_map(|table| {
            let warning = self.services.segment_logs.of(table.source).last().cursor.ledger.erasure_warning()?;
            Some(format!("table `{}`: {warning}", table.name))
        });
        warnings.collect()
    }

    /// Retries until the table's loader is held and this node has applied its log.
    async fn hold(
        &self,
        plan: &Plan,
        table: SourceId,
        request: &ErasureRequest,
        deadline: Instant,
    ) -> Result<HeldTable, ClassifiedError> {
        let mut held = None;
        while self.services.plans.latest().index == plan.index {
            if let Some(why) = self.halted(table) {
                return Err(ClassifiedError::damaged(format!("it is halted: {why}")));
            }

            if held.is_none() {
                let timeout = deadline.saturating_duration_since(Instant::now());
                let hold = LoaderHold { holder: self.holder(plan), erasure: request.clone(), timeout };
                held = self.ask_for_hold(table, hold, deadline).await;
            }

            if let Some(held) = &held
                && self.answer(TableRequest::Reach(table, held.log_end)).await == TableReply::Reached
            {
                return Ok(held.clone());
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        Err(ClassifiedError::aborted("the definitions changed in the meantime; try again"))
    }

    async fn ask_for_hold(&self, table: SourceId, hold: LoaderHold, deadline: Instant) -> Option<HeldTable> {
        let mut replies = pin!(self.ask_all(TableRequest::Hold(table, Box::new(hold)), deadline));
        loop {
            if let (_, TableReply::Held(held)) = replies.next().await? {
                return Some(held);
            }
        }
    }

    /// Identifies this node, the only member without a peer connection, as the holder.
    fn holder(&self, plan: &Plan) -> LoaderHolder {
        let own = self.services.live_members().into_iter().find(|member| member.peer.is_none());
        LoaderHolder { node: own.map(|member| member.name).unwrap_or_default(), index: plan.index }
    }
}
