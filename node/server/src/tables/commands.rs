//! Cluster-wide commands for tables: lists them, and loads one on request. `catch_up` waits until the table log has the
//! current rows of the source, and `sync` until all nodes serve them.
//!
//! One node runs the *loader* of a table, which copies its source to the *table log* in the object store. All nodes
//! apply that log. Requests go to all nodes, and those without the loader answer `Unable`.

use std::pin::pin;
use std::time::{Duration, Instant};

use featuregrid_actors::tables::{LoadError, LoadMode};
use featuregrid_base::clock;
use featuregrid_base::error::{ClassifiedError, ErrorKind};
use featuregrid_protocol::diagnostics::quotation::{QuotationPolicy, QuotingMessage};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{LostRows, Plan, SourcePlan};
use featuregrid_protocol::table_log::{LoadReport, LoaderCursor, TopicLedger};
use featuregrid_protocol::time::{Span, TimeRange, Timestamp};
use featuregrid_protocol::wire::v1;
use futures_util::future::ready;
use futures_util::stream::{FuturesUnordered, SelectAll, Stream, StreamExt as _};

use super::unplaced_rows::UnplacedRows;
use super::{CHECK_INTERVAL, NodeTables};
use crate::routing::{LoaderStatus, TableReply, TableRequest};
use crate::services::{LiveMember, REPLY_TIMEOUT};

/// After this time all nodes are asked again, because the loader may have moved.
const CATCH_UP_ROUND: Duration = Duration::from_millis(500);
/// How long a warning names a doubt about the times of versions.
const DOUBT_SHOWN: Span = Span::seconds(86_400);

impl NodeTables {
    /// The name and the reply of each live node, as they arrive.
    pub(super) fn ask_all(&self, request: TableRequest, deadline: Instant) -> impl Stream<Item = (String, TableReply)> {
        self.ask(None, request, deadline)
    }

    /// Like [`Self::ask_all`], but asks only the node named `only`, if that is set.
    fn ask(
        &self,
        only: Option<String>,
        request: TableRequest,
        deadline: Instant,
    ) -> impl Stream<Item = (String, TableReply)> {
        let ask = move |LiveMember { name, peer }| {
            let request = request.clone();
            async move {
                let reply = match peer {
                    // The member is this node.
                    None => self.answer(request).await,
                    Some(peer) => peer.table(request, deadline).await,
                };
                (name, reply)
            }
        };
        let mut members = self.services.live_members();
        members.retain(|member| only.as_ref().is_none_or(|name| *name == member.name));
        members.into_iter().map(ask).collect::<FuturesUnordered<_>>()
    }

    /// The loader statuses of all nodes, each with the name of its node.
    pub(crate) async fn all_statuses(&self) -> Vec<(String, LoaderStatus)> {
        let replies: Vec<_> = self.ask_all(TableRequest::Statuses, Instant::now() + REPLY_TIMEOUT).collect().await;
        let statuses = replies.into_iter().flat_map(|(node, reply)| {
            let statuses = if let TableReply::Statuses(statuses) = reply { statuses } else { Vec::new() };
            statuses.into_iter().map(move |status| (node.clone(), status))
        });
        statuses.collect()
    }

