//! The report of a run: one HTML file without scripts or requests. All its lists are bounded, so it has at most 2 MiB.

use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::{MarkedViolation, RunTimeline, chart, seconds};

pub(super) const FAULTS_SHOWN: usize = 500;
const NOTES_SHOWN: usize = 50;

impl RunTimeline {
    #[must_use]
    pub fn to_html(&self) -> String {
        let verdict = self.verdict().name();
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'; img-src data:";
                    link rel="icon" href="data:,";
                    title { (verdict) ": " (self.title) }
                    style { (PreEscaped(include_str!("style.css"))) }
                }
                body {
                    h1 { span class=(verdict) { (verdict) } ": " (self.title) }
                    table #checks {
                        @for check in &self.checks {
                            tr {
                                th { (check.name) }
                                td class=(check.verdict.name()) { (check.verdict.name()) }
                                td { (cut(&check.detail, 2_000)) }
                            }
                        }
                    }
                    pre #command { (cut(&self.command, 10_000)) }
                    @for note in self.notes.iter().take(NOTES_SHOWN) { p { (cut(note, 1_000)) } }
                    h2 { "Timeline" }
                    (chart::render(self))
                    @if let Some(violation) = &self.violation { (render_violation(violation)) }
                    h2 { "Faults" }
                    (self.fault_table())
                }
            }
        };
        page.into_string()
    }

    fn fault_table(&self) -> Markup {
        let has_effects = self.faults.iter().any(|fault| fault.effect.is_some());
        html! {
            table #faults {
                thead { tr {
                    @for name in ["fault", "target", "start", "length", "recovery", "failed reads"] { th { (name) } }
                    @if has_effects { th { "effect" } }
                } }
                tbody {
                    @for fault in self.faults.iter().take(FAULTS_SHOWN) {
                        tr {
                            td { (fault.fault) }
                            td { (cut(&fault.target, 160)) }
                            td.number { (seconds(fault.at_ms)) }
                            td.number { (seconds(fault.ended_ms - fault.at_ms)) }
                            td.number { (fault.recovery_ms.map_or("none".to_owned(), seconds)) }
                            td.number { (fault.failed_reads) }
                            @if has_effects { td { (cut(fault.effect.as_deref().unwrap_or("none"), 160)) } }
                        }
                    }
                }
            }
            @if self.faults.len() > FAULTS_SHOWN { p { "These are the first " (FAULTS_SHOWN) " of " (self.faults.len()) " faults." } }
        }
    }
}

fn render_violation(violation: &MarkedViolation) -> Markup {
    html! {
        section #violation {
            h2 { "Violation at " (seconds(violation.at_ms)) }
            p { (cut(&violation.description, 2_000)) }
            table {
                @for (name, value) in [("expected", &violation.expected), ("served", &violation.served)] {
                    @if let Some(value) = value { tr { th { (name) } td { code { (cut(value, 2_000)) } } } }
                }
            }
            @if !violation.events.is_empty() {
                h3 { "The " (violation.events.len()) " events before it" }
                pre { @for event in &violation.events { (cut(event, 400)) "\n" } }
            }
        }
    }
}

fn cut(text: &str, characters: usize) -> String {
    text.char_indices().nth(characters).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::{EVENTS_SHOWN, FaultSpan, LaneState, ReadSample};

    #[test]
    fn the_largest_report_has_at_most_2_mib_and_no_markup_of_users() {
        let text = "\"<script>".repeat(2_000);
        let fault = |at_ms| FaultSpan {
            fault: "kill",
            target: text.clone(),
            at_ms,
            ended_ms: at_ms + 9,
            ..FaultSpan::default()
        };
        let read = |at_ms| ReadSample { at_ms, latency_ms: (at_ms % 3 > 0).then_some(1.0), staleness_ms: Some(9.0) };
        let events = vec![text.clone(); EVENTS_SHOWN];
        let mut timeline = RunTimeline {
            notes: vec![text.clone(); 100],
            faults: (0..1_000).map(|at| fault(at * 10)).collect(),
            reads: (0..10_000).map(read).collect(),
            violation: Some(MarkedViolation { served: Some(text.clone()), events, ..MarkedViolation::default() }),
            ..RunTimeline::default()
        };
        for (node, at) in (0..128).flat_map(|node| (0..1_000).map(move |at| (node, at))) {
            timeline.observe_node(node, u64::from(at) * 10, LaneState::Serving, at);
        }
        timeline.finish(10_000);
        let page = timeline.to_html();
        assert!(page.len() <= 2 << 20 && !page.contains("<script"), "{} bytes", page.len());
    }
}
