//! Bar charts. Horizontal positions are percentages, so a chart fills any width and its text is not scaled.

use maud::{Markup, html};

/// The y coordinate of the highest bar's top, which leaves room for the label of the scale.
const TOP: f64 = 20.0;
pub(crate) const BASELINE: f64 = 130.0;
pub(crate) const LINE_HEIGHT: f64 = 22.0;

pub(crate) struct ChartBar {
    /// The position of the left edge. Like `width`, a fraction of the chart's width.
    pub(crate) left: f64,
    pub(crate) width: f64,
    /// The bar's height is proportional to the absolute value.
    pub(crate) value: f64,
    /// `muted`, `alarming`, `reference`, or empty.
    pub(crate) class: &'static str,
    pub(crate) title: String,
    pub(crate) link: Option<String>,
}

/// Draws a chart. `scale` formats the label of the highest value. `below` is drawn under the bars, where room is left
/// for `lines` lines of text.
///
/// Screen readers and keyboards skip the chart, so a table must show the same data.
pub(crate) fn bar_chart(bars: &[ChartBar], scale: impl Fn(f64) -> String, lines: usize, below: Markup) -> Markup {
    let highest = bars.iter().map(|bar| bar.value.abs()).fold(0.0, f64::max);
    let shape = |bar: &ChartBar| {
        // Every bar stays visible, and a small value is drawn higher than zero.
        let height = if bar.value == 0.0 { 1.0 } else { (bar.value.abs() / highest * (BASELINE - TOP)).max(2.0) };
        html! {
            rect class=(bar.class) x=(percent(bar.left + bar.width * 0.08)) width=(percent(bar.width * 0.84))
                y=(format!("{:.1}", BASELINE - height)) height=(format!("{height:.1}")) { title { (bar.title) } }
        }
    };
    html! {
        .chart {
            svg width="100%" height=(BASELINE + 4.0 + lines as f64 * LINE_HEIGHT) aria-hidden="true" {
                text x="0" y=(TOP - 6.0) { (scale(highest)) }
                line.guide x1="0" x2="100%" y1=(TOP) y2=(TOP) {}
                @for bar in bars {
                    @if let Some(link) = &bar.link { a href=(link) tabindex="-1" { (shape(bar)) } }
                    @else { (shape(bar)) }
                }
                line x1="0" x2="100%" y1=(BASELINE) y2=(BASELINE) {}
                (below)
            }
        }
    }
}

/// A label in the first line under the baseline.
pub(crate) fn tick(position: f64, label: &str) -> Markup {
    let is_at_end = position > 0.97;
    html! {
        line x1=(percent(position)) x2=(percent(position)) y1=(BASELINE) y2=(BASELINE + 16.0) {}
        text x=(percent(position)) dx=(if is_at_end { -5 } else { 5 }) y=(BASELINE + 16.0)
            text-anchor=[is_at_end.then_some("end")] { (label) }
    }
}

pub(crate) fn percent(share: f64) -> String {
    format!("{:.2}%", share * 100.0)
}
