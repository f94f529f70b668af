//! Writes a batch as one Parquet file to the object store. Columns have the types of a training set.

use std::sync::Arc;

use anyhow::Context;
use arrow_array::{
    ArrayRef, BooleanArray, Decimal128Array, Float64Array, Int64Array, RecordBatch, StringArray,
    TimestampMicrosecondArray,
};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::sinks::encode::{to_float, to_i64, to_text};
use featuregrid_actors::sinks::{DeliveryOutcome, SinkBatch};
use featuregrid_base::{background, clock, entropy};
use featuregrid_files::arrow::vectors;
use featuregrid_object_store::write::create;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::file::properties::WriterProperties;

use crate::sinks::{SinkContext, duration};

pub(super) async fn send(context: &SinkContext, batch: SinkBatch) -> anyhow::Result<Vec<DeliveryOutcome>> {
    let now = clock::wall();
    let sink = Arc::clone(&batch.sink);
    let outcomes: Vec<_> = batch.records.iter().map(|record| check(&sink, record)).collect();
    let records: Vec<_> =
        batch.records.iter().zip(&outcomes).filter(|(_, it)| it.is_ok()).map(|(it, _)| Arc::clone(it)).collect();
    let path = format!("day={:.10}/{}-{:016x}.parquet", now.to_string(), now.0, entropy::number());
    let key = ObjectKey::SinkFile(sink.name.clone(), path);
    let file = background::run(move || encode(&sink, &records, now)).await??;
    if let Err(error) = context.check_rights(&batch) {
        return Ok(vec![Err(error); outcomes.len()]);
    }
    let written = create(&*context.services.objects, &key, file.into(), duration(key.deadline())).await;
    written.ok().map(|_| outcomes).context("the object store does not answer")
}

fn check(sink: &SinkPlan, record: &SinkRecord) -> DeliveryOutcome {
    sink.columns().iter().zip(&record.values).try_for_each(|(column, value)| match (column.of, value) {
        (ResultType::Scalar(ValueType::Int), Value::Int(int)) => to_i64(*int).map(drop),
        _ => Ok(()),
    })
}

fn encode(sink: &SinkPlan, records: &[Arc<SinkRecord>], now: Timestamp) -> anyhow::Result<Vec<u8>> {
    let mut columns = Vec::new();
    for (slot, column) in sink.columns().iter().enumerate() {
        columns.push((
            column.name.as_str(),
            array(column.of, records.iter().map(|record| &record.values[slot]))?,
            true,
        ));
    }
    // Feast takes the row that was created last, so a correction must be later than its interval in the same file.
    let created: Vec<_> = (0..records.len() as i128).rev().map(|later| Value::Int(i128::from(now.0) - later)).collect();
    let evaluated: Vec<_> = records.iter().map(|record| Value::Int(record.at.0.into())).collect();
    for (name, times) in [(SinkPlan::CREATED_TIMESTAMP, created), (SinkPlan::AS_OF, evaluated)] {
        columns.push((name, array(ResultType::Scalar(ValueType::Timestamp), times.iter())?, true));
    }
    let ids = records.iter().map(|record| format!("{}/{}", sink.name, record.id));
    columns.push(("featuregrid-id", Arc::new(StringArray::from_iter_values(ids)), true));
    let table = RecordBatch::try_from_iter_with_nullable(columns)?;
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut writer = ArrowWriter::try_new(Vec::new(), table.schema(), Some(properties))?;
    writer.write(&table)?;
    Ok(writer.into_inner()?)
}

fn array<'v>(of: ResultType, values: impl Iterator<Item = &'v Value>) -> anyhow::Result<ArrayRef> {
    if let ResultType::Vector(_) = of {
        return Ok(vectors(values));
    }
    let values = values.map(|value| Some(value).filter(|value| **value != Value::Null));
    let unscaled = |value: Option<&Value>| {
        if let Value::Int(int) | Value::Decimal { unscaled: int, .. } = value? { Some(*int) } else { None }
    };
    let int = |value| i64::try_from(unscaled(value)?).ok();
    Ok(match if let ResultType::Scalar(of) = of { of } else { ValueType::Text } {
        ValueType::Bool => Arc::new(values.map(|value| Some(*value? == Value::Bool(true))).collect::<BooleanArray>()),
        ValueType::Int => Arc::new(values.map(int).collect::<Int64Array>()),
        ValueType::Float => Arc::new(values.map(|value| to_float(value?)).collect::<Float64Array>()),
        ValueType::Text => Arc::new(values.map(|value| value.map(to_text)).collect::<StringArray>()),
        ValueType::Timestamp => Arc::new(values.map(int).collect::<TimestampMicrosecondArray>().with_timezone("UTC")),
        ValueType::Decimal(scale) => {
            Arc::new(values.map(unscaled).collect::<Decimal128Array>().with_precision_and_scale(38, scale as i8)?)
        }
    })
}
