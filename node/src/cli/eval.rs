//! `featuregrid eval`: evaluates definitions on files. Each source's file is one partition, with its lines in arrival
//! order.
//!
//! Late, dead-letter and duplicate records are determined line by line, as on a topic. Rows are then applied to a real
//! shard in event-time order, up to the `as_of` of each spine row.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::dedup::KnownIds;
use featuregrid_actors::shard::{Shard, ViewReading};
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Generation, LeaderEpoch, PartitionId, SourceId, TopicId};
use featuregrid_protocol::limits::FRAME_ROWS_MAX;
use featuregrid_protocol::plan::{LatenessClock, Plan, SourcePlan};
use featuregrid_protocol::position::{PartitionCounters, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::FeatureColumn;
use featuregrid_protocol::{key, request};
use featuregrid_server::convert::json::to_json;
use featuregrid_server::convert::{encode, json};
use featuregrid_server::files;
use featuregrid_server::files::lines;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value as Json};

/// `featuregrid eval`
#[derive(Debug, clap::Args)]
pub(super) struct EvalArguments {
    /// The definitions (YAML).
    definitions: PathBuf,
    /// Events, one JSON object per line, in order of arrival; with several sources SOURCE=FILE, once for each.
    #[arg(long, required = true)]
    events: Vec<String>,
    /// What to evaluate, one JSON object per line: join keys, `as_of` (RFC 3339, or milliseconds since 1970), and the
    /// request values of on-demand features.
    #[arg(long)]
    spine: PathBuf,
}

/// One line of the output.
#[derive(Serialize)]
struct OutputLine<'a> {
    #[serde(flatten)]
    keys: &'a Map<String, Json>,
    features: OrderedObject<Box<RawValue>>,
    status: OrderedObject<&'static str>,
    /// The flags of each result; usually empty.
    flags: OrderedObject<Vec<&'static str>>,
}

/// A JSON object in the order of its definition.
struct OrderedObject<T>(Vec<(String, T)>);

impl<T: Serialize> Serialize for OrderedObject<T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

/// A row of the spine.
struct EvalSpineRow {
    line: usize,
    keys: Map<String, Json>,
    /// The same columns as verbatim JSON.
    raw: BTreeMap<String, Box<RawValue>>,
    as_of: Timestamp,
}

pub(super) fn run(arguments: &EvalArguments) -> anyhow::Result<ExitCode> {
    let EvalOutput { lines, counters, applied, duplicate } = evaluate_files(arguments)?;
    let mut stdout = std::io::stdout().lock();
    for line in lines {
        writeln!(stdout, "{line}")?;
    }
    let PartitionCounters { records, late, dead_lettered, tombstones, unmatched, routed, views } = counters;
    eprintln!(
        "records {records} = late {late} + dead_lettered {dead_lettered} + tombstones {tombstones} + unmatched \
         {unmatched} + routed {routed}"
    );
    let (rows, rejected) =
        views.values().fold((0, 0), |(rows, rejected), view| (rows + view.rows, rejected + view.rejected));
    eprintln!("rows {rows} = applied {applied} + duplicate {duplicate} + rejected {rejected}");
    Ok(ExitCode::SUCCESS)
}

struct EvalOutput {
    /// In the order of the spine.
    lines: Vec<String>,
    counters: PartitionCounters,
    /// Applied rows, over all views.
    applied: usize,
    /// Duplicate rows, over all views.
    duplicate: u64,
}

fn evaluate_files(arguments: &EvalArguments) -> anyhow::Result<EvalOutput> {
    let plan = Arc::new(files::plan(&arguments.definitions)?);
    let mut counters = PartitionCounters::default();
    let mut duplicate = 0;
    let mut rows = Vec::new();
    for (partition, path) in files_of(&plan, &arguments.events)? {
        read_events(&plan, partition, &path, &mut rows, (&mut counters, &mut duplicate))?;
    }
    rows.sort_by_key(|row: &EventRows| (row.ts, row.line, row.partition));
    let lines = evaluate(&plan, &rows, &read_spine(&arguments.spine)?)?;
    let applied = rows.iter().map(|arrived| arrived.rows.len()).sum();
    Ok(EvalOutput { lines, counters, applied, duplicate })
}

