//! The reads of the last minute and the lag of the last hour, over all nodes that answer.

use std::collections::BTreeMap;

use featuregrid_protocol::wire::v1::{GetTrafficResponse, ReadTraffic};
use maud::{Markup, html};

use crate::query::PageQuery;
use crate::view::charts::{ChartBar, bar_chart, tick};
use crate::view::format;
use crate::view::parts::{card, count, figure, or_dash, text};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

const MINUTE_MICROS: i64 = 60_000_000;
const MINUTES: i64 = 60;

/// Renders the traffic cards. `nodes` counts all nodes, including those that have not replied.
pub(super) fn section(query: &PageQuery, replies: &[&GetTrafficResponse], nodes: usize) -> Markup {
    let scope = html! { @if replies.len() < nodes { ", on " (replies.len()) " of " (nodes) " nodes" } };
    let reads: Vec<_> = replies.iter().filter_map(|reply| reply.reads).collect();
    html! {
        .columns {
            @if !reads.is_empty() { (card("Reads", html! { "In the last minute" (scope) }, read_figures(&reads))) }
            (card("Lag", html! { "Maximum per minute" (scope) }, lag(query, replies)))
        }
    }
}

fn read_figures(nodes: &[ReadTraffic]) -> Markup {
    let sum = |of: fn(&ReadTraffic) -> u64| nodes.iter().map(of).sum::<u64>();
    let slowest = |of: fn(&ReadTraffic) -> Option<i64>| or_dash(nodes.iter().filter_map(of).max().map(latency));
    let rate = nodes.iter().map(|node| node.count as f64 / node.seconds.max(1.0)).sum();
    let all = sum(|node| node.count);
    let errors = |label, count: u64| {
        figure(
            label,
            format::count(count),
            format!("{} of all reads", format::percent(count as f64 / all.max(1) as f64)),
        )
    };
    html! {
        dl #reads.figures {
            (figure("Rate", format!("{}/s", format::estimate(rate)), format!("{} in total", format::count(all))))
            (figure("Latency p99", slowest(|node| node.latency_micros_p99), html! {
                "p50 " (slowest(|node| node.latency_micros_p50)) @if nodes.len() > 1 { ", on the slowest node" }
            }))
            (errors("Failed", sum(|node| node.failed)))
            (errors("Invalid requests", sum(|node| node.invalid)))
        }
    }
}

/// Formats a latency as a bound, because a node knows only the upper edge of its histogram bucket. `i64::MAX` stands
/// for the last bucket, which is unbounded.
fn latency(micros: i64) -> String {
    if micros == i64::MAX { "> 1 s".to_owned() } else { format!("≤ {} ms", micros as f64 / 1e3) }
}

fn lag(query: &PageQuery, replies: &[&GetTrafficResponse]) -> Markup {
    // The highest lag of any node, in records, by the start of the minute.
    let mut peaks: BTreeMap<i64, u64> = BTreeMap::new();
    for minute in replies.iter().flat_map(|reply| &reply.lag) {
        let peak = peaks.entry(minute.start_micros).or_default();
        *peak = minute.records.max(*peak);
    }

    let chart_start = peaks.keys().next_back().map_or(0, |newest| newest - (MINUTES - 1) * MINUTE_MICROS);
    // The minutes that fit in the chart, newest first.
    let minutes: Vec<_> = peaks.split_off(&chart_start).into_iter().rev().collect();
    let bars = minutes.iter().map(|&(start, records)| ChartBar {
        left: ((start - chart_start) / MINUTE_MICROS) as f64 / MINUTES as f64,
        width: 1.0 / MINUTES as f64,
        value: records as f64,
        class: "",
        title: format!("{}: {}", format::time(start), format::count(records)),
        link: None,
    });

    let ticks = html! { (tick(0.0, "1 h ago")) (tick(0.5, "30 min ago")) (tick(1.0, "now")) };
    let scale = |highest| format!("Records still to apply, up to {}", format::estimate(highest));
    let rows = table(query, "lag", [Left("Minute"), Right("Lag")], &minutes, |&(start, records)| {
        [text(format::time(start)), count(records)]
    });
    html! { (bar_chart(&Vec::from_iter(bars), scale, 1, ticks)) details { summary { "As a table" } (rows) } }
}
