//! The steps of a distributed training set that work on a part of the *spine*, the table of requested keys and times.
//!
//! Each spine row causes *queries*. A query asks for one view of one key at one time, and its `read` is the number of
//! the requested view or join. Queries are answered in *rounds*: a second round is needed for joins whose keys are
//! results of the first. `begin` counts the rounds, and each round then runs these steps:
//!
//! 1. `keys` (`send_keys`) names the needed entities to the single task of `plan`.
//! 2. Other steps decode the events, in *groups* of files, and distribute them to *buckets* by key.
//! 3. `queries` (`send_queries`) sends each query to the `replay` task of its bucket, which computes the result.
//!
//! After the last round, `table` (`write_table`) writes the spine rows with their results.
//!
//! Tasks keep no state, so each step reads its spine rows again and receives the results of the earlier rounds. A
//! result is matched to its row by a hash of the query. Messages are addressed by step name and task number.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context;
use featuregrid_actors::shard::ViewReading;
use featuregrid_actors::training::{KeyBuckets, TrainingMode, TrainingQueries, VisibilityCutoff};
use featuregrid_protocol::codec;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Timestamp;
use xxhash_rust::xxh3::xxh3_128;

use super::StepTask;
use super::messages::{ItemSender, QueryId, SentCutoff, SentQuery, StepInbox, StepMessage, StepOutbox, misrouted};
use crate::joins::SpineJoins;
use crate::queries::{QueryRound, SpineQuery};
use crate::report::{TrainingReport, TrainingTotals};
use crate::results::TrainingResults;
use crate::spine::Spine;
use crate::{TrainingSet, memory_beside, output, table_loads};

type QueryResults = BTreeMap<QueryId, ViewReading>;

