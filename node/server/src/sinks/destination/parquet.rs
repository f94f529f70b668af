//! Writes a batch as one Parquet file to the object store. Columns have the types of a training set.

use std::sync::Arc;

use anyhow::Context;
use arrow_array::{RecordBatch, StringArray};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::sinks::encode::to_i64;
use featuregrid_actors::sinks::{DeliveryOutcome, SinkBatch};
use featuregrid_base::{background, clock, entropy};
use featuregrid_files::arrow;
use featuregrid_object_store::write::overwrite;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::{SinkDestination, SinkPlan};
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;

use crate::sinks::SinkContext;

pub(super) async fn send(context: &SinkContext, batch: SinkBatch) -> anyhow::Result<Vec<DeliveryOutcome>> {
    let now = clock::wall();
    let sink = Arc::clone(&batch.sink);
    let outcomes: Vec<_> = batch.records.iter().map(|record| check(&sink, record)).collect();
    let valid = batch.records.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
    let records: Vec<_> = valid.map(|(record, _)| Arc::clone(record)).collect();

    // The first ten characters of a timestamp are its date.
    let path = format!("day={:.10}/{}-{:016x}.parquet", now.to_string(), now.0, entropy::number());
    let key = ObjectKey::SinkFile(sink.name.clone(), path);
    // The stored version of the file, which is `None` until the first write.
    let mut version = None;
    loop {
        let plan = context.services.plans.latest();
        let last_erasure = plan.erasures.last_index();
        let sink = Arc::clone(&sink);
        let mut records = records.clone();
        records.retain(|record| !plan.erasure_rules().erases_sink_record(&sink, record));
        let file = background::run(move || encode(&plan, &sink, &records, now)).await??;

        // Only the first write needs the node to own the ranges. A rewrite merely removes erased records.
        if version.is_none()
            && let Err(error) = context.check_rights(&batch)
        {
            return Ok(vec![Err(error); outcomes.len()]);
        }
        let written =
            overwrite(&*context.services.objects, &key, file.into(), version, key.deadline().to_duration()).await;
        version = Some(written.ok().context("the object store is not responding")?);

        // An erasure during the write may have listed the files without this one, which must then be written again.
        if context.services.plans.latest().erasures.last_index() == last_erasure {
            return Ok(outcomes);
        }
    }
}

/// Fails if the record has an integer that does not fit its column.
fn check(sink: &SinkPlan, record: &SinkRecord) -> DeliveryOutcome {
    for (column, value) in sink.columns().iter().zip(&record.values) {
        if let Some(int) = arrow::unfit_int(column.of, value) {
            // The conversion supplies the error.
            to_i64(int)?;
        }
    }
    Ok(())
}

fn encode(plan: &Plan, sink: &SinkPlan, records: &[Arc<SinkRecord>], now: Timestamp) -> anyhow::Result<Vec<u8>> {
    let has_native_lists = matches!(sink.destination, SinkDestination::Parquet { has_native_lists: true, .. });
    let array = |of, values: Vec<&Value>| arrow::array(of, has_native_lists, &values);
    // Each column is `(name, values, is_nullable)`.
    let mut columns = Vec::new();
    for (slot, column) in sink.columns().iter().enumerate() {
        columns.push((
            column.name.as_str(),
            array(column.of, records.iter().map(|record| &record.values[slot]).collect())?,
            true,
        ));
    }

    // Feast takes the row that was created last. Creation times therefore increase within the file, so that a
    // correction wins over the record that it corrects.
    let created: Vec<_> =
        (0..records.len() as i128).rev().map(|rows_after| Value::Int(i128::from(now.0) - rows_after)).collect();
    let evaluated: Vec<_> = records.iter().map(|record| Value::Int(record.at.0.into())).collect();
    for (name, times) in [(SinkPlan::CREATED_TIMESTAMP, created), (SinkPlan::AS_OF, evaluated)] {
        // A decision log has its own column for the evaluation time.
        if sink.columns().iter().any(|column| column.name == name) {
            continue;
        }
        columns.push((name, array(ResultType::Scalar(ValueType::Timestamp), times.iter().collect())?, true));
    }
    let ids = records.iter().map(|record| format!("{}/{}", sink.name, record.id));
    columns.push(("featuregrid-id", Arc::new(StringArray::from_iter_values(ids)), true));

    let table = RecordBatch::try_from_iter_with_nullable(columns)?;
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut writer = ArrowWriter::try_new(Vec::new(), table.schema(), Some(properties))?;
    writer.write(&table)?;
    if let Some(last) = plan.erasures.all().last() {
        writer.append_key_value_metadata(KeyValue::new(SinkPlan::LAST_ERASURE.to_owned(), last.index.0.to_string()));
    }
    Ok(writer.into_inner()?)
}
