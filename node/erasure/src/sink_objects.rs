//! Searches and rewrites the Parquet files and the dead letters of one sink, which may since have been removed from the
//! definitions. Erased records are deleted entirely, without a placeholder.

use std::collections::BTreeSet;

use arrow_array::RecordBatch;
use bytes::Bytes;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::sinks::is_erased_dead_letter;
use featuregrid_files::input::cell::TableCell;
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::sinks::{DeadLetterContent, SinkDeadLetter, SinkDeadLetters, SinkKey};
use parquet::basic::Compression;
use parquet::file::properties::WriterProperties;

use crate::mentions::MentionSearch;
use crate::parquet_file::StoredParquet;
use crate::store::ObjectReport;

pub(crate) struct SinkObjects<'a> {
    plan: &'a Plan,
    history: &'a ActivationHistory,
    name: String,
    /// Set if the pass only searches, and then finds *mentions*: a key's text in the records of other keys. `None` if
    /// the pass rewrites objects.
    search: Option<&'a MentionSearch>,
    /// The sink's join keys for which a value was erased, under all definitions that the sink has had.
    keys: Vec<SinkKey<'a>>,
}

impl<'a> SinkObjects<'a> {
    /// Returns `None` if the sink's objects need not be read.
    pub(crate) fn new(
        plan: &'a Plan,
        history: &'a ActivationHistory,
        name: &str,
        search: Option<&'a MentionSearch>,
    ) -> Option<Self> {
        let mut keys = Vec::new();
        for past in history.iter() {
            let Some(sink) = past.plan.sink(name) else { continue };
            for key in past.plan.erasure_rules().sink_keys(sink) {
                if plan.erasures.join_keys().contains(key.name) && !keys.contains(&key) {
                    keys.push(key);
                }
            }
        }

        let must_read = search.is_some() || !keys.is_empty();
        must_read.then_some(Self { plan, history, name: name.to_owned(), search, keys })
    }

    pub(crate) fn dead_letters(&self, content: &[u8]) -> anyhow::Result<ObjectReport> {
        let mut stored: SinkDeadLetters = codec::decode(content)?;
        let erased = stored.0.extract_if(.., |dead| is_erased_dead_letter(self.plan, self.history, &self.name, dead));
        let mut report = ObjectReport { found: erased.count() as u64, ..ObjectReport::default() };

        match self.search {
            Some(search) => report.mentions = stored.0.iter().filter(|dead| mentions(dead, search)).count() as u64,
            None if report.found > 0 => report.replacement = Some(codec::encode(&stored)?),
            None => {}
        }
        Ok(report)
    }

    pub(crate) fn file(&self, content: Bytes) -> anyhow::Result<ObjectReport> {
        let file = StoredParquet::open(content)?;
        // Erasures are numbered by their control log entries. The file names the last one that its writer knew, if any.
        let applied = match file.schema.metadata().get(SinkPlan::LAST_ERASURE) {
            Some(text) => ControlIndex(text.parse()?),
            None => ControlIndex(0),
        };

        let mut report = ObjectReport::default();
        for batch in file.batches()? {
            let batch = batch?;
            let erased = self.erased_rows(&batch, applied);
            report.found += erased.len() as u64;

            let Some(search) = self.search else { continue };
            let is_mention =
                |row: &usize| batch.columns().iter().any(|column| search.is_in_cell(TableCell::of(column, *row)));
            report.mentions +=
                (0..batch.num_rows()).filter(|row| !erased.contains(row)).filter(is_mention).count() as u64;
        }

        if report.found > 0 && self.search.is_none() {
            report.replacement = Some(self.rewrite(&file, applied)?);
        }
        Ok(report)
    }

    /// The rows to remove. The file's writer has already applied the erasures up to `applied`, so rows with those keys
    /// belong to new entities and stay.
    fn erased_rows(&self, batch: &RecordBatch, applied: ControlIndex) -> BTreeSet<usize> {
        let mut rows = BTreeSet::new();
        for key in &self.keys {
            let Some(column) = batch.column_by_name(key.name) else { continue };
            for row in 0..batch.num_rows() {
                let value = TableCell::of(column, row).with_whole_floats().into_text();
                if key.erasure(&self.plan.erasures, &value).is_some_and(|erasure| erasure.index > applied) {
                    rows.insert(row);
                }
            }
        }
        rows
    }

    fn rewrite(&self, file: &StoredParquet, applied: ControlIndex) -> anyhow::Result<Vec<u8>> {
        let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
        let mut writer = file.writer(file.schema.clone(), properties)?;
        for batch in file.batches()? {
            let batch = batch?;
            // Copy the slices between the erased rows.
            let mut next = 0;
            for end in self.erased_rows(&batch, applied).into_iter().chain([batch.num_rows()]) {
                writer.write(&batch.slice(next, end - next))?;
                next = end + 1;
            }
        }
        Ok(writer.into_inner()?)
    }
}

fn mentions(dead: &SinkDeadLetter, search: &MentionSearch) -> bool {
    let values = if let DeadLetterContent::Record(record) = &dead.content { &record.values[..] } else { &[] };
    search.is_in(dead.explanation.as_bytes()) || values.iter().any(|value| search.is_in(value.to_string().as_bytes()))
}
