//! Runs an example through the decoder, frames and shard of a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::{DecodedChunk, RawRecord, RecordDecoder, RecordOutcome};
use featuregrid_actors::shard::{RangeSnapshot, RowCounts, Shard, ViewReading};
use featuregrid_actors::training::{TrainingHistory, TrainingMode, TrainingQueries, VisibilityCutoff};
use featuregrid_actors::window::AsOf;
use featuregrid_base::convert::encode;
use featuregrid_base::convert::json::to_json;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{
    ActivationPoint, OffsetVector, PartitionCounters, PartitionPosition, PartitionPositions, offsets,
};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::request::{self, RawRequestColumn, RawRequestValue};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, Value};
use featuregrid_protocol::wire::v1::FeatureColumn;
use featuregrid_protocol::{definition, key};
use serde_json::value::RawValue;

use super::script::{
    ExampleScript, ExpectedResult, ScriptDefinition, ScriptLine, ScriptRead, ScriptRecord, definitions,
};

pub(super) struct ScriptRunner {
    shared: String,
    own: Vec<ScriptDefinition>,
    plan: Arc<Plan>,
    decoders: BTreeMap<PartitionId, RecordDecoder>,
    shard: Shard,
    log: Vec<LoggedRecord>,
    served_reads: Vec<ServedRead>,
}

/// A record of the log.
struct LoggedRecord {
    partition: PartitionId,
    offset: Offset,
    log_timestamp: Timestamp,
    admit: bool,
    payload: Option<String>,
}

/// A read and its reply.
struct ServedRead {
    user: String,
    as_of: Timestamp,
    token: OffsetVector,
    reading: ViewReading,
}

impl ScriptRunner {
    pub(super) fn new(shared: &str, example: &ExampleScript) -> Self {
        let own = example.lines.iter().filter_map(|(_, line)| match line {
            ScriptLine::Define(definition) => Some(definition.clone()),
            _ => None,
        });
        let text = example.definitions(shared);
        let plan = definition::compile(&text, "the example", None, ControlIndex(0));
        let plan = Arc::new(plan.unwrap_or_else(|mistakes| panic!("line {}: {mistakes}\n{text}", example.lines[0].0)));
        let mut shard = Shard::new(Arc::clone(&plan));
        shard.add_range(RangeId::WHOLE, PartitionPositions::new());
        let (decoders, log, asked) = Default::default();
        Self { shared: shared.to_owned(), own: own.collect(), plan, decoders, shard, log, served_reads: asked }
    }

    /// Runs one line.
    pub(super) fn run_line(&mut self, line: &ScriptLine) -> Result<(), String> {
        match line {
            ScriptLine::Define(_) => Ok(()),
            ScriptLine::Change(definition) => self.change(definition),
            ScriptLine::Record(_) => self.append(line),
            ScriptLine::Read(read) => self.read(read),
            ScriptLine::Happened(read) => {
                let asked = (read.user.as_str(), read.at, VisibilityCutoff::At(read.at));
                let reading = self.train(TrainingMode::AsHappened, &[asked])?.pop().ok_or("no answer")?;
                self.check_read(&reading, read)
            }
            ScriptLine::Push(record, before, after) => {
                self.append(line)?;
                for (at, expected) in [(record.ts, before), (record.ts + Span::TICK, after)] {
                    let reading = self.reading(&record.user, AsOf::At(at), &[])?;
                    self.compare(&reading, expected)?;
                }
                Ok(())
            }
            ScriptLine::Counters(counters) => self.check_counters(counters),
        }
    }

    /// Appends a record and compares its outcome.
    pub(super) fn append(&mut self, line: &ScriptLine) -> Result<(), String> {
        let (ScriptLine::Record(record) | ScriptLine::Push(record, ..)) = line else { return Ok(()) };
        let ScriptRecord { partition, payload, logged, gap, admit, outcome: fate, .. } = record;
        let partition = PartitionId(*partition);
        let offset = self.decoder(partition).position().next + gap;
        let logged =
            LoggedRecord { partition, offset, log_timestamp: *logged, admit: *admit, payload: payload.clone() };
        let outcome = self.ingest(&logged);
        self.log.push(logged);
        let got = match outcome.ok_or("the record was ignored")? {
            RecordOutcome::Routed(_) => "routed".to_owned(),
            RecordOutcome::Unmatched => "unmatched".to_owned(),
            RecordOutcome::Tombstone => "tombstone".to_owned(),
            RecordOutcome::Late => "late".to_owned(),
            RecordOutcome::Dead(reason) => format!("dead {}", reason.name()),
        };
        if got == *fate { Ok(()) } else { Err(format!("expected {fate}, got {got}")) }
    }

    fn decoder(&mut self, partition: PartitionId) -> &mut RecordDecoder {
        let plan = &self.plan;
        let begin = || RecordDecoder::new(Arc::clone(plan), partition, PartitionPosition::start(0));
        self.decoders.entry(partition).or_insert_with(begin)
    }

