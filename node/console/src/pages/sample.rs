//! The Sample page: a feature's values for recent keys, even if no client reads it. The page never refreshes itself.

use featuregrid_protocol::wire::v1::{ExplainedValue, RecentKey};
use futures_util::future::try_join_all;
use maud::{Markup, html};

use super::{PageResult, explain};
use crate::calls::{CALLS_AT_A_TIME, NodeCalls};
use crate::definitions::{CurrentDefinitions, FeatureName};
use crate::error::PageError;
use crate::query::PageQuery;
use crate::view::charts::{ChartBar, bar_chart, tick};
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{card, feature_link, heading, remarks};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

/// The number of sampled keys. Each costs one call.
const KEYS: u32 = 100;
const BARS: usize = 20;

struct SampledValue {
    /// Selects the feature and the entity.
    query: PageQuery,
    value: ExplainedValue,
}

impl SampledValue {
    async fn fetch(calls: &NodeCalls, name: FeatureName<'_>, key: &RecentKey) -> Result<Self, PageError> {
        let query = explain::target(&PageQuery::default(), name.view, name.feature, &key.keys);
        let mut request = explain::request(&query)?;
        // A `PageQuery` drops empty values, but an empty text is a valid key.
        request.keys.clone_from(&key.keys);
        Ok(Self { query, value: calls.explain(request).await?.value.unwrap_or_default() })
    }

    fn number(&self) -> Option<f64> {
        self.value.value.parse().ok().filter(|number: &f64| number.is_finite())
    }
}

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let name = FeatureName { view: query.require("view")?, feature: query.require("feature")? };
    let definitions = CurrentDefinitions::fetch(calls).await?;
    let view = definitions.view(name.view)?;
    // Fails if the view has no such feature.
    view.feature(name.feature)?;

    let no_keys = || PageError::bad_input(format!("no view has the join keys of `{}`; sample its inputs", view.name));
    let keys = calls.keys(definitions.view_with_keys(view).ok_or_else(no_keys)?, KEYS).await?.recent;
    let mut values = Vec::new();
    for batch in keys.chunks(CALLS_AT_A_TIME) {
        values.extend(try_join_all(batch.iter().map(|key| SampledValue::fetch(calls, name, key))).await?);
    }
    // Greatest first, and non-numeric values last.
    values.sort_by(|a, b| b.number().unwrap_or(f64::MIN).total_cmp(&a.number().unwrap_or(f64::MIN)));

    let rows = table(query, "sample", [Left("Key"), Right("Value")], &values, |SampledValue { query, value }| {
        [
            html! { a href=(query.link("entity")) { (explain::entity_name(query)) } },
            html! { (remarks(value)) " " a.value href=(query.link("explain")) { (value.value) } },
        ]
    });
    let numbers: Vec<_> = values.iter().filter_map(SampledValue::number).collect();
    let note = "Busy keys are more likely to be sampled. Request values are null.";
    let content = html! {
        (heading("Sample", feature_link(name.view, name.feature)))
        (card(&format!("The {} most recent keys", values.len()), note, html! { (histogram(&numbers)) (rows) }))
    };
    Ok(ConsolePage::new(format!("Sample of {name}"), content))
}

/// Draws a histogram of `numbers`, which must be in descending order. Draws nothing if they are all equal.
fn histogram(numbers: &[f64]) -> Markup {
    let &[greatest, .., least] = numbers else { return Markup::default() };
    let step = (greatest - least) / BARS as f64;
    let mut counts = [0_u32; BARS];
    for number in numbers {
        let bar = ((number - least) / step) as usize;
        counts[bar.min(BARS - 1)] += 1;
    }

    let edge = |index: usize| format::estimate(least + index as f64 * step);
    let bars = counts.iter().enumerate().map(|(index, count)| ChartBar {
        left: index as f64 / BARS as f64,
        width: 1.0 / BARS as f64,
        value: f64::from(*count),
        class: "",
        title: format!("{} to {}: {count} keys", edge(index), edge(index + 1)),
        link: None,
    });
    let ticks = html! { (tick(0.0, &edge(0))) (tick(0.5, &edge(BARS / 2))) (tick(1.0, &edge(BARS))) };
    html! { @if step > 0.0 { (bar_chart(&Vec::from_iter(bars), |keys| format!("Keys, up to {keys}"), 1, ticks)) } }
}
