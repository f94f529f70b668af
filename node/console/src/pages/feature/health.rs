//! The health section of the Feature page: the distribution of served values beside a reference, and the last 48 hours.
//! Drift between the two distributions is measured as the population stability index (PSI).

use featuregrid_protocol::wire::v1::{FeatureHealth, GetFeatureHealthResponse, HealthHour};
use maud::{Markup, html};

use crate::query::PageQuery;
use crate::view::charts::{ChartBar, bar_chart, tick};
use crate::view::format;
use crate::view::parts::{badge, card, command, count, figure, notes, or_dash, text};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

const HOUR_MICROS: i64 = 3_600_000_000;
const HOURS: i64 = 48;
/// The maximum number of labels under the histogram.
const TICKS: usize = 6;

pub(super) fn section(query: &PageQuery, reply: &GetFeatureHealthResponse) -> Markup {
    html! {
        (notes(&reply.warnings))
        @for health in &reply.features {
            (figures(reply, health))
            (distribution(query, reply, health))
            (hours(query, reply, &health.hours))
        }
        (command("Compare with a training set", "featuregrid health reference training.parquet"))
    }
}

fn figures(reply: &GetFeatureHealthResponse, health: &FeatureHealth) -> Markup {
    let served = health.served.clone().unwrap_or_default();
    let reference_missing = health.reference.as_ref().and_then(|summary| summary.missing_ratio).map(format::percent);
    let psi = html! {
        (or_dash(health.psi.map(|psi| format!("{psi:.2}")))) @if health.has_drifted { " " (badge("drifted")) }
    };
    let psi_note = match (health.psi, &health.reference) {
        (Some(_), _) => format!("threshold {}", reply.drift_threshold),
        (None, None) => "needs a reference".to_owned(),
        (None, Some(_)) => "needs 1,000 sampled rows".to_owned(),
    };
    let staleness = |micros: Option<i64>| or_dash(micros.map(format::duration));
    html! {
        dl.figures {
            (figure("Served rows", format::count(served.rows), format!("since {}", format::time(reply.since_micros))))
            (figure("Missing", or_dash(served.missing_ratio.map(format::percent)),
                html! { "reference " (or_dash(reference_missing)) }))
            (figure("Drift (PSI)", psi, psi_note))
            (figure("Staleness p99", staleness(health.staleness_micros_p99),
                html! { "p50 " (staleness(health.staleness_micros_p50)) }))
        }
    }
}

fn distribution(query: &PageQuery, reply: &GetFeatureHealthResponse, health: &FeatureHealth) -> Markup {
    // The kind is `stored`, `previous_day`, or empty if there is no reference.
    let reference = match (health.reference_kind.as_str(), &reply.reference) {
        ("", _) => None,
        ("stored", Some(stored)) => Some(stored.file.as_str()),
        _ => Some("one day earlier"),
    };
    let legend = html! {
        span.swatch {} "served "
        @if let Some(reference) = reference { span.swatch.reference {} "reference: " (reference) }
    };

    let summaries: Vec<_> = [("served", &health.served), ("reference", &health.reference)]
        .into_iter()
        .filter_map(|(name, summary)| Some((name, summary.as_ref()?)))
        .collect();
    let columns = [
        Left("Values"),
        Right("Rows"),
        Right("p1"),
        Right("p5"),
        Right("p25"),
        Right("p50"),
        Right("p75"),
        Right("p95"),
        Right("p99"),
    ];
    let quantiles = table(query, "quantiles", columns, &summaries, |(name, summary)| {
        let p = |percent: u32| or_dash(summary.quantiles.get(&percent).copied().map(format::estimate));
        [text(name), count(summary.rows), p(1), p(5), p(25), p(50), p(75), p(95), p(99)]
    });

    let mut statuses: Vec<_> =
        health.served.iter().flat_map(|summary| summary.statuses.iter().chain(&summary.flags)).collect();
    statuses.sort();
    let title = match health.measure.as_str() {
        "text" => "Distribution of strings by hash",
        "length" => "Distribution of lengths",
        "norm" => "Distribution of norms",
        _ => "Distribution",
    };
    let content = html! {
        @if health.bars.is_empty() { p.empty { "No value has been served in this hour or the previous one." } }
        @else { (histogram(health)) }
        (quantiles)
        @if !statuses.is_empty() {
            p.padded.counts { @for (status, rows) in statuses { span { (badge(status)) " " (count(*rows)) } " " } }
        }
    };
    card(title, legend, content)
}

