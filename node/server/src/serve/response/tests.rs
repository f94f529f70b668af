//! Compares both forms of a reply with the message that 0.2.0 built, for random plans, requests and answers.

mod shared_cases;

use std::sync::Arc;

use featuregrid_actors::shard::{AnswerTable, ResultSelection, ViewAnswer, ViewReading};
use featuregrid_base::convert::encode;
use featuregrid_fixtures::TestRng;
use featuregrid_protocol::definition::compile;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::{ListType, ResultType, ServiceResult};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueCounts};
use featuregrid_protocol::wire::v1::feature_column::Values;
use featuregrid_protocol::wire::{FeatureMatrix, KnownLayout};

use super::*;
use crate::serve::requested::RequestedResults;

const OPERATORS: [&str; 8] =
    ["count: true", "sum: d", "mean: d", "any: d > 1", "last: t", "last_n: d, n: 3", "last_n: t, n: 2", "histogram: t"];
const HEAD: &str = "project: p
entities: { e: { join_keys: [k] } }
sources:
  s: { kafka: { topic: s }, format: json, event_timestamp: ts, fields: { k: k, d: { path: d, type: decimal(2) }, t: { path: t, type: text } } }
tables:
  rows: { entity: e, kafka: { topic: rows }, format: json, fields: { k: { from: key }, at: { path: at, type: timestamp }, v: { path: v, type: vector(3) } } }
feature_views:
";

struct RandomCase {
    random: TestRng,
    /// How often, per mille, a value is null, wide, flagged or of another status.
    irregular: u32,
}

impl RandomCase {
    fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    fn is_irregular(&mut self) -> bool {
        self.random.chance(self.irregular)
    }

    fn plan(&mut self) -> Plan {
        let mut text = HEAD.to_owned();
        for view in 0..=self.below(3) {
            text += &format!("  v{view}:\n    entity: e\n    source: s\n    features:\n");
            for feature in 0..=self.below(6) {
                let operator = OPERATORS[self.below(OPERATORS.len())];
                text += &format!("      f{feature}{}: {{ {operator}, window: 1h }}\n", "x".repeat(self.below(50)));
            }
        }
        compile(&text, "test", None, ControlIndex(0)).unwrap_or_else(|mistakes| panic!("{mistakes}"))
    }

    fn item(&mut self, of: ValueType) -> Value {
        let word = self.random.number() as i64 >> self.below(64);
        let number = i128::from(word) << if self.is_irregular() { 8 } else { 0 };
        match (of, v1::DataType::from(ResultType::Scalar(of)).scale as u8) {
            (ValueType::Bool, _) => Value::Bool(word > 0),
            (ValueType::Float, _) => Value::Float(word as f64 / 7.0),
            (ValueType::Text, _) => Value::Text("é".repeat(self.below(100)).into()),
            (ValueType::Timestamp, _) => Value::Timestamp(Timestamp(word)),
            (_, 0) => Value::Int(number),
            (_, scale) => Value::Decimal { unscaled: number, scale },
        }
    }

    fn reading(&mut self, of: ResultType) -> FeatureReading {
        let items = 0..self.below(3) as u64;
        let value = match of {
            _ if self.is_irregular() => Value::Null,
            ResultType::Scalar(of) => self.item(of),
            ResultType::List(ListType { item: of, .. }) => Value::List(items.map(|_| self.item(of)).collect()),
            ResultType::Counts(ListType { item: of, .. }) => Value::Counts(Box::new(ValueCounts {
                values: items.map(|count| (self.item(of), count)).collect(),
                other: 1,
            })),
            ResultType::Vector(dimension) => {
                Value::Vector((0..dimension).map(|_| self.below(99) as f32 / 7.0).collect())
            }
        };
        let status = ValueStatus::ALL[if self.is_irregular() { self.below(ValueStatus::ALL.len()) } else { 0 }];
        let [inexact_input, partial_coverage, rounded] = [(); 3].map(|()| self.is_irregular());
        FeatureReading { value, status, inexact_input, partial_coverage, rounded }
    }

    fn answers(&mut self, plan: &Plan, selection: &ResultSelection, rows: usize) -> AnswerTable {
        let mut table = AnswerTable::default();
        for _ in 0..rows {
            let reading = ViewReading {
                evaluation_time: Timestamp(0),
                edge: if self.is_irregular() { EdgePrecision::Rounded } else { EdgePrecision::Exact },
                readings: selection
                    .results
                    .iter()
                    .map(|it| self.reading(plan.views[selection.view].result_type(*it)))
                    .collect(),
                index: plan.index,
                newest_event: None,
                range: RangeId::WHOLE,
            };
            table.push(reading, &Arc::default());
        }
        table
    }
}

