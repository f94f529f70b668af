//! Draws filters and measures over the fields of a source, and the operators that fit a measure.

use featuregrid_protocol::expression::{Expression, ExpressionFunction, ValueType, read};
use featuregrid_protocol::ids::ColumnId;
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{AccumulatorSet, Measure, MeasureType, Operator, OperatorArgument, SequenceField};

use crate::random::RandomStream;

pub(super) const ALL_ROWS: Measure = Measure {
    id: ColumnId(0),
    filter: None,
    value: None,
    rank: None,
    exact_up_to: None,
    text_limit: None,
    marks: None,
};

/// The fields that filters and values use. Numbers are unrestricted, so that every domain is exceeded.
const FIELDS: [(&str, ValueType); 5] = [
    ("user", ValueType::Text),
    ("amount", ValueType::Decimal(2)),
    ("kind", ValueType::Text),
    ("vip", ValueType::Bool),
    ("shop", ValueType::Text),
];
const FILTERS: [&str; 8] = [
    "kind == 'purchase'",
    "amount >= 2 && kind < 'q' || vip",
    "kind in ['purchase', 'view'] && !(amount > 1000)",
    "is_null(amount) || hour_of_day(event_time(), 'America/New_York') < 12",
    "kind.matches('^p') ? vip : amount != 0",
    "coalesce(kind, 'none') + text(vip) != 'viewtrue'",
    "split(shop, ',').exists(part, part != 'a') || vip",
    "cos(amount) > 0 || replace(kind, 'u', '') == 'prchase'",
];
const NUMBERS: [&str; 13] = [
    "amount",
    "amount",
    "amount",
    "int(amount)",
    "decimal(amount, 18)",
    "amount * amount",
    "vip ? amount : 1 / 3 > 0 ? 2.5 : amount",
    "decimal(amount / size(kind), 4)",
    "size(shop)",
    // The product exceeds 128 bits from an amount of 1.85.
    "decimal(sin(coalesce(amount * 9223372036854775807 * 100000000000000000, amount)), 6)",
    "decimal(distance_km(size(shop), amount, 48.1, 11.6), 3)",
    "sum([amount, size(split(shop, ','))])",
    // Distinct texts are counted through this expression.
    "hash(shop, 9223372036854775807)",
];
const TRUTHS: [&str; 4] = ["vip", "vip", "amount >= 2", "is_null(shop) || shop < 'shop 2'"];
const TEXTS: [&str; 9] = [
    "kind",
    "shop",
    "shop",
    "lower(shop) + coalesce(kind, '-')",
    "text(amount)",
    "text(vip)",
    "split(shop, ',')[0]",
    "substring(shop, 1, int(amount))",
    "replace_matches(shop, '([ax])', '${1},')",
];
const PERCENTS: [&str; 9] = ["0.0001", "1", "10", "33.3333", "50", "75", "95", "99.9", "99.9999"];
const SIGMAS: [&str; 7] = ["0.0001", "0.5", "1", "1.4142", "2", "2.5", "1000"];
/// How many values a list holds.
const LENGTHS: [&str; 8] = ["1", "2", "3", "5", "20", "64", "100", "1024"];
/// Values of `exact_up_to`, below and above the defaults.
const LIMITS: [u32; 6] = [1, 2, 3, 5, 100, 300];
const RECORD_FIELDS: [&str; 8] =
    ["shop", "shop", "shop", "kind", "amount", "vip", "size(shop)", "vip ? event_time() : null"];

/// An expression over the fields of a source.
pub(super) fn of_fields(text: &str) -> Expression {
    read(text, &FIELDS, true).unwrap_or_else(|error| unreachable!("the lists above are checked: {text}: {error}"))
}

/// One of the filters, or none.
pub(super) fn filter(random: &mut RandomStream) -> Option<Expression> {
    random.pick(&FILTERS).filter(|_| random.chance(600)).map(|text| of_fields(text))
}

/// A few measures, with ids derived from their meanings. Some differ from another only in their limit.
pub(super) fn draw(random: &mut RandomStream) -> Vec<Measure> {
    let mut measures = Vec::new();
    for _ in 0..random.below(3) {
        let measure = measure(value(random), random);
        if fits(Operator::Histogram, &measure) && random.chance(250) {
            measures.push(Measure { exact_up_to: random.pick(&LIMITS).copied(), ..measure.clone() });
        }
        measures.push(measure);
    }
    if random.chance(300) {
        measures.push(measure(Some((record(random), MeasureType::Records)), random));
    }
    for measure in &mut measures {
        measure.id = ColumnId(xxhash_rust::xxh3::xxh3_64(format!("{measure:?}").as_bytes()));
    }
    measures
}