fn histogram(health: &FeatureHealth) -> Markup {
    let width = 1.0 / health.bars.len() as f64;
    let mut bars = Vec::new();
    for (index, bucket) in health.bars.iter().enumerate() {
        let [from, to] = [bucket.from, bucket.to].map(format::estimate);
        let [served, reference] = [bucket.share, bucket.reference_share].map(format::percent);
        let title = format!("{from} to {to}: {served} served, {reference} in the reference");
        let bar = |left, width, value, class| ChartBar { left, width, value, class, title: title.clone(), link: None };
        let left = index as f64 * width;
        // With a reference, a bucket has two narrow bars side by side.
        match health.reference {
            Some(_) => bars.extend([
                bar(left + width * 0.05, width * 0.45, bucket.reference_share, "reference"),
                bar(left + width * 0.5, width * 0.45, bucket.share, ""),
            ]),
            None => bars.push(bar(left, width, bucket.share, "")),
        }
    }

    let labeled = health.bars.iter().enumerate().step_by(health.bars.len().div_ceil(TICKS));
    let ticks =
        html! { @for (index, bucket) in labeled { (tick(index as f64 * width, &format::estimate(bucket.from))) } };
    bar_chart(&bars, |share| format!("{} of the rows", format::percent(share)), 1, ticks)
}

/// A quantity that is drawn with one bar for each hour.
struct HourlySeries {
    label: &'static str,
    value: fn(&HealthHour) -> Option<f64>,
    /// Formats a value.
    shown: fn(f64) -> String,
    /// Bars above this value are highlighted.
    alarming: f64,
}

fn hourly_chart(series: &HourlySeries, hours: &[HealthHour], chart_start: i64) -> Markup {
    let HourlySeries { label, value, shown, alarming } = *series;
    let bar = |hour: &HealthHour| {
        value(hour).map(|value| ChartBar {
            left: ((hour.start_micros - chart_start) / HOUR_MICROS) as f64 / HOURS as f64,
            width: 1.0 / HOURS as f64,
            value,
            class: if value > alarming { "alarming" } else { "" },
            title: format!("{}: {}", format::time(hour.start_micros), shown(value)),
            link: None,
        })
    };
    let ticks = html! { (tick(0.0, "48 h ago")) (tick(0.5, "24 h ago")) (tick(1.0, "now")) };
    let bars: Vec<_> = hours.iter().filter_map(bar).collect();
    let scale = |highest| match bars.is_empty() {
        true => format!("{label}: no hour has a score"),
        false => format!("{label}, up to {}", shown(highest)),
    };
    bar_chart(&bars, scale, 1, ticks)
}

fn hours(query: &PageQuery, reply: &GetFeatureHealthResponse, hours: &[HealthHour]) -> Markup {
    // `since_micros` is the start of the previous hour, and the chart ends with the current one.
    let chart_start = reply.since_micros - (HOURS - 2) * HOUR_MICROS;
    let format_psi = |psi: f64| format!("{psi:.2}");
    let missing = HourlySeries {
        label: "Missing",
        value: |hour| Some(hour.missing_ratio),
        shown: format::percent,
        alarming: f64::INFINITY,
    };
    let drift =
        HourlySeries { label: "PSI", value: |hour| hour.psi, shown: format_psi, alarming: reply.drift_threshold };

    let rows = table(query, "hours", [Left("Hour"), Right("Rows"), Right("Missing"), Right("PSI")], hours, |hour| {
        [
            text(format::time(hour.start_micros)),
            count(hour.rows),
            text(format::percent(hour.missing_ratio)),
            or_dash(hour.psi.map(format_psi)),
        ]
    });
    let content = html! {
        .columns {
            (hourly_chart(&missing, hours, chart_start))
            (hourly_chart(&drift, hours, chart_start))
        }
        details { summary { "As a table" } (rows) }
    };
    html! { @if !hours.is_empty() { (card("Last 48 hours", "", content)) } }
}
