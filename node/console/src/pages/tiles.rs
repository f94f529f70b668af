//! Draws the tiles of an entity as bars from old to new, with the windows that cover them. A tile is the partial
//! aggregate of one slice of time.
//!
//! The axis is not linear in time: old tiles cover hours, and the newest ones a single event.
//!
//! Besides ordinary tiles (`kind` is `tile`), there are single events (`event`), and the lifetime aggregate, which has
//! no start.

use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::{ExplainedTile, ExplainedWindow};
use maud::{Markup, html};

use crate::query::PageQuery;
use crate::view::charts::{BASELINE, ChartBar, LINE_HEIGHT, bar_chart, percent, tick};
use crate::view::format;

/// Bounds on the width, in bars, of a *run* of adjacent tiles of equal length. The minimum leaves room for a label, and
/// the maximum keeps one run from filling the chart.
const RUN_BARS_MIN: usize = 8;
const RUN_BARS_MAX: usize = 60;
/// The minimum width of the chart in bars, so that a few tiles are not drawn as wide blocks.
const CHART_BARS_MIN: usize = 40;

/// Draws `tiles`, and below them a line for each of the `windows`, which are named after their features.
pub(super) fn chart(query: &PageQuery, tiles: &[ExplainedTile], windows: &[(&str, ExplainedWindow)]) -> Markup {
    // The bars show the tiles' values if all are numeric, and otherwise their event counts.
    let numbers: Option<Vec<f64>> = tiles.iter().map(number).collect();
    let runs: Vec<_> = tiles.chunk_by(|a, b| length_label(a) == length_label(b)).collect();
    let chart_bars = runs.iter().map(|run| width_in_bars(run)).sum::<usize>().max(CHART_BARS_MIN) as f64;

    let mut bars: Vec<ChartBar> = Vec::new();
    let mut labels = Vec::new();
    // Positions are fractions of the chart's width.
    let mut next_left = 0.0;
    for run in &runs {
        if has_label(run) {
            labels.push(tick(next_left, &length_label(&run[0])));
        }
        // The bars of a longer run than `RUN_BARS_MAX` are narrowed to fit.
        let narrowing = (RUN_BARS_MAX as f64 / run.len() as f64).min(1.0);
        let width = 1.0 / chart_bars * narrowing;
        for (index, tile) in run.iter().enumerate() {
            // Every earlier tile has one bar.
            let tile_index = bars.len();
            bars.push(ChartBar {
                left: next_left + index as f64 * width,
                width,
                value: numbers.as_ref().map_or(tile.events as f64, |numbers| numbers[tile_index]),
                class: if tile.in_window { "" } else { "muted" },
                title: format!("{}\nevents {}\n{}", interval(tile), tile.events, tile.value),
                link: Some(link(query, tile)),
            });
        }
        next_left += width_in_bars(run) as f64 / chart_bars;
    }

    // Below the bars come the labels, and a line for each window that spans the tiles it covers.
    let below = html! {
        @for label in labels { (label) }
        @for (line, (name, window)) in windows.iter().enumerate() {
            @let y = BASELINE + (line + 1) as f64 * LINE_HEIGHT + 2.0;
            @let covered = covered_tiles(tiles, window);
            // A window without tiles has no width, and is placed after the last bar.
            @let (left, right) = covered
                .map_or((next_left, next_left), |(first, last)| (bars[first].left, bars[last].left + bars[last].width));
            g.window.chosen[query.get("feature") == Some(*name)] {
                rect x=(percent(left)) width=(percent(right - left)) y=(y) height=(LINE_HEIGHT - 3.0) rx="4" {}
                // Near the right edge, the name is aligned to the right so that it stays inside the chart.
                @let is_at_end = left > 0.8;
                text x=(percent(if is_at_end { right } else { left })) dx=(if is_at_end { -7 } else { 7 }) y=(y + 13.5)
                    text-anchor=[is_at_end.then_some("end")] { (name) @if covered.is_none() { " has no tile" } }
            }
        }
    };

    let measure = if numbers.is_some() { "Value" } else { "Events" };
    let scale = |highest| format!("{measure} per tile, up to {}", format::estimate(highest));
    bar_chart(&bars, scale, 1 + windows.len(), below)
}

/// A lone tile with a different length is the remainder of a longer tile that an edge has cut, and gets no label.
fn has_label(run: &[ExplainedTile]) -> bool {
    run.len() > 1 || run[0].kind != "tile"
}

fn width_in_bars(run: &[ExplainedTile]) -> usize {
    if has_label(run) { run.len().clamp(RUN_BARS_MIN, RUN_BARS_MAX) } else { 1 }
}

/// The indexes of the first and the last tile that overlap `window`; `None` if no tile does.
fn covered_tiles(tiles: &[ExplainedTile], window: &ExplainedWindow) -> Option<(usize, usize)> {
    let first = tiles.iter().position(|tile| window.start_micros.is_none_or(|start| tile.end_micros > start))?;
    let last = tiles.iter().rposition(|tile| tile.start_micros.is_none_or(|start| start < window.end_micros))?;
    (first <= last).then_some((first, last))
}

/// The tile's value as a number, with null as 0; `None` if the value is not numeric.
fn number(tile: &ExplainedTile) -> Option<f64> {
    if tile.value == "null" { Some(0.0) } else { tile.value.parse().ok() }
}

fn length_label(tile: &ExplainedTile) -> String {
    match tile.start_micros {
        Some(_) if tile.kind == "event" => "single events".to_owned(),
        Some(start) => format!("{} tiles", Span(tile.end_micros.saturating_sub(start))),
        None => "lifetime".to_owned(),
    }
}

pub(super) fn containing(tiles: &[ExplainedTile], micros: i64) -> Option<&ExplainedTile> {
    tiles.iter().find(|tile| (tile.start_micros.unwrap_or(i64::MIN)..tile.end_micros).contains(&micros))
}

pub(super) fn interval(tile: &ExplainedTile) -> String {
    match tile.start_micros {
        Some(start) if tile.kind == "event" => format::time(start),
        start => format::interval(start, tile.end_micros),
    }
}

/// The link to the page that lists the tile's events.
pub(super) fn link(query: &PageQuery, tile: &ExplainedTile) -> String {
    // The parameter `tile` is any time inside the tile. An empty value removes a parameter.
    let time = Timestamp(tile.start_micros.unwrap_or(tile.end_micros.saturating_sub(1)));
    query.with("events", "").with("listed-events", "").with("tile", &time.to_string()).link("explain")
}