fn measure(value: Option<(Expression, MeasureType)>, random: &mut RandomStream) -> Measure {
    let rank = random.pick(&NUMBERS).filter(|_| value.is_some() && random.chance(250)).map(|text| of_fields(text));
    Measure { filter: filter(random), value, rank, ..ALL_ROWS }
}

fn value(random: &mut RandomStream) -> Option<(Expression, MeasureType)> {
    let value = of_fields(match random.below(8) {
        0 | 1 => return None,
        2..=4 => random.pick(&NUMBERS)?,
        5 => random.pick(&TRUTHS)?,
        _ => random.pick(&TEXTS)?,
    });
    let items = items(value.of);
    Some((value, items))
}

/// A record without fields is that of a sequence of event times.
fn record(random: &mut RandomStream) -> Expression {
    let fields = (0..random.below(5)).filter_map(|_| random.pick(&RECORD_FIELDS)).map(|text| of_fields(text));
    Expression::call(ExpressionFunction::Record, fields.collect(), ValueType::Text)
}

/// One of the fields or the event time, if the measure has records.
pub(super) fn field(measure: &Measure, random: &mut RandomStream) -> Option<SequenceField> {
    let Some((record, MeasureType::Records)) = &measure.value else { return None };
    let place = random.below(record.arguments().len() as u64 + 1) as u8;
    let of = record.arguments().get(usize::from(place)).map(|field| field.of);
    Some(SequenceField {
        sequence: "sequence".into(),
        place: of.and(Some(place)),
        of: of.unwrap_or(ValueType::Timestamp),
    })
}

/// The item type of a measure with values of this type.
fn items(of: ValueType) -> MeasureType {
    match of {
        ValueType::Bool => MeasureType::Bools,
        ValueType::Text => MeasureType::Texts,
        ValueType::Int => MeasureType::Numbers(NumericDomain::Int),
        ValueType::Decimal(_) | ValueType::Float | ValueType::Timestamp => {
            let Some(scale) = of.scale() else { unreachable!("the lists above have no measure of a {of:?}") };
            MeasureType::Numbers(NumericDomain::Decimal(scale))
        }
    }
}

/// Whether definitions may apply the operator to the measure.
pub(super) fn fits(operator: Operator, measure: &Measure) -> bool {
    let items = measure.value.as_ref().map(|(_, items)| *items);
    let needs = operator.accumulators(measure.items());
    let has_limit = needs.has(AccumulatorSet::DISTINCT) || needs.has(AccumulatorSet::CATEGORIES);
    if operator.is_ranked() != measure.rank.is_some()
        || (items == Some(MeasureType::Records) && !operator.takes_records())
        || (measure.exact_up_to.is_some() && !has_limit)
    {
        return false;
    }
    match operator.argument() {
        OperatorArgument::Rows => true,
        OperatorArgument::Number => matches!(items, Some(MeasureType::Numbers(_))),
        OperatorArgument::Bool => items == Some(MeasureType::Bools),
        // Different texts are counted by their hashes, which are numbers.
        OperatorArgument::Any => {
            items.is_some() && !(operator == Operator::DistinctCount && items == Some(MeasureType::Texts))
        }
    }
}

/// Every applicable operator without decay, with a random parameter if it takes one.
pub(super) fn operators<'m>(measure: &'m Measure, random: &'m mut RandomStream) -> impl Iterator<Item = Operator> + 'm {
    let all = Operator::ALL.into_iter().chain([Operator::MinByN(1), Operator::MaxByN(1)]);
    let fitting = all.filter(|operator| fits(*operator, measure) && !operator.is_decayed());
    fitting.map(|operator| {
        let written = match operator.parameter() {
            None => return operator,
            Some(("p", _)) => random.pick(&PERCENTS),
            Some(("sigmas", _)) => random.pick(&SIGMAS),
            Some(_) => random.pick(&LENGTHS),
        };
        let categories = measure.exact_limits().categories;
        match written.and_then(|written| operator.with_parameter(written)) {
            Some(Operator::TopK(k)) => Operator::TopK(k.min(categories)),
            Some(Operator::TopKShare(k)) => Operator::TopKShare(k.min(categories)),
            Some(operator) => operator,
            None => unreachable!("the lists above are of parameters"),
        }
    })
}
