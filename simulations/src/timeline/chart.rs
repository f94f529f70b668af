//! The timeline as SVG: faults, a lane for each node, and reads, from top to bottom.

use std::fmt::Write as _;

use maud::{Markup, html};

use super::page::FAULTS_SHOWN;
use super::{LaneChange, LaneState, RunTimeline, seconds};

/// The labels are to the left of the time axis.
const LEFT: u64 = 130;
const WIDTH: u64 = 960;
/// Each column of this width shows its worst read, and the state of a node at its end.
const COLUMN: u64 = 4;
const COLUMNS: usize = (WIDTH / COLUMN) as usize;
const LANES_SHOWN: usize = 32;
const STATES: [(LaneState, &str); 4] = [
    (LaneState::Serving, "serving"),
    (LaneState::Unready, "unready"),
    (LaneState::Frozen, "frozen"),
    (LaneState::Down, "down"),
];

struct TimelineChart<'t> {
    timeline: &'t RunTimeline,
    rows: Vec<Markup>,
    /// The top of the next row.
    y: u64,
}

pub(super) fn render(timeline: &RunTimeline) -> Markup {
    let mut chart = TimelineChart { timeline, rows: Vec::new(), y: 20 };
    chart.add_faults();
    chart.add_lanes();
    chart.add_reads();
    let step = (0..).flat_map(|power| [1, 2, 5].map(|digit| digit * 10u64.pow(power)));
    let step = step.into_iter().find(|step| step * 12_000 >= timeline.duration_ms).unwrap_or(1);
    html! {
        svg viewBox={ "0 0 " (LEFT + WIDTH + 20) " " (chart.y) } role="img" aria-label="Faults, nodes and reads over time" {
            @for second in (0..=timeline.duration_ms / 1000).step_by(step as usize) {
                @let x = chart.x(second * 1000);
                text.legend x=(x) y="10" text-anchor="middle" { (second) " s" }
                line x1=(x) x2=(x) y1="14" y2=(chart.y) {}
            }
            @for row in &chart.rows { (row) }
            @if let Some(violation) = &timeline.violation {
                @let x = chart.x(violation.at_ms);
                line.failed x1=(x) x2=(x) y1="14" y2=(chart.y) { title { "violation" } }
            }
        }
        p.legend {
            "A pale bar after a fault is its recovery. A node is "
            @for (_, name) in STATES { span class=(name) { "■ " (name) } " " }
            "and the solid part of its lane shows the ranges that it owns."
        }
    }
}

impl TimelineChart<'_> {
    fn x(&self, at_ms: u64) -> u64 {
        LEFT + at_ms.min(self.timeline.duration_ms) * WIDTH / self.timeline.duration_ms.max(1)
    }

    fn column(&self, at_ms: u64) -> usize {
        (((self.x(at_ms) - LEFT) / COLUMN) as usize).min(COLUMNS - 1)
    }

    /// The top of `content` is at 0.
    fn add_row(&mut self, label: &str, height: u64, content: &Markup) {
        self.rows.push(html! {
            g transform={ "translate(0 " (self.y) ")" } { text y=(height / 2 + 4) { (label) } (content) }
        });
        self.y += height + 4;
    }

    /// A row for each kind.
    fn add_faults(&mut self) {
        let faults = &self.timeline.faults[..self.timeline.faults.len().min(FAULTS_SHOWN)];
        let is_first = |at: &usize| faults[..*at].iter().all(|earlier| earlier.fault != faults[*at].fault);
        for name in (0..faults.len()).filter(is_first).map(|at| faults[at].fault) {
            let bars = html! {
                @for fault in faults.iter().filter(|fault| fault.fault == name) {
                    @let [from, to] = [fault.at_ms, fault.ended_ms].map(|at| self.x(at));
                    @let recovered = self.x(fault.recovery_ms.map_or(u64::MAX, |recovery| fault.ended_ms + recovery));
                    rect.fault.pale x=(to) width=(recovered - to) height="12" {}
                    rect.fault x=(from) width=((to - from).max(2)) height="12" { title { (name) " at " (seconds(fault.at_ms)) } }
                }
            };
            self.add_row(name, 12, &bars);
        }
        self.y += 8;
    }

    fn add_lanes(&mut self) {
        let most = self.timeline.lanes.values().flatten().map(|change| change.owned).max().unwrap_or(0).max(1);
        for (node, changes) in self.timeline.lanes.iter().take(LANES_SHOWN) {
            let mut columns: [Option<&LaneChange>; COLUMNS] = [None; COLUMNS];
            changes.iter().for_each(|change| columns[self.column(change.at_ms)..].fill(Some(change)));
            let bars = html! {
                @for (state, name) in STATES {
                    @let own = columns.map(|column| column.filter(|change| change.state == state));
                    path class={ (name) " pale" } d=(bars(own.map(|it| it.map_or(0.0, |_| 1.0)), 24)) {}
                    path class=(name) d=(bars(own.map(|it| it.map_or(0.0, |it| it.owned as f32 / most as f32)), 24)) {}
                }
            };
            let owned = changes.iter().map(|change| change.owned).max().unwrap_or(0);
            self.add_row(&format!("node {node}, owns ≤ {owned}"), 24, &bars);
        }
        self.y += 8;
    }

    fn add_reads(&mut self) {
        let [mut answered, mut failed, mut latency, mut staleness] = [[0f32; COLUMNS]; 4];
        for read in &self.timeline.reads {
            let at = self.column(read.at_ms);
            (if read.latency_ms.is_some() { &mut answered } else { &mut failed })[at] += 1.0;
            latency[at] = latency[at].max(read.latency_ms.unwrap_or(0.0));
            staleness[at] = staleness[at].max(read.staleness_ms.unwrap_or(0.0));
        }
        let most = |values: &[f32]| values.iter().copied().fold(0.0, f32::max);
        let reads = most(&answered).max(most(&failed));
        for (label, class, values, top) in [
            (format!("{} answered", answered.iter().sum::<f32>()), "reads", answered, reads),
            (format!("{} failed", failed.iter().sum::<f32>()), "failed", failed, reads),
            (format!("latency ≤ {:.0} ms", most(&latency).ceil()), "reads", latency, most(&latency)),
            (format!("staleness ≤ {:.0} ms", most(&staleness).ceil()), "reads", staleness, most(&staleness)),
        ] {
            let shares = values.map(|value| if value > 0.0 { value / top } else { 0.0 });
            self.add_row(&label, 40, &html! { path class=(class) d=(bars(shares, 40)) {} });
        }
    }
}

/// The outline of a bar for each column, with its share of `height`. Any share above 0 is visible.
fn bars(shares: [f32; COLUMNS], height: u64) -> String {
    let mut path = String::new();
    let mut x = LEFT;
    for run in shares.map(|share| (share * height as f32).ceil() as u64).chunk_by(|one, other| one == other) {
        let width = run.len() as u64 * COLUMN;
        if run[0] > 0 {
            let _ = write!(path, "M{x} {height}v-{}h{width}V{height}z", run[0]);
        }
        x += width;
    }
    path
}
