//! Renders the metadata of an object (description, owner, tags and status), and its last reads.

use featuregrid_protocol::wire::v1::{LastRead, Metadata};
use maud::{Markup, html};

use super::format;
use super::parts::{badge, code, fact};
use crate::query::link;

/// In a list, a description has about two lines.
const SUMMARY_CHARS_MAX: usize = 160;

/// Renders each field that is set as an item of a `dl.facts` list.
pub(crate) fn facts(metadata: &Metadata) -> Markup {
    let Metadata { description, is_protected, deprecated, .. } = metadata;
    html! {
        @if !description.is_empty() { (fact("Description", html! { p.prose { (description) } })) }
        @if !metadata.owner.is_empty() { (fact("Owner", owner(metadata))) }
        @if !metadata.tags.is_empty() { (fact("Tags", tags(metadata))) }
        @if *is_protected { (fact("Changes", html! { (badge("protected")) " It cannot be removed or redefined." })) }
        @if !deprecated.is_empty() { (fact("Status", html! { (badge("deprecated")) " " span.prose { (deprecated) } })) }
    }
}

/// Renders everything except the owner, for a table cell.
pub(crate) fn summary(metadata: &Metadata) -> Markup {
    html! {
        @if !metadata.description.is_empty() {
            p.summary { (format::shortened(&metadata.description, SUMMARY_CHARS_MAX)) }
        }
        @if metadata.is_protected { (badge("protected")) " " }
        @if !metadata.deprecated.is_empty() { (badge("deprecated")) " " }
        (tags(metadata))
    }
}

pub(crate) fn owner(metadata: &Metadata) -> Markup {
    let owner = &metadata.owner;
    html! { @if !owner.is_empty() { a href=(link("catalog", &[("owner", owner)])) { (owner) } } }
}

/// Each tag as `NAME` or `NAME=VALUE`.
pub(crate) fn tag_texts(metadata: &Metadata) -> impl Iterator<Item = String> {
    metadata.tags.iter().map(|(name, value)| if value.is_empty() { name.clone() } else { format!("{name}={value}") })
}

fn tags(metadata: &Metadata) -> Markup {
    html! { @for tag in tag_texts(metadata) { a.tag href=(link("search", &[("q", &tag)])) { (tag) } " " } }
}

/// Renders the last reads as an item of a `dl.facts` list.
pub(crate) fn last_reads(reads: &[LastRead]) -> Markup {
    let lines = html! {
        @if reads.is_empty() { span.quiet { "No reads recorded." } }
        @for read in reads { p { (format::ago(read.time_micros)) " by " (code(&read.identity)) } }
    };
    fact("Last read", lines)
}
