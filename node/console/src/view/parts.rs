//! Small pieces of markup that several pages have.

use featuregrid_protocol::wire::v1::{ExplainedValue, Status};
use maud::{Markup, Render, html};

use super::format;
use crate::error::PageError;
use crate::query::link;

/// The severity of a status, which selects its color. For accessibility, the text must convey the severity too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StatusTone {
    Bad,
    Warning,
    Neutral,
    Good,
}

impl StatusTone {
    fn of(state: &str) -> Self {
        match state {
            "alive" | "running" | "reading" | "ready" | "counted" | "decoded" | "equal" | "PRESENT" => Self::Good,
            "down" | "stopped" | "refused" | "halted" | "different" | "drifted" | "OVERFLOW" => Self::Bad,
            "suspect" | "leaving" | "waiting" | "holding_ingest" | "incomplete" | "rejected" | "no answer" => {
                Self::Warning
            }
            "OUT_OF_RANGE" | "OUTSIDE_MAX_AGE" | "partial_coverage" | "inexact_input" => Self::Warning,
            "deprecated" | "missing" | "needs repair" => Self::Warning,
            _ => Self::Neutral,
        }
    }

    fn class(self) -> &'static str {
        ["bad", "warning", "neutral", "good"][self as usize]
    }
}

pub(crate) fn text(content: impl Render) -> Markup {
    content.render()
}

pub(crate) fn code(content: impl Render) -> Markup {
    html! { code { (content) } }
}

/// A zero is paler, so that other numbers stand out.
pub(crate) fn count(number: impl Into<u64>) -> Markup {
    let number = number.into();
    html! { span.quiet[number == 0] { (format::count(number)) } }
}

pub(crate) fn or_dash(content: Option<impl Render>) -> Markup {
    content.map_or_else(|| html! { span.quiet { "–" } }, text)
}

/// A message in which backticks enclose code.
pub(crate) fn sentence(message: &str) -> Markup {
    html! {
        @for (index, part) in message.split('`').enumerate() {
            @if index % 2 == 1 { (code(part)) } @else { (part) }
        }
    }
}

pub(crate) fn badge(state: &str) -> Markup {
    html! { span.badge.(StatusTone::of(state).class()) { (state) } }
}

pub(crate) fn notice(tone: StatusTone, content: impl Render) -> Markup {
    let label = ["Problem", "Warning", "Note", "OK"][tone as usize];
    html! { p.notice.(tone.class()) { strong { (label) } " " span { (content) } } }
}

/// The warnings of a reply.
pub(crate) fn notes(warnings: &[String]) -> Markup {
    html! { @for warning in warnings { (notice(StatusTone::Neutral, sentence(warning))) } }
}

/// The placeholder for a part of a page that failed or was refused.
pub(crate) fn missing_part(part: &str, error: &PageError) -> Markup {
    notice(StatusTone::Neutral, html! { (part) " cannot be shown: " (sentence(&error.message)) })
}

pub(crate) fn heading(title: impl Render, note: impl Render) -> Markup {
    html! { .heading { h1 { (title) } p { (note) } } }
}

pub(crate) fn card(title: &str, note: impl Render, content: impl Render) -> Markup {
    html! { section.card { .title { h2 { (title) } p { (note) } } (content) } }
}

/// An item of a `dl.figures`.
pub(crate) fn figure(label: &str, value: impl Render, note: impl Render) -> Markup {
    html! { div { dt { (label) } dd.large { (value) } dd.note { (note) } } }
}

/// An item of a `dl.facts`.
pub(crate) fn fact(label: &str, value: impl Render) -> Markup {
    html! { div { dt { (label) } dd { (value) } } }
}

/// An element that `console.js` fills with the rate at which the counter grows.
pub(crate) fn rate(name: &str, counter: u64) -> Markup {
    html! { span.rate data-rate=(name) data-count=(counter) {} }
}

/// One of several links, of which one is chosen.
pub(crate) fn choice(link: &str, is_chosen: bool, label: impl Render) -> Markup {
    html! { a.choice href=(link) aria-current=[is_chosen.then_some("true")] { (label) } }
}

pub(crate) fn command(purpose: &str, line: &str) -> Markup {
    html! { p.command { span { (purpose) } " " (code(line)) } }
}

pub(crate) fn feature_link(view: &str, feature: &str) -> Markup {
    html! {
        a.name href=(link("feature", &[("view", view), ("feature", feature)])) { span.quiet { (view) ":" } (feature) }
    }
}

/// The status of a value unless it is simply present, and its flags.
pub(crate) fn remarks(value: &ExplainedValue) -> Markup {
    html! {
        @if value.status() != Status::Present { (badge(value.status().as_str_name())) }
        @for flag in &value.flags { " " (badge(flag)) }
    }
}

pub(crate) fn separated(items: impl IntoIterator<Item = Markup>) -> Markup {
    html! { @for (index, item) in items.into_iter().enumerate() { @if index > 0 { ", " } (item) } }
}
