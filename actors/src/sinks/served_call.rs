//! Turns a row of a read or a push into a row of a spine, from which a training set reproduces its values. The decision
//! log stores such rows, and a reply can return them.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::sink::DecisionLog;
use featuregrid_protocol::plan::{Plan, ReadableView, RequestValue};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::request::{self, RawRequestValue, TypedRequestColumns, TypedRequestValue};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;
use serde_json::json;

use crate::shard::{ResultSelection, ViewAnswer};

/// The inputs and the answers of a call. Each `usize` is a read index.
pub struct ServedCall<'a> {
    pub plan: &'a Plan,
    /// The canonical key of each row, for the views that were read with the keys of the call.
    pub keys: Vec<(usize, &'a [Arc<[u8]>])>,
    /// The request values, including the implied ones.
    pub request: Vec<(usize, &'a TypedRequestColumns)>,
    pub selections: &'a [ResultSelection],
    /// The answers of each selection, by row.
    pub answers: &'a [Vec<ViewAnswer<'a>>],
}

pub(super) struct ServedRow<'a> {
    /// The join keys, as texts, and the request values.
    pub(super) inputs: BTreeMap<&'a str, Value>,
    /// The latest evaluation time of any view.
    pub(super) as_of: Timestamp,
    /// A JSON object with the [`token_entry`] of each read.
    pub(super) tokens: String,
}

impl<'a> ServedCall<'a> {
    #[must_use]
    pub fn rows(&self) -> usize {
        self.answers.first().map_or(0, Vec::len)
    }

    /// A row of the spine as a JSON object, or `null` if a name had different values in two views.
    #[must_use]
    pub fn spine_json(&self, row: usize) -> String {
        let Ok(ServedRow { inputs, as_of, tokens }) = self.row(row) else { return "null".to_owned() };
        let position = [Value::Timestamp(as_of), Value::Int(self.plan.index.0.into()), Value::Text(tokens.into())];
        let members = inputs.into_iter().chain(DecisionLog::SPINE_COLUMNS.into_iter().zip(position));
        let texts = Vec::from_iter(members.map(|(name, value)| format!("{}:{value}", json!(name))));
        format!("{{{}}}", texts.join(","))
    }

    /// Fails with a name for which no single value gives what each view has got, since a spine has one column for it.
    pub(super) fn row(&self, row: usize) -> Result<ServedRow<'a>, &'a str> {
        let mut inputs = self.join_keys(row)?;
        let values = self.request.iter().flat_map(|(read, columns)| {
            let declared = self.plan.reads().readable(*read).request().iter().enumerate();
            declared.map(move |(at, declared)| (*read, declared, columns.row(row).get(at)))
        });
        for (read, declared, value) in values {
            let known = inputs.entry(&declared.name).or_insert_with(|| value.to_value(declared.kind));
            if !self.converts_to(known, read, declared, value) {
                return Err(&declared.name);
            }
        }

        let mut as_of = Timestamp::MIN;
        let mut tokens = serde_json::Map::new();
        for (selection, answers) in self.selections.iter().zip(self.answers) {
            let ViewAnswer { context, token, .. } = answers[row];
            as_of = as_of.max(context.evaluation_time);
            let entry = token_entry(self.plan, selection.view, context.evaluation_time, token);
            tokens.insert(self.plan.reads().read_name(selection.view), entry);
        }
        Ok(ServedRow { inputs, as_of, tokens: serde_json::Value::Object(tokens).to_string() })
    }

    fn join_keys(&self, row: usize) -> Result<BTreeMap<&'a str, Value>, &'a str> {
        // Views can spell one key differently, such as `007` and `7`. The longest spelling is the caller's.
        let mut texts: BTreeMap<&str, Option<String>> = BTreeMap::new();
        for (view, keys) in &self.keys {
            let mut parts = key::parts(&keys[row]).into_iter();
            for (name, _) in &self.plan.views[*view].keys {
                let known = texts.entry(name).or_default();
                *known = std::cmp::max_by_key(parts.next(), known.take(), |text| text.as_ref().map(String::len));
            }
        }

        for (view, keys) in &self.keys {
            let view = &self.plan.views[*view];
            let parts: Option<Vec<&str>> = view.keys.iter().map(|(name, _)| texts[name.as_str()].as_deref()).collect();
            let encoded = parts.map(|parts| self.plan.key_encoder().encode_read_key(view, parts.into_iter()));
            if let Some((name, _)) = view.keys.first()
                && encoded.unwrap_or_default() != *keys[row]
            {
                return Err(name);
            }
        }
        Ok(texts
            .into_iter()
            .map(|(name, text)| (name, text.map_or(Value::Null, |it| Value::Text(it.into()))))
            .collect())
    }