/// Assigns each `--events` file to the partition of its source.
fn files_of(plan: &Plan, events: &[String]) -> anyhow::Result<Vec<(PartitionId, PathBuf)>> {
    let only_partition = |source: SourceId| PartitionId::of(source, 0).context("too many sources");
    if let ([file], [_]) = (events, plan.sources.as_slice())
        && !file.starts_with(&format!("{}=", plan.sources[0].name))
    {
        return Ok(vec![(only_partition(SourceId(0))?, PathBuf::from(file))]);
    }
    let mut files = Vec::new();
    for given in events {
        let Some((name, file)) = given.split_once('=') else {
            bail!("--events {given}: several sources need SOURCE=FILE; available: {}", plan.source_names());
        };
        let Some(source) = plan.source_id(name) else {
            bail!("--events {given}: there is no source `{name}`; available: {}", plan.source_names());
        };
        let partition = only_partition(source)?;
        if files.iter().any(|(known, _)| *known == partition) {
            bail!("--events {given}: `{name}` already has a file");
        }
        files.push((partition, PathBuf::from(file)));
    }
    Ok(files)
}

/// The rows of one event.
struct EventRows {
    ts: Timestamp,
    line: usize,
    partition: PartitionId,
    rows: RowBatch,
}

/// Appends the rows of a source's events and counts the outcome of each line.
fn read_events(
    plan: &Arc<Plan>,
    partition: PartitionId,
    path: &Path,
    arrived: &mut Vec<EventRows>,
    (counters, duplicate): (&mut PartitionCounters, &mut u64),
) -> anyhow::Result<()> {
    let source = plan.source(partition.source());
    let known_for = source.map_or(Span(0), SourcePlan::id_retention);
    // Files have no append times, so no line is in the future or late by append time.
    let admit = source.is_some_and(|source| source.lateness_clock == LatenessClock::AppendTime);
    let mut known = KnownIds::default();
    let mut interpreter = RecordDecoder::new(Arc::clone(plan), partition, PartitionPosition::start(0));
    for line in lines(path)? {
        let (line, text) = line?;
        let payload = Some(text.as_bytes()).filter(|text| *text != b"null");
        let record =
            RawRecord { offset: line as u64, log_timestamp: Timestamp::MAX, admit, payload, ..RawRecord::default() };
        interpreter.record(&record);
        let Some(chunk) = interpreter.cut() else { continue };
        // Deduplicate in arrival order: the first line with an id counts, regardless of its event time.
        let mut rows = RowBatch::default();
        for row in &chunk.rows {
            let view = plan.views[usize::from(row.head.view)].id;
            if known.admit(partition, view, &row, known_for) {
                rows.push(*row.head, row.key, row.numbers);
                rows.set_texts(row.texts);
            } else {
                *duplicate += 1;
            }
        }
        let ts = rows.heads().first().map(|head| head.ts);
        arrived.extend(ts.map(|ts| EventRows { ts, line, partition, rows }));
    }
    *counters += &interpreter.position().counters;
    Ok(())
}

fn read_spine(path: &Path) -> anyhow::Result<Vec<EvalSpineRow>> {
    let mut spine = Vec::new();
    for line in lines(path)? {
        let (line, text) = line?;
        let place = || format!("{}:{line}", path.display());
        let keys: Map<String, Json> = serde_json::from_str(&text).with_context(place)?;
        let Some(as_of) = keys.get("as_of").filter(|as_of| !as_of.is_null()) else {
            bail!("{}: add `as_of`, for example \"as_of\": \"2026-01-01T12:00:00Z\"", place());
        };
        let as_of = files::parse_timestamp(as_of).with_context(|| format!("{}: as_of", place()))?;
        let raw = serde_json::from_str(&text).with_context(place)?;
        spine.push(EvalSpineRow { line, keys, raw, as_of });
    }
    Ok(spine)
}

