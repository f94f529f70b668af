//! Hand-written plans for the tests, in the shape that the compiler would produce.

use featuregrid_protocol::erasure::ErasureList;
use featuregrid_protocol::expression::{CompareOp, Expression, ExpressionFunction, ExpressionLiteral, ValueType};
use featuregrid_protocol::ids::{ColumnId, ControlIndex, SourceId, ViewId};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{
    AccumulatorSet, ColumnPlan, FeaturePlan, FieldKind, FieldPlan, JoinKey, LadderLevel, LadderPlan, LatePolicy,
    LatenessClock, Measure, MeasureType, Operator, Plan, ReadingVersion, SourcePlan, UndatedPolicy, ViewPlan, Window,
    WindowShift, default_hop,
};
use featuregrid_protocol::plan::{MissingPolicy, SourceKind};
use featuregrid_protocol::shared::SharedVec;
use featuregrid_protocol::time::Span;

/// Seconds; 0 is lifetime.
type WindowSeconds = i64;
/// Operator, column and window of the features of one ladder.
type Features<'a> = &'a [(Operator, usize, WindowSeconds)];

/// One view `spend` by user with a rows measure, and one ladder per list of features.
pub(super) fn plan(ladders: &[(u64, Features<'_>)], measures: Vec<Measure>) -> Plan {
    let field = |name: &str, kind| FieldPlan::plain(name, &[name], kind);
    let source = SourcePlan {
        name: "payments".into(),
        topic: "payments".into(),
        format: Default::default(),
        fields: vec![
            field("user_id", None),
            field("amount", Some(FieldKind::Number(NumericDomain::Decimal(2)))),
            field("type", None),
            field("vip", Some(FieldKind::Bool)),
        ]
        .into(),
        reading: ReadingVersion::One,
        event_timestamp: FieldPlan::plain("event_timestamp", &["ts"], None),
        event_id: None,
        allowed_lateness: Span::seconds(60),
        explode: None,
        max_skew: Span::seconds(300),
        slack: Span::seconds(300),
        lateness_clock: LatenessClock::default(),
        late_policy: LatePolicy::default(),
        undated: UndatedPolicy::default(),
        level: Default::default(),
        dedup_window: None,
        push: featuregrid_protocol::plan::PushPlan::default(),
        past: Default::default(),
        kind: SourceKind::Events,
    };
    let mut features = Vec::new();
    let ladders = ladders.iter().enumerate().map(|(at, (since, list))| {
        features.extend(list.iter().map(|(operator, column, window)| feature(*operator, at, *column, *window)));
        ladder(ControlIndex(*since), list, measures.len())
    });
    let ladders = ladders.collect();
    let view = ViewPlan {
        source: SourceId(0),
        id: ViewId(1),
        name: "spend".into(),
        entity: "user".into(),
        keys: vec![("user_id".into(), JoinKey::Field(0))],
        filter: None,
        measures: measures.into(),
        max_age: None,
        missing: MissingPolicy::NotFound,
        derived: SharedVec::default(),
        request: Vec::new(),
        ladders,
        features: features.into(),
        backfilled: None,
        table: None,
        is_label: false,
    };
    Plan {
        index: ControlIndex(0),
        project: "edge".into(),
        sources: vec![source].into(),
        views: vec![view].into(),
        services: SharedVec::default(),
        coverage: Vec::new(),
        sinks: Vec::new(),
        joined_views: SharedVec::default(),
        row_views: Vec::new(),
        backfills: Default::default(),
        erasures: ErasureList::default(),
        metadata: Default::default(),
    }
}

fn feature(operator: Operator, ladder: usize, column: usize, window: WindowSeconds) -> FeaturePlan {
    let span = Span::seconds(window);
    let window = if window == 0 { Window::Lifetime } else { Window::Rolling { span, hop: default_hop(span) } };
    let name = format!("{operator:?}_{column}_{window:?}");
    FeaturePlan { name, operator, ladder, column, window, shift: WindowShift::Nothing, default: None, field: None }
}

fn ladder(since: ControlIndex, list: Features<'_>, columns: usize) -> LadderPlan {
    let mut spans: Vec<Span> = list.iter().map(|(_, _, window)| Span::seconds(*window)).collect();
    spans.sort();
    spans.dedup();
    let levels =
        spans.iter().filter(|span| span.0 > 0).map(|span| LadderLevel { hop: default_hop(*span), span: *span });
    let columns =
        (0..columns).map(|measure| ColumnPlan { measure, accumulators: AccumulatorSet::ALL, since }).collect();
    LadderPlan { levels: levels.collect(), lifetime: spans.contains(&Span(0)), exact: false, quarters: None, columns }
}

pub(super) fn rows() -> Measure {
    Measure { id: ColumnId(0), filter: None, value: None, rank: None, exact_up_to: None, text_limit: None, marks: None }
}

pub(super) fn amount() -> Measure {
    let amount = Expression::input(1, ValueType::Decimal(2));
    Measure {
        id: ColumnId(1),
        filter: None,
        value: Some((amount, MeasureType::Numbers(NumericDomain::Decimal(2)))),
        rank: None,
        exact_up_to: None,
        text_limit: None,
        marks: None,
    }
}

pub(super) fn kind() -> Measure {
    Measure {
        id: ColumnId(2),
        filter: None,
        value: Some((Expression::input(2, ValueType::Text), MeasureType::Texts)),
        rank: None,
        exact_up_to: None,
        text_limit: None,
        marks: None,
    }
}

pub(super) fn vip() -> Measure {
    Measure {
        id: ColumnId(3),
        filter: None,
        value: Some((Expression::input(3, ValueType::Bool), MeasureType::Bools)),
        rank: None,
        exact_up_to: None,
        text_limit: None,
        marks: None,
    }
}

pub(super) fn is(slot: usize, text: &str) -> Expression {
    let sides = vec![
        Expression::input(slot, ValueType::Text),
        Expression::literal(ExpressionLiteral::Text(text.into()), ValueType::Text),
    ];
    Expression::call(ExpressionFunction::Compare(CompareOp::Eq), sides, ValueType::Bool)
}

/// `count_5m`, `count_1h`, `total_1h`: the definitions of the acceptance's `eval`.
pub(super) fn edge() -> Plan {
    plan(
        &[(0, &[(Operator::Count, 0, 300), (Operator::Count, 0, 3600), (Operator::Sum, 1, 3600)])],
        vec![rows(), amount()],
    )
}