    /// Whether a training set gives the view `read` the value `served`, if the spine has `cell`.
    fn converts_to(&self, cell: &Value, read: usize, declared: &RequestValue, served: &TypedRequestValue) -> bool {
        if *cell == served.to_value(declared.kind) {
            return true;
        }
        let raw =
            request::of_key(self.plan, self.plan.reads().readable(read), &declared.name, RawRequestValue::from(cell));
        TypedRequestValue::read(&raw, declared.kind).as_ref() == Some(served)
    }
}

/// The time and the offsets at which the view `read` was read, as the column `tokens` of a spine has them.
pub(super) fn token_entry(plan: &Plan, read: usize, as_of: Timestamp, token: &OffsetVector) -> serde_json::Value {
    let offsets: BTreeMap<&str, BTreeMap<u32, Offset>> = match plan.reads().readable(read) {
        ReadableView::Stored(view) => {
            let of_source = token.0.iter().filter(|(partition, _)| partition.source() == view.source);
            let by_partition = of_source.map(|(partition, next)| (partition.number(), *next)).collect();
            BTreeMap::from([(&*plan.source_of(view).name, by_partition)])
        }
        ReadableView::Joined(_) => BTreeMap::new(),
    };
    json!({ "as_of": as_of.to_string(), "offsets": offsets })
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::{ControlIndex, PartitionId};
    use featuregrid_protocol::range::RangeId;
    use featuregrid_protocol::value::{EdgePrecision, PackedReadings};

    use super::*;
    use crate::shard::ReadingContext;

    /// The view `a` reads its key as an integer, and `b` as a text.
    const DEFINITIONS: &str = "version: 2
project: p
entities: { user: { join_keys: [user] } }
sources:
  s: { fields: { user: { path: user, type: int } }, event_timestamp: ts }
  t: { fields: { user: { path: user, type: text } }, event_timestamp: ts }
feature_views:
  a: { entity: user, source: s, request: { amount: decimal(2) }, features: { n: { count: true, window: 1h } } }
  b: { entity: user, source: t, request: { amount: int }, features: { m: { count: true, window: 1h } } }
";

    /// The spine of a call in which each view has got a key and an unscaled amount. `b` is read a second after `a`.
    fn spine(inputs: [(&str, i64); 2]) -> serde_json::Value {
        let plan = compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap();
        let keys = inputs.map(|(user, _)| {
            let mut key = Vec::new();
            key::encode([user], &mut key);
            [Arc::from(key)]
        });
        let request = inputs.map(|(_, amount)| TypedRequestColumns::of_one(vec![TypedRequestValue::Number(amount)]));
        let contexts = [1_000_000, 2_000_000].map(|micros| ReadingContext {
            evaluation_time: Timestamp(micros),
            edge: EdgePrecision::Exact,
            index: plan.index,
            newest_event: None,
            range: RangeId::WHOLE,
        });
        let offsets =
            plan.views.iter().zip([5, 9]).map(|(view, next)| (PartitionId::of(view.source, 3).unwrap(), next));
        let token = Arc::new(OffsetVector(offsets.collect()));
        let readings = PackedReadings::default();
        let answer = |context| vec![ViewAnswer { context, readings: readings.slice(0..0), token: &token }];

        let call = ServedCall {
            plan: &plan,
            keys: keys.iter().map(|keys| &keys[..]).enumerate().collect(),
            request: request.iter().enumerate().collect(),
            selections: &[0, 1].map(|view| ResultSelection::whole(&plan, view)),
            answers: &contexts.each_ref().map(answer),
        };
        serde_json::from_str(&call.spine_json(0)).unwrap()
    }

    #[test]
    fn row_has_the_latest_time_and_for_each_view_the_offsets_of_its_source() {
        let row = spine([("7", 300), ("7", 3)]);
        assert_eq!(row["as_of"], Timestamp(2_000_000).to_string());
        let tokens: serde_json::Value = serde_json::from_str(row["tokens"].as_str().unwrap()).unwrap();
        assert_eq!(tokens["a"], json!({"as_of": Timestamp(1_000_000).to_string(), "offsets": {"s": {"3": 5}}}));
        assert_eq!(tokens["b"]["offsets"], json!({"t": {"3": 9}}));
    }

    #[test]
    fn key_is_spelled_as_the_caller_has_sent_it() {
        assert_eq!(spine([("7", 300), ("007", 3)])["user"], "007");
    }

    #[test]
    fn no_row_stands_for_views_with_different_inputs() {
        assert!(spine([("7", 300), ("8", 3)]).is_null());
        assert!(spine([("7", 300), ("7", 4)]).is_null());
    }
}