/// One line of output per row of the spine, in its order.
fn evaluate(plan: &Arc<Plan>, arrived: &[EventRows], spine: &[EvalSpineRow]) -> anyhow::Result<Vec<String>> {
    let mut shard = Shard::new(Arc::clone(plan));
    shard.add_range(RangeId::WHOLE, PartitionPositions::new());
    let mut applier = Applier { plan, shard, arrived, at: 0, positions: BTreeMap::new() };
    let mut order: Vec<usize> = (0..spine.len()).collect();
    order.sort_by_key(|row| spine[*row].as_of);
    let mut output = vec![String::new(); spine.len()];
    for row in order {
        let spine_row = &spine[row];
        applier.advance(spine_row.as_of);
        output[row] = evaluate_row(plan, &mut applier.shard, spine_row)?;
    }
    Ok(output)
}

/// Applies rows in order of event time.
struct Applier<'a> {
    plan: &'a Plan,
    shard: Shard,
    arrived: &'a [EventRows],
    at: usize,
    /// Next offset and maximum event time of each partition.
    positions: BTreeMap<PartitionId, (u64, Timestamp)>,
}

impl Applier<'_> {
    /// Applies all events before `until`.
    fn advance(&mut self, until: Timestamp) {
        while let Some(first) = self.arrived.get(self.at).filter(|first| first.ts < until) {
            let partition = first.partition;
            let (from, max_before) = self.positions.get(&partition).copied().unwrap_or((0, Timestamp::MIN));
            let mut to = from;
            let mut max_after = max_before;
            let mut batch = RowBatch::default();
            while let Some(next) = self.arrived.get(self.at)
                && next.partition == partition
                && next.ts < until
                && batch.len() < FRAME_ROWS_MAX
            {
                for row in &next.rows {
                    batch.push(*row.head, row.key, row.numbers);
                    batch.set_texts(row.texts);
                }
                (to, max_after) = (to + 1, max_after.max(next.ts));
                self.at += 1;
            }
            self.positions.insert(partition, (to, max_after));
            let frame = Frame {
                topic: TopicId::default(),
                partition,
                leader_epoch: LeaderEpoch(0),
                index: self.plan.index,
                generation: Generation::default(),
                from,
                to,
                max_before,
                max_after,
                deltas: PartitionCounters::default(),
                rows: batch,
            };
            self.shard.apply(&frame, &RangeSet::from_iter([RangeId::WHOLE]));
        }
    }
}

fn evaluate_row(plan: &Plan, shard: &mut Shard, spine_row: &EvalSpineRow) -> anyhow::Result<String> {
    let mut readings: Vec<(usize, ViewReading)> = Vec::new();
    for (index, view) in plan.views.iter().enumerate() {
        let parts: Option<Vec<String>> =
            view.keys.iter().map(|(name, _)| key_text(spine_row.keys.get(name)?)).collect();
        let Some(parts) = parts else { continue };
        let mut bytes = Vec::new();
        key::encode(parts.iter().map(String::as_str), &mut bytes);
        // All other columns of a spine row are labels and the like.
        let sent = request::of_row(plan, index, |name| spine_row.raw.get(name).map(|value| json::written(value)))
            .with_context(|| format!("line {} of the spine", spine_row.line))?;
        let reading = shard.read_with(index, &bytes, AsOf::At(spine_row.as_of), sent.row(0));
        readings.extend(reading.map(|reading| (index, reading)));
    }
    if readings.is_empty() {
        let wanted: Vec<String> = plan
            .views
            .iter()
            .map(|view| view.keys.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", "))
            .collect();
        bail!("line {} of the spine has the join keys of no view; they are: {}", spine_row.line, wanted.join("; "));
    }
    let views: Vec<usize> = readings.iter().map(|(index, _)| *index).collect();
    let mut features = OrderedObject(Vec::new());
    let mut status = OrderedObject(Vec::new());
    let mut flags = OrderedObject(Vec::new());
    for (names, (_, ViewReading { readings, edge, .. })) in plan.result_names(&views).into_iter().zip(&readings) {
        for (name, reading) in names.into_iter().zip(readings) {
            features.0.push((name.clone(), to_json(&reading.value)));
            status.0.push((name.clone(), reading.status.name()));
            flags.0.push((name, FeatureColumn::flag_names(encode::flags(reading, *edge)).collect()));
        }
    }
    Ok(serde_json::to_string(&OutputLine { keys: &spine_row.keys, features, status, flags })?)
}

/// A join key as the decoder accepts it: text, or the digits of a number.
fn key_text(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(number) => Some(number.to_string()),
        _ => None,
    }
}