    /// The tables in force, and those that a backfill is adding.
    pub async fn summarize(&self, policy: QuotationPolicy) -> Vec<v1::TableSummary> {
        let plan = self.services.plans.latest();
        if plan.loaded_tables().next().is_none() {
            return Vec::new();
        }

        let (statuses, unplaced) = tokio::join!(self.all_statuses(), UnplacedRows::find(&self.services, &plan));
        // A table that is being added is defined only in the backfill's target plan.
        let summaries = plan.loaded_tables().map(|(defining_plan, table)| {
            let source = defining_plan.source_of(table);
            let log = self.services.segment_logs.of(table.source);
            let last = log.last();
            let loader = statuses.iter().find(|(_, status)| status.table == source.name);
            let halted = self.halted(table.source);
            let obstacle = log.obstacle().map(|error| error.to_string());
            let (state, reason) = if let Some(why) = &halted {
                ("halted", why.into())
            } else if let Some(why) = &obstacle {
                ("waiting", why.into())
            } else if let Some((_, status)) = loader {
                status.state()
            } else {
                ("waiting", "no node is currently running its loader".into())
            };

            v1::TableSummary {
                name: source.name.clone(),
                state: state.to_owned(),
                reason: reason.text_for(policy),
                source: source.origin(),
                loader: loader.map(|(node, _)| node.clone()).unwrap_or_default(),
                lag_micros: self.lag(&source.name).or(loader.map(|(_, status)| status.lag)).unwrap_or_default().0,
                log_end: last.end,
                warnings: [warnings(&plan, source, &last.cursor), unplaced.view_warnings(table.source)].concat(),
                arrival_delay_micros: last.cursor.arrival_delay.map(|delay| delay.0),
                last_load: last.cursor.ledger.report.map(last_load),
                stale_rows: last.cursor.ledger.stale_rows,
                derived: None,
            }
        });
        summaries.collect()
    }

    /// Loads a table, and waits until all nodes serve the result.
    ///
    /// # Errors
    /// The table is unknown, halted or damaged, or its source is refused. After a timeout, the load continues.
    pub async fn sync(
        &self,
        name: &str,
        mut mode: LoadMode,
        policy: QuotationPolicy,
        deadline: Instant,
    ) -> Result<v1::TableSummary, ClassifiedError> {
        loop {
            let index = self.services.plans.latest().index;
            let summary = self.load_everywhere(name, mode, policy, deadline).await?;
            // A new plan restarts the loader, so the summary may be that of one which has not loaded yet. If the load
            // has found a loss, the plan that flags it is about to follow.
            let plan = self.services.plans.latest();
            if plan.index == index && self.unrecorded_loss(&plan, find(&plan, name)?).is_none() {
                return Ok(summary);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
            // Any extra work of `mode`, such as pruning, is done. A plain load suffices for the repetition.
            mode = LoadMode::Requested;
        }
    }

    /// One attempt of `sync`.
    async fn load_everywhere(
        &self,
        name: &str,
        mode: LoadMode,
        policy: QuotationPolicy,
        deadline: Instant,
    ) -> Result<v1::TableSummary, ClassifiedError> {
        let table = find(&self.services.plans.latest(), name)?;
        if mode == LoadMode::Prune {
            self.services.plans.format_level().require(FormatLevel::TABLE_LEDGERS, "pruning a table")?;
        }

        let load_and_wait = self.load_and_wait(table, mode, policy, deadline);

        // The margin leaves time to fetch the summary.
        let margin = REPLY_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()) / 4);
        let synced = tokio::time::timeout_at((deadline - margin).into(), load_and_wait).await;
        let summaries = tokio::time::timeout_at(deadline.into(), self.summarize(policy)).await.unwrap_or_default();
        let summary = summaries.into_iter().find(|summary| summary.name == name).unwrap_or_default();

        if let Ok(outcome) = synced {
            return outcome.map(|()| summary);
        }