    /// Decodes a record of the log and applies it.
    fn ingest(&mut self, logged: &LoggedRecord) -> Option<RecordOutcome> {
        let LoggedRecord { partition, offset, log_timestamp, admit, ref payload } = *logged;
        let payload = payload.as_deref().map(str::as_bytes);
        let decoder = self.decoder(partition);
        let outcome = decoder.record(&RawRecord { offset, log_timestamp, admit, payload, ..RawRecord::default() });
        if let Some(chunk) = decoder.cut() {
            self.apply(partition, chunk);
        }
        outcome
    }

    /// The snapshot from which a node starts after a crash.
    pub(super) fn snapshot(&mut self) -> Vec<u8> {
        self.shard.snapshot(RangeId::WHOLE).and_then(|snapshot| snapshot.encode().ok()).unwrap_or_default()
    }

    /// Restores the snapshot on a new node, which then reads the rest of the log.
    pub(super) fn crash(&mut self, stored: &[u8]) -> Result<(), String> {
        let snapshot = RangeSnapshot::decode(stored).map_err(|damaged| damaged.to_string())?;
        self.shard = Shard::new(Arc::clone(&self.plan));
        let positions = snapshot.head.positions.clone();
        self.shard.install(&[snapshot], |_| Some(Arc::clone(&self.plan))).map_err(|refused| refused.to_string())?;
        let plan = &self.plan;
        let again = |(partition, position): (PartitionId, PartitionPosition)| {
            (partition, RecordDecoder::new(Arc::clone(plan), partition, position))
        };
        self.decoders = positions.into_iter().map(again).collect();
        let log = std::mem::take(&mut self.log);
        for logged in &log {
            if logged.offset >= self.decoder(logged.partition).position().next {
                self.ingest(logged);
            }
        }
        self.log = log;
        Ok(())
    }

    /// Bytes of an entity, and their limit by the plan.
    pub(super) fn bytes_per_entity(&self) -> (usize, u64) {
        (self.shard.statistics().bytes_per_entity(), self.plan.largest_entity(&self.plan.views[0]).bytes())
    }

    fn apply(&mut self, partition: PartitionId, chunk: DecodedChunk) {
        self.shard.apply(&chunk.into_local_frame(partition), &RangeSet::from_iter([RangeId::WHOLE]));
    }

    fn change(&mut self, definition: &ScriptDefinition) -> Result<(), String> {
        let name = |text: &str| text.split(':').next().map(str::to_owned);
        self.own.retain(|known| known.kind != definition.kind || name(&known.text) != name(&definition.text));
        self.own.push(definition.clone());
        let text = definitions(&self.shared, &self.own);
        let next = ControlIndex(self.plan.index.0 + 1);
        let plan =
            definition::compile(&text, "the example", Some(&*self.plan), next).map_err(|error| error.to_string())?;
        let at =
            ActivationPoint::furthest(self.decoders.iter().map(|(partition, decoder)| (partition, decoder.position())));
        self.plan = Arc::new(plan.activated_at(FormatLevel::NEWEST, &at));
        for decoder in self.decoders.values_mut() {
            if decoder.switch(Arc::clone(&self.plan)).is_some() {
                return Err("a chunk was open".to_owned());
            }
        }
        let past = self.shard.switch(Arc::clone(&self.plan), &at.offsets);
        if past.is_empty() { Ok(()) } else { Err("a range was past the change".to_owned()) }
    }

    fn reading(&mut self, user: &str, as_of: AsOf, sent: &[(String, String)]) -> Result<ViewReading, String> {
        let json = |value: &'_ String| serde_json::from_str(value).map_err(|error| error.to_string());
        let values = sent.iter().map(|(_, value)| json(value)).collect::<Result<Vec<Box<RawValue>>, String>>()?;
        let columns: Vec<RawRequestColumn<'_>> = sent
            .iter()
            .zip(&values)
            .map(|((name, _), value)| RawRequestColumn { name, values: vec![RawRequestValue::of_json(value)] })
            .collect();
        let sent = request::values(&self.plan, &[0], 1, &columns).map_err(|refused| refused.to_string())?;
        let mut bytes = Vec::new();
        key::encode([user], &mut bytes);
        self.shard
            .reader()
            .read_with(0, &bytes, as_of, sent[0].row(0))
            .ok_or_else(|| "no range holds the key".to_owned())
    }

    fn read(&mut self, read: &ScriptRead) -> Result<(), String> {
        let as_of = if read.now { AsOf::Now { clock: read.at } } else { AsOf::At(read.at) };
        let reading = self.reading(&read.user, as_of, &read.sent)?;
        self.check_read(&reading, read)?;
        // A training set is compared without request values.
        if !read.now && read.sent.is_empty() {
            let token = self.shard.positions(RangeId::WHOLE).map(offsets).unwrap_or_default();
            self.served_reads.push(ServedRead { user: read.user.clone(), as_of: read.at, token, reading });
        }
        Ok(())
    }