impl StepTask<'_> {
    /// Writes an empty table with the output columns, and returns the number of rounds.
    pub(super) fn begin(&self) -> anyhow::Result<usize> {
        let spine = self.read_spine()?;
        let rounds = QueryRound::all(&self.plan, &spine, &SpineJoins::new(&self.plan, &spine))?.len();
        self.write(spine, &QueryResults::new())?;
        Ok(rounds)
    }

    /// Tells the step `plan` which entities and times this part needs.
    pub(super) fn send_keys(&self, inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        let spine = self.read_spine()?;
        let (results, _) = results_of(inbox)?;
        let mut queries = TrainingQueries::new(Arc::clone(&self.plan), self.options.known);
        self.for_each_query(&spine, &results, |query| {
            // An invalid request value is refused before any event is read.
            spine.request_values(&self.plan, query.read, query.row)?;
            queries.push(query.view, query.key, query.as_of, query.cutoff);
            Ok(())
        })?;

        let to_plan_step = ("plan", Some(0));
        outbox.send(to_plan_step, &StepMessage::Scope(queries.scope().clone()))?;
        let mut keys = ItemSender::new("plan", StepMessage::Keys);
        for hash in queries.entity_hashes() {
            keys.push(outbox, 0, hash)?;
        }
        keys.flush(outbox)?;

        if self.round == 0 {
            let findings = self.checks.find(&self.plan, &spine, self.events, self.options.known)?;
            outbox.send(to_plan_step, &StepMessage::Findings(findings))?;
        }
        Ok(())
    }

    /// Sends each query to the bucket of its key.
    pub(super) fn send_queries(&self, inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        let spine = self.read_spine()?;
        let (results, others) = results_of(inbox)?;
        // `progress` has the maximum event time before and after each group, and `facts` has statistics of all events.
        let [StepMessage::Progress(progress), StepMessage::Facts(facts)] = &others[..] else { return Err(misrouted()) };

        let buckets = KeyBuckets::distributed(self.buckets);
        let mut queries = ItemSender::new("replay", StepMessage::Queries);
        let mut cutoffs = ItemSender::new("clocks", StepMessage::Cutoffs);
        let reads = self.for_each_query(&spine, &results, |query| {
            let SpineQuery { row, read, view, key, as_of, cutoff } = query;
            let sent = spine.request_values(&self.plan, read, row)?;
            let id = id_of(&query, &sent)?;
            let bucket = buckets.of(KeyHash::of(key)) as u32;
            let source = self.plan.views[view].source;
            // The cutoff limits the events that the query sees: by a token (the next offset of each partition) or by a
            // time.
            let cutoff = match cutoff {
                VisibilityCutoff::Token(token) => {
                    VisibilityCutoff::Token(self.plan.sources.token_of(source, token).into_owned())
                }
                VisibilityCutoff::At(_) | VisibilityCutoff::Event(_) => cutoff.clone(),
            };

            // The clock is the newest event time that the query can see. Only the mode that reproduces served values
            // (`AsKnown`) needs it.
            let mut clock = Timestamp::MIN;
            if self.options.known == TrainingMode::AsKnown {
                // The groups that lie wholly before the cutoff yield a lower bound. In an open group, which contains
                // the cutoff, only some events count. The group's `clocks` task looks at those, and may raise the
                // bound.
                let (lower_bound, open_groups) =
                    progress.locate(source, |partition| cutoff.in_partition(as_of, partition));
                clock = lower_bound;
                for (group, partition, partition_cutoff) in open_groups {
                    cutoffs.push(outbox, group, SentCutoff { id, bucket, partition, cutoff: partition_cutoff })?;
                }
            }

            let part = self.number;
            let message = SentQuery { id, part, read, view, key: key.to_vec(), as_of, cutoff, sent, clock };
            queries.push(outbox, bucket, message)
        })?;
        queries.flush(outbox)?;
        cutoffs.flush(outbox)?;

        let mut totals = TrainingTotals::default();
        if self.round == 0 {
            totals.summary.add_spine(&self.plan, &spine);
        }
        totals.summary.add_reads(&self.plan, &spine, &reads, self.options.known, facts);
        outbox.send_totals(totals)
    }

    pub(super) fn write_table(&self, inbox: StepInbox) -> anyhow::Result<()> {
        self.write(self.read_spine()?, &results_of(inbox)?.0)
    }

    fn read_spine(&self) -> anyhow::Result<Spine> {
        let spine = (self.spine)(&self.plan)?;
        // Fail if the spine and its values do not fit into memory.
        memory_beside(&self.plan, &spine, self.options.memory).map(|_| spine)
    }

    /// Visits the queries of this round, and returns the numbers of the views and joins that the round reads.
    fn for_each_query(
        &self,
        spine: &Spine,
        results: &QueryResults,
        visit: impl FnMut(SpineQuery<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<usize>> {
        let joins = SpineJoins::new(&self.plan, spine);
        let rounds = QueryRound::all(&self.plan, spine, &joins)?;
        let round = rounds.get(self.round).ok_or_else(misrouted)?;
        let earlier_answers = self.answers(spine, &rounds[..self.round], results)?;
        round.for_each(&self.plan, &earlier_answers, visit)?;
        Ok(round.reads().collect())
    }

    fn write(&self, spine: Spine, results: &QueryResults) -> anyhow::Result<()> {
        let joins = SpineJoins::new(&self.plan, &spine);
        let mut answers = self.answers(&spine, &QueryRound::all(&self.plan, &spine, &joins)?, results)?;
        joins.evaluate(&mut answers)?;
        answers.check().with_context(|| spine.path().display().to_string())?;
        let set = TrainingSet { spine, answers, report: TrainingReport::default(), threads: self.options.threads };
        output::write(&set, self.output).map(drop)
    }

    /// Arranges the received `results` of these rounds into columns.
    fn answers(
        &self,
        spine: &Spine,
        rounds: &[QueryRound<'_>],
        results: &QueryResults,
    ) -> anyhow::Result<TrainingResults> {
        let mut answers = TrainingResults::new(&self.plan, spine);
        for round in rounds {
            // The queries of a round are built from `answers`, so their results are collected first and added
            // afterwards.
            let mut found = Vec::new();
            round.for_each(&self.plan, &answers, |query| {
                let sent = spine.request_values(&self.plan, query.read, query.row)?;
                let reading = results.get(&id_of(&query, &sent)?).with_context(|| {
                    format!("{}: the row did not exist when its values were computed; save the spine, so that it cannot change", spine.location(query.row))
                })?;
                found.push((query.row, query.read, reading));
                Ok(())
            })?;

            for (row, read, reading) in found {
                answers.put(row, read, &reading.readings, reading.edge);
            }
            answers.arrange(round.reads());
            table_loads::flag_unfollowed_times(&self.plan, round, self.options.known, &mut answers);
        }
        Ok(answers)
    }
}

/// Splits the inbox into the query results and all other messages.
fn results_of(inbox: StepInbox) -> anyhow::Result<(QueryResults, Vec<StepMessage>)> {
    let mut results = QueryResults::new();
    let mut others = Vec::new();
    for message in inbox {
        match message? {
            StepMessage::Results(list) => results.extend(list),
            other => others.push(other),
        }
    }
    Ok((results, others))
}

fn id_of(query: &SpineQuery<'_>, sent: &TypedRequestColumns) -> anyhow::Result<QueryId> {
    let SpineQuery { read, key, as_of, cutoff, .. } = query;
    Ok(xxh3_128(&codec::encode_unbounded(&(read, key, as_of, cutoff, sent), "query")?))
}