        let state = if summary.reason.is_empty() {
            "being loaded, or blocked by an obstacle that `featuregrid status` shows".to_owned()
        } else {
            format!("{}: {}", summary.state, summary.reason)
        };
        let why = format!("not all nodes are serving the latest rows of the source yet; the table is {state}");
        // Damage is reported only after the timeout, because the table continues as soon as the segment is restored.
        Err(self.deadline_error(table, why))
    }

    /// Loads the table, and waits until all nodes have applied its log. The wait is endless, so the caller must limit
    /// it.
    async fn load_and_wait(
        &self,
        table: SourceId,
        mode: LoadMode,
        policy: QuotationPolicy,
        deadline: Instant,
    ) -> Result<(), ClassifiedError> {
        let loaded = self.load(table, mode, deadline).await;
        // A refused file does not block other files, so a refused load may have appended rows too.
        let end = match &loaded {
            Ok(end) => *end,
            Err(_) => self.services.segment_logs.of(table).refresh().await.map_or(0, |last| last.end),
        };

        let is_reached = |(_, reply)| ready(reply == TableReply::Reached);
        while !self.ask_all(TableRequest::Reach(table, end), Instant::now() + REPLY_TIMEOUT).all(is_reached).await {
            if let Some(why) = self.halted(table) {
                return Err(ClassifiedError::damaged(format!("the table is halted: {why}")));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        loaded.map(drop).map_err(|why| {
            ClassifiedError::refused(why.text_for(policy))
                .context("the source is refused, and the last good rows are kept")
        })
    }

    /// Requests a load for a lookup, and returns the end of the table log after a load that began after this call.
    ///
    /// # Errors
    /// The state of the table and its reason, if there is no such load by the deadline.
    pub async fn catch_up(&self, table: SourceId, deadline: Instant) -> Result<Offset, ClassifiedError> {
        if let Some(why) = self.halted(table) {
            return Err(ClassifiedError::damaged(format!("halted: {why}")));
        }

        // The first round asks only the node that had the loader last time, and later rounds ask all.
        let mut only = self.loader_nodes.lock().get(&table).cloned();
        // Earlier requests stay open, because a load may take longer than a round.
        let mut replies = SelectAll::new();
        let mut rounds = tokio::time::interval(CATCH_UP_ROUND);
        while Instant::now() < deadline {
            let reply = tokio::select! {
                Some(reply) = replies.next() => reply,
                _ = rounds.tick() => {
                    replies.push(Box::pin(self.ask(only.take(), TableRequest::Load(table, LoadMode::Periodic), deadline)));
                    continue;
                }
            };
            match reply {
                (node, TableReply::Loaded(Ok(end))) => {
                    self.loader_nodes.lock().insert(table, node);
                    return Ok(end);
                }
                (_, TableReply::Loaded(Err(LoadError::Refused(why)))) => {
                    return Err(ClassifiedError::refused(format!("refused: {why}")));
                }
                _ => {}
            }
        }

        let name = self.services.plans.latest().source(table).map(|source| source.name.clone());
        let summary = self
            .summarize(QuotationPolicy::Hide)
            .await
            .into_iter()
            .find(|summary| Some(&summary.name) == name.as_ref());
        let state = match summary {
            Some(summary) if !summary.reason.is_empty() => format!("{}: {}", summary.state, summary.reason),
            _ => "still being loaded".to_owned(),
        };
        Err(self.deadline_error(table, state))
    }

    /// Classifies a missed deadline: damage if a segment of the table log is damaged, and otherwise a timeout.
    fn deadline_error(&self, table: SourceId, why: String) -> ClassifiedError {
        let is_damaged =
            self.services.segment_logs.of(table).obstacle().is_some_and(|error| error.kind() == ErrorKind::Damaged);
        if is_damaged { ClassifiedError::damaged(why) } else { ClassifiedError::timed_out(why) }
    }

    pub(super) fn halted(&self, table: SourceId) -> Option<String> {
        self.services.progress.halted(PartitionId::of_table(table))
    }

    /// Returns the end of the table log after a load that began after this call, or why the source is refused.
    async fn load(&self, table: SourceId, mode: LoadMode, deadline: Instant) -> Result<Offset, QuotingMessage> {
        loop {
            let mut replies = pin!(self.ask_all(TableRequest::Load(table, mode), deadline));
            while let Some((_, reply)) = replies.next().await {
                match reply {
                    TableReply::Loaded(Ok(end)) => return Ok(end),
                    TableReply::Loaded(Err(LoadError::Refused(why))) => return Err(why),
                    _ => {}
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

fn find(plan: &Plan, name: &str) -> Result<SourceId, ClassifiedError> {
    if let Some(derived) = plan.sources.id_of(name).and_then(|source| plan.sources.derived(source)) {
        let advice =
            format!("it follows `{}` automatically, and `featuregrid tables` shows its progress", derived.parent_name);
        return Err(ClassifiedError::refused(format!("`{name}` is a derived source, not a table; {advice}")));
    }

    let found = plan.loaded_tables().find(|(plan, table)| plan.source_of(table).name == name);
    found.map(|(_, table)| table.source).ok_or_else(|| {
        let names: Vec<&str> = plan.loaded_tables().map(|(plan, table)| plan.source_of(table).name.as_str()).collect();
        let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        ClassifiedError::not_found(format!("there is no table `{name}`; available: {known}"))
    })
}

fn last_load(LoadReport { time, loaded, changed, deleted, rejected, incomplete }: LoadReport) -> v1::TableLoad {
    v1::TableLoad { time_micros: time.0, loaded, changed, deleted, rejected, incomplete }
}

fn warnings(plan: &Plan, source: &SourcePlan, cursor: &LoaderCursor) -> Vec<String> {
    let lost = retention_warning(source, cursor);

    // The rows of a dated table have timestamps, and are assumed to arrive within `delay` of them.
    let delay = source.table().and_then(|table| table.dated).map(|dated| dated.delay);
    let late = cursor.arrival_delay.zip(delay).filter(|(arrival, delay)| arrival > delay).map(|(arrival, delay)| {
        let arrival = Span::seconds(arrival.0 / 1_000_000);
        format!("the last files arrived {arrival} after their timestamp, but training sets treat them as available after `delay`, {delay}")
    });

    let ledger = &cursor.ledger;
    let of_ledger = ledger.warnings.iter().cloned().chain(ledger.erasure_warning());
    // The warning of a load with rejected rows lasts only until the next load.
    let has_just_rejected = ledger.report.is_some_and(|report| report.rejected > 0);
    let rejected = ledger.topic.rejected_keys.warning().filter(|_| !has_just_rejected);
    let of_topic = ledger.topic.warnings(&source.name).into_iter().chain(version_warnings(plan, source, &ledger.topic));
    of_ledger.chain(of_topic).chain(rejected).chain(lost).chain(late).collect()
}

fn is_recent(time: Timestamp) -> bool {
    clock::wall() - time < DOUBT_SHOWN
}

/// Recent doubts about the times of versions, which matter only to lookups.
fn version_warnings(plan: &Plan, source: &SourcePlan, ledger: &TopicLedger) -> Vec<String> {
    let mut views = plan.views.iter().filter(|view| plan.source_of(view).name == source.name);
    if !views.any(|view| plan.derivations().is_looked_up(&view.name)) {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    if let Some(time) = ledger.last_redated.filter(|time| is_recent(*time)) {
        warnings.push(format!(
            "a record dated {time} takes effect at its arrival time, because its timestamp was in the future or over two seconds behind, so lookups in `eval` over an export of the topic may differ from the cluster's; if an open transaction has held it back, commit more often, and otherwise correct the producer's clock, or set the topic's `message.timestamp.type` to `LogAppendTime`"
        ));
    }
    if let Some(TimeRange { oldest, newest }) = ledger.unfollowed.last().filter(|period| is_recent(period.newest)) {
        warnings.push(format!(
            "the loader may have missed changes from {oldest} to {newest}, so the lookups and training rows from that period are flagged; it has lost its position, or found a gap in the offsets, which may be a compacted record or only a transaction marker; leave the flagged rows out of training sets"
        ));
    }
    warnings
}

fn retention_warning(source: &SourcePlan, cursor: &LoaderCursor) -> Option<String> {
    let retained = match cursor.retained_rows {
        Some(rows @ 1..) => format!("; {rows} rows that are missing from it are kept"),
        _ => String::new(),
    };
    match source.past.lost_rows {
        Some(LostRows { restored: None, .. }) => Some(LostRows::warning(source) + &retained),
        // A snapshot has replaced the deleted records.
        Some(lost) if retained.is_empty() && cursor.ledger.topic.newest_lost <= Some(lost.newest) => None,
        _ => cursor.retained_rows.map(|_| {
            let advice = if source.has_row_key() { "; write a snapshot of all rows to it" } else { "" };
            format!("retention has deleted records of the topic, so older rows may be absent{retained}{advice}")
        }),
    }
}
