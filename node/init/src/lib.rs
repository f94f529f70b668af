//! Writes first definitions for a sample of events, for `featuregrid init`.
//!
//! A `sample` holds values by column. The values come from `files` or from the `records` of a log, whose `schemas` may
//! supply the field paths. `column` infers each column's type, `roles` chooses the key and the time, and `names` makes
//! identifiers. `document` writes the definitions, `case` drafts a test for them, and `newest` finds an event for an
//! example read. Only `newest`, `files` and the loading of schemas do I/O.

mod case;
mod column;
mod document;
mod files;
mod names;
mod newest;
mod records;
mod roles;
mod sample;
mod schemas;

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use featuregrid_files::input::TableNotation;
use featuregrid_files::schemas::RegistryClient;
use featuregrid_kafka::{KafkaCluster, read_newest};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::ControlIndex;

pub use self::document::{InferredDefinitions, InferredKind, InferredView};
pub use self::newest::{NewestEvent, newest_event};
use self::records::SampledRecord;
use self::sample::EventSample;

/// What the user has decided.
#[derive(Debug, Default)]
pub struct InferenceOptions {
    /// The name of the project and of the source.
    pub name: Option<String>,
    /// The columns of the join keys.
    pub keys: Vec<String>,
    /// The column of the event time.
    pub time: Option<String>,
    /// Whether each record replaces the row with its record key, even if no envelope shows that.
    pub has_changes: bool,
    /// Whether changes of rows become a table even if they could be aggregated.
    pub wants_table: bool,
    /// The most records to read.
    pub records: usize,
    pub notation: TableNotation,
    pub registry: Option<RegistryClient>,
    /// The Avro or Protobuf schema of records without a schema id.
    pub schema: Option<String>,
    /// The Protobuf message to use from `schema`.
    pub message: Option<String>,
    /// The columns of CSV records.
    pub columns: Vec<String>,
}

/// Reads the first records of a file or folder.
///
/// # Errors
/// The input is empty or damaged, or the user must choose its key, time or notation.
pub fn from_file(path: &Path, options: &InferenceOptions) -> anyhow::Result<InferredDefinitions> {
    let sample = files::read(path, options)?;
    // The default name is the file name without extensions. A path such as `.` has a name only in its absolute form.
    let absolute = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let file = path.file_name().or(absolute.file_name()).unwrap_or_default().to_string_lossy();
    let name = options.name.as_deref().or(file.split('.').find(|part| !part.is_empty())).unwrap_or_default();
    infer(sample, name, None, options).with_context(|| path.display().to_string())
}

/// Reads the newest records of each partition, and commits no offsets.
///
/// # Errors
/// As [`from_file`], or the topic or its schemas cannot be read.
pub fn from_topic(
    cluster: &KafkaCluster,
    topic: &str,
    options: &InferenceOptions,
) -> anyhow::Result<InferredDefinitions> {
    let mut records = Vec::new();
    read_newest(cluster, topic, options.records as u64, |partition, raw| {
        records.push(SampledRecord::of(partition, raw))
    })?;

    // Partitions arrive in any order.
    records.sort_by_key(|record| record.partition);
    let name = options.name.as_deref().unwrap_or(topic);
    records::read(&records, topic, options)
        .and_then(|sample| infer(sample, name, Some(topic), options))
        .with_context(|| format!("topic `{topic}`"))
}

/// A file for `featuregrid test`, with a few records of the sample and the values that they yield.
///
/// # Errors
/// The sample has no suitable records.
pub fn first_case(inferred: &InferredDefinitions) -> anyhow::Result<String> {
    let plan = Arc::new(definition::compile(&inferred.text, "definitions", None, ControlIndex(0))?);
    let filled = inferred.draft_cases.iter().filter_map(|draft| featuregrid_cases::update(&plan, draft).ok());
    let mut passing = filled.filter(|updated| updated.cases.iter().all(|case| case.failures.is_empty()));
    Ok(passing.next().context("the first records of the sample cannot be used in full")?.text)
}

fn infer(
    sample: EventSample,
    name: &str,
    topic: Option<&str>,
    options: &InferenceOptions,
) -> anyhow::Result<InferredDefinitions> {
    let name = names::identifier(name).unwrap_or_else(|| "events".to_owned());
    let source = roles::assign(sample, options)?;
    let inferred = document::write(&source, &name, topic.unwrap_or(&name));

    definition::compile(&inferred.text, "definitions", None, ControlIndex(0)).map_err(|mistakes| {
        // Events far ahead of their records need a large `max_skew`, which may be why the definitions are invalid.
        let cause = document::required_skew(&source).map(|(_, why)| format!(" ({why})")).unwrap_or_default();
        anyhow!("no valid definitions fit the sample{cause}, so write them by hand:\n{mistakes}")
    })?;
    Ok(inferred)
}

#[cfg(test)]
mod tests;
