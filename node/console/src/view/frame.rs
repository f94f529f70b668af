//! The document that surrounds the content of every page.

use maud::{DOCTYPE, Markup, html};

use super::parts::{heading, sentence};
use crate::error::PageError;

/// The link and the label of each tab, and the pages that belong to it.
const TABS: [(&str, &str, &[&str]); 8] = [
    ("./", "Overview", &[""]),
    ("catalog", "Catalog", &["catalog", "feature", "sample", "definitions"]),
    ("entity", "Entity", &["entity", "explain"]),
    ("events", "Events", &["events"]),
    ("sources", "Sources", &["sources"]),
    ("cluster", "Cluster", &["cluster"]),
    ("dead-letters", "Dead letters", &["dead-letters"]),
    ("sinks", "Sinks", &["sinks"]),
];

pub(crate) struct ConsolePage {
    title: String,
    content: Markup,
    refresh_seconds: Option<u32>,
}

impl ConsolePage {
    pub(crate) fn new(title: impl Into<String>, content: Markup) -> Self {
        Self { title: title.into(), content, refresh_seconds: None }
    }

    /// The page for a caller who may not see any object of the `kind` that the page is about.
    pub(crate) fn without_rights(title: &str, kind: &str) -> Self {
        let message =
            format!("You do not have access to any {kind}. `featuregrid access whoami` shows your permissions.");
        Self::new(title, html! { (heading(title, "")) p.card.empty { (sentence(&message)) } })
    }

    /// Lets the script update the elements with `data-live`. Not for a page that scans events or dead letters.
    pub(crate) fn refreshed_every(self, seconds: u32) -> Self {
        Self { refresh_seconds: Some(seconds), ..self }
    }

    /// `name` is the last segment of the path.
    pub(crate) fn into_html(self, name: &str, project: &str) -> String {
        let document = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) " · " @if !project.is_empty() { (project) " · " } "featuregrid" }
                    link rel="icon" href="icon.svg";
                    link rel="stylesheet" href="console.css";
                    script src="console.js" defer {}
                }
                body data-refresh=[self.refresh_seconds] {
                    header {
                        a.skip href="#content" { "Skip to the content" }
                        a.brand href="./" {
                            img src="icon.svg" alt="" width="20" height="20";
                            "featuregrid" @if !project.is_empty() { span { (project) } }
                        }
                        nav aria-label="Pages" {
                            @for (link, label, pages) in TABS {
                                a href=(link) aria-current=[pages.contains(&name).then_some("page")] { (label) }
                            }
                        }
                        form action="search" role="search" {
                            input #search type="search" name="q" placeholder="Search names, keys  /"
                                aria-label="Search names and keys";
                        }
                    }
                    p #banner role="status" hidden {}
                    main #content { (self.content) }
                    footer { "The console is read-only. Times are UTC." }
                }
            }
        };
        with_visible_controls(&document.into_string())
    }
}

impl From<PageError> for ConsolePage {
    fn from(PageError { status, message }: PageError) -> Self {
        let reason = status.canonical_reason().unwrap_or("Error");
        let content = html! {
            .failure {
                p.quiet { (status.as_u16()) }
                h1 { (reason) }
                p #error { (sentence(&message)) }
                a.button href="./" { "Back to the overview" }
            }
        };
        Self::new(reason, content)
    }
}

/// Writes control and bidirectional characters as escapes, so that no value can hide or reorder its surroundings. The
/// markup has none of its own, so one pass over the document covers every value.
fn with_visible_controls(document: &str) -> String {
    let mut shown = String::with_capacity(document.len());
    for c in document.chars() {
        let is_bidirectional =
            matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        match is_bidirectional || (c.is_control() && !matches!(c, '\n' | '\t')) {
            true => shown.extend(c.escape_default()),
            false => shown.push(c),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_controls_in_a_value_become_text() {
        let page = ConsolePage::from(PageError::bad_input("`\"><script>` a\u{202e}b\u{1b}\0ü")).into_html("", "<i>");
        assert!(page.contains(r"<code>&quot;&gt;&lt;script&gt;</code> a\u{202e}b\u{1b}\u{0}ü"), "{page}");
        assert!(!page.contains("<i>"));
    }
}