    /// Compares all reads so far with a training set `as-known`. Returns their number.
    pub(super) fn check_training_set(&self) -> Result<usize, String> {
        if self.plan.index > ControlIndex(0) {
            return Ok(0); // a training set has one version of the definitions
        }
        let asked = self
            .served_reads
            .iter()
            .map(|asked| (asked.user.as_str(), asked.as_of, VisibilityCutoff::Token(asked.token.clone())));
        let readings = self.train(TrainingMode::AsKnown, &asked.collect::<Vec<_>>())?;
        match readings.iter().zip(&self.served_reads).find(|(got, asked)| **got != asked.reading) {
            Some((got, asked)) => Err(format!("the read returned {:?}, the training set {got:?}", asked.reading)),
            None => Ok(readings.len()),
        }
    }

    fn train(
        &self,
        known: TrainingMode,
        asked: &[(&str, Timestamp, VisibilityCutoff)],
    ) -> Result<Vec<ViewReading>, String> {
        let mut questions = TrainingQueries::new(Arc::clone(&self.plan), known);
        for (user, as_of, knowledge) in asked {
            let mut bytes = Vec::new();
            key::encode([*user], &mut bytes);
            questions.push(0, &bytes, *as_of, knowledge);
        }
        let mut history = TrainingHistory::in_memory(&questions, usize::MAX);
        for logged in &self.log {
            let LoggedRecord { partition, offset, log_timestamp, admit, ref payload } = *logged;
            let payload = payload.as_deref().map(str::as_bytes);
            let record = RawRecord { offset, log_timestamp, admit, payload, ..RawRecord::default() };
            history.record(partition, &record, None).map_err(|error| error.to_string())?;
        }
        let mut answers = BTreeMap::new();
        history
            .evaluate(questions, |question, reading| drop(answers.insert(question, reading)))
            .map_err(|error| error.to_string())?;
        Ok(answers.into_values().collect())
    }

    fn check_read(&self, reading: &ViewReading, read: &ScriptRead) -> Result<(), String> {
        self.compare(reading, &read.expected)?;
        if let Some(evaluation_time) =
            read.evaluation_time.filter(|evaluation_time| *evaluation_time != reading.evaluation_time)
        {
            return Err(format!("expected instant {evaluation_time}, got {}", reading.evaluation_time));
        }
        if read.newest.is_some() && read.newest != reading.newest_event {
            return Err(format!("expected newest {:?}, got {:?}", read.newest, reading.newest_event));
        }
        if (reading.edge == EdgePrecision::Rounded) != read.rounded {
            return Err(format!("the edge is {:?}", reading.edge));
        }
        Ok(())
    }

    fn compare(&self, reading: &ViewReading, expected: &[ExpectedResult]) -> Result<(), String> {
        let view = &self.plan.views[0];
        for ExpectedResult { name, value, status, flags } in expected {
            let at = view.result_index(name).ok_or(format!("the view has no `{name}`"))?;
            let got = &reading.readings[at];
            let text = text(&got.value);
            // A rounded evaluation time is compared once per read, not per value.
            let raised: Vec<&str> =
                FeatureColumn::flag_names(encode::flags(got.compact(), EdgePrecision::Exact)).collect();
            let same = text == *value && got.status.name() == *status && raised.iter().eq(flags.iter());
            if !same {
                let flags = raised.join(" ");
                return Err(format!("expected {name} {value} {status}, got {text} {} {flags}", got.status.name()));
            }
        }
        Ok(())
    }

    fn check_counters(&self, counters: &[(String, u64)]) -> Result<(), String> {
        let mut totals = PartitionCounters::default();
        for decoder in self.decoders.values() {
            totals += &decoder.position().counters;
        }
        let view = self.plan.views[0].id;
        let of_view = totals.views.get(&view).copied().unwrap_or_default();
        let RowCounts { applied, duplicate } = self.shard.statistics().rows(view);
        let PartitionCounters { records, late, dead_lettered, tombstones, unmatched, routed, .. } = totals;
        let known: &[(&str, u64)] = match counters.first() {
            Some((first, _)) if first == "records" => &[
                ("records", records),
                ("late", late),
                ("dead_lettered", dead_lettered),
                ("tombstones", tombstones),
                ("unmatched", unmatched),
                ("routed", routed),
            ],
            _ => &[
                ("rows", of_view.rows),
                ("applied", applied),
                ("duplicate", duplicate),
                ("rejected", of_view.rejected),
            ],
        };
        for (name, got) in known {
            let want = counters.iter().find(|(known, _)| known == name).map_or(0, |(_, count)| *count);
            if want != *got {
                return Err(format!("expected {name} {want}, got {got}"));
            }
        }
        let unknown = counters.iter().find(|(name, _)| known.iter().all(|(known, _)| known != name));
        unknown.map_or(Ok(()), |(name, _)| Err(format!("`{name}` is not a counter")))
    }

    pub(super) fn digest(&mut self) -> String {
        self.shard.digest().to_string()
    }
}

fn text(value: &Value) -> String {
    to_json(value).get().to_owned()
}