fn collapse_if_uniform<T: PartialEq>(mut items: Vec<T>) -> Vec<T> {
    if items.windows(2).all(|pair| pair[0] == pair[1]) {
        items.truncate(1);
    }
    items
}

/// With its type, and with packed vectors.
fn released_column(plan: &Plan, all: AnswerColumns<'_>, wanted: &ServiceResult) -> v1::FeatureColumn {
    let selection = all.selections.iter().position(|selection| selection.view == wanted.view).unwrap();
    let place = all.selections[selection].index_of(wanted.result).unwrap();
    let rows = || all.answers[selection].iter();
    let view = plan.reads().readable(wanted.view);
    v1::FeatureColumn {
        view: view.name().to_owned(),
        feature: view.results().nth(wanted.result).unwrap().to_owned(),
        values: Values::of(rows().map(|row| row.readings.at(place).value)),
        statuses: collapse_if_uniform(rows().map(|row| encode::status(row.readings.at(place).status).into()).collect()),
        flags: collapse_if_uniform(rows().map(|row| encode::flags(row.readings.at(place), row.context.edge)).collect()),
        r#type: Some(super::reply_type(view.result_type(wanted.result))),
    }
}

fn assert_packed(matrix: &FeatureMatrix, columns: &[v1::FeatureColumn], rows: usize) {
    assert!(matrix.names().eq(columns.iter().map(|it| format!("{}:{}", it.view, it.feature))));
    let nulls = &matrix.reply().packed.as_ref().unwrap().nulls;
    for at in 0..columns.len() * rows {
        let [feature, row] = [at / rows, at % rows];
        let column = &columns[feature];
        assert_eq!(
            (matrix.value(feature, row), matrix.status(feature, row), matrix.flags(feature, row)),
            (column.value(row), column.status(row), column.flags_of(row))
        );
        assert_eq!(!nulls.is_empty() && nulls[at / 8] >> (at % 8) & 1 == 1, column.value(row) == Value::Null);
    }
}

#[test]
fn reply_decodes_to_the_released_message_and_a_packed_one_to_its_values() {
    for seed in 0..1000 {
        println!("seed {seed}");
        let mut case = RandomCase { random: TestRng::new(seed), irregular: [0, 5, 200, 1000][seed as usize % 4] };
        let plan = case.plan();
        let results = (0..=case.below(12)).map(|_| {
            let view = case.below(plan.views.len());
            ServiceResult { view, result: case.below(plan.views[view].results().count()) }
        });
        let requested = RequestedResults { results: results.collect() };
        let rows = [0, 1, 2, 17, 200][case.below(5)];
        let selections = requested.selections();
        let tables: Vec<_> = selections.iter().map(|selection| case.answers(&plan, selection, rows)).collect();
        let answers: Vec<Vec<ViewAnswer<'_>>> =
            tables.iter().map(|it| (0..rows).map(|row| it.row(row)).collect()).collect();
        let answers = AnswerColumns { selections: &selections, answers: &answers };
        let mut columns: Vec<_> =
            requested.results.iter().map(|wanted| released_column(&plan, answers, wanted)).collect();
        let layout = ReplyLayout::new(&plan, CallerIdentity::anonymous(), ResolvedRead::new(&plan, requested.clone()));
        let reply = |options| {
            let mut out = Vec::new();
            layout.write_features(&mut out, answers, options, |_, _| {});
            v1::GetFeaturesResponse::decode(out.as_slice()).unwrap()
        };

        let mut known = KnownLayout::default();
        for names in [columns.len(), 0] {
            let reply = reply(ReplyOptions { packed: Some(known.id), ..ReplyOptions::default() });
            assert_eq!(reply.packed.as_ref().unwrap().columns.len(), names);
            let matrix = FeatureMatrix::new(reply, known).unwrap();
            assert_packed(&matrix, &columns, rows);
            known = matrix.layout().clone();
        }
        assert_eq!(reply(ReplyOptions { packed: None, packs_vectors: true, needs_types: true }).features, columns);
        for column in &mut columns {
            column.unpack_vectors();
            column.r#type = column.r#type.filter(|_| requested.has_table(&plan));
        }
        assert_eq!(reply(ReplyOptions::default()).features, columns);
    }
}
