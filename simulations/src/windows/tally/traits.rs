//! Names what is notable about a compared value.

use featuregrid_protocol::expression::{Expression, ListFunction, ResultType};
use featuregrid_protocol::limits::SHORT_LIST_ITEMS_MAX;
use featuregrid_protocol::plan::{FormulaInput, Measure, ViewPlan};
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};

pub(super) fn list_traits(
    view: &ViewPlan,
    measure: &Measure,
    reading: &FeatureReading,
) -> impl Iterator<Item = &'static str> {
    let items = if let Value::List(items) = &reading.value { &items[..] } else { &[] };
    holding([
        ("of a keyless view", view.keys.is_empty()),
        ("long list", items.len() > usize::from(SHORT_LIST_ITEMS_MAX)),
        ("ranked list", measure.rank.is_some() && items.len() > 1),
        ("list with a null", items.contains(&Value::Null)),
        ("list of timestamps", matches!(items, [Value::Timestamp(_), ..])),
        ("with a declared limit", measure.exact_up_to.is_some()),
        ("beyond a declared limit", measure.exact_up_to.is_some() && reading.status == ValueStatus::Overflow),
    ])
}

pub(super) fn formula_traits(
    view: &ViewPlan,
    formula: &Expression,
    reading: &FeatureReading,
) -> impl Iterator<Item = &'static str> {
    let mut functions = Vec::new();
    formula.visit(&mut |part| functions.extend(part.list_function()));
    let calls = |is_meant: fn(&ListFunction) -> bool| functions.iter().any(is_meant);
    let is_request_list = |(input, _)| match view.formula_input(input) {
        FormulaInput::Request(value) => matches!(view.request[value].kind.into(), ResultType::List(_)),
        FormulaInput::Result(_) => false,
    };
    holding([
        ("true or false", matches!(reading.value, Value::Bool(_))),
        ("text", matches!(reading.value, Value::Text(_))),
        ("timestamp", matches!(reading.value, Value::Timestamp(_))),
        ("with a loop", calls(|it| matches!(it, ListFunction::Variable(_)))),
        ("of a histogram", calls(|it| matches!(it, ListFunction::CountOf(_)))),
        ("of vectors", calls(|it| matches!(it, ListFunction::Dot | ListFunction::Cosine))),
        ("of a request list", formula.inputs().into_iter().any(is_request_list)),
        ("of lists, beyond a limit", !functions.is_empty() && reading.status == ValueStatus::Overflow),
    ])
}

fn holding<const N: usize>(traits: [(&'static str, bool); N]) -> impl Iterator<Item = &'static str> {
    traits.into_iter().filter_map(|(name, holds)| holds.then_some(name))
}
