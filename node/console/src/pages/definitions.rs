//! The text of one version of the definitions.

use featuregrid_protocol::wire::v1::GetDefinitionsResponse;
use maud::html;

use super::PageResult;
use crate::calls::NodeCalls;
use crate::error::PageError;
use crate::query::{PageQuery, link};
use crate::view::frame::ConsolePage;
use crate::view::parts::{card, choice, command, heading};
use crate::view::table::paged;

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let GetDefinitionsResponse { mut versions, is_partial, .. } = calls.definitions().await?;
    versions.reverse();
    let current = versions.first().map_or(0, |it| it.control_index);
    let index = query.number("version")?.unwrap_or(current);
    let version = versions.iter().find(|it| it.control_index == index);
    let version = version.ok_or_else(|| PageError::unknown("version", &index.to_string(), []))?;
    let (listed, pager) = paged(query, "versions", &versions);
    let lines = html! {
        pre.numbered {
            @for (number, line) in (1..).zip(version.text.lines()) {
                span.quiet[line.trim_start().starts_with('#')] id={ "line-" (number) } { (line) "\n" }
            }
        }
    };
    let content = html! {
        (heading("Definitions", if is_partial { "Only the objects that your rights cover" } else { "" }))
        p.choices {
            span { "Control index" }
            @for it in listed {
                @let number = it.control_index.to_string();
                (choice(&link("definitions", &[("version", &number)]), it.control_index == index, &number))
            }
        }
        (pager)
        (card(&format!("Version {index}"), if index == current { "In force" } else { "Replaced" }, lines))
        (command("Change them", if is_partial { "featuregrid apply --only FILE" } else { "featuregrid apply FILE" }))
    };
    Ok(ConsolePage::new("Definitions", content))
}
