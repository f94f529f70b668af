//! The Definitions page, which shows the YAML text of one version. A version's number is its *control index*, the
//! position of its entry in the cluster's control log.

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
    let requested = query.number("version")?;
    let GetDefinitionsResponse { versions, is_partial, mut control_indexes, .. } = calls.definitions(requested).await?;
    // `control_indexes` lists all versions. If the node sent no such list, use the versions in its reply.
    if control_indexes.is_empty() {
        control_indexes.extend(versions.iter().map(|version| version.control_index));
    }
    control_indexes.reverse();

    let current = control_indexes.first().copied().unwrap_or(0);
    let index = requested.unwrap_or(current);
    let version = versions.iter().find(|version| version.control_index == index);
    let version = version.ok_or_else(|| PageError::unknown("version", &index.to_string(), []))?;

    let (listed, pager) = paged(query, "versions", &control_indexes);
    let lines = html! {
        pre.numbered {
            @for (number, line) in (1..).zip(version.text.lines()) {
                span.quiet[line.trim_start().starts_with('#')] id={ "line-" (number) } { (line) "\n" }
            }
        }
    };
    let content = html! {
        (heading("Definitions", if is_partial { "Only the objects that you have permission to view" } else { "" }))
        p.choices {
            span { "Control index" }
            @for other in listed {
                @let number = other.to_string();
                (choice(&link("definitions", &[("version", &number)]), *other == index, &number))
            }
        }
        (pager)
        (card(&format!("Version {index}"), if index == current { "In force" } else { "Replaced" }, lines))
        (command("Change them", if is_partial { "featuregrid apply --only FILE" } else { "featuregrid apply FILE" }))
    };
    Ok(ConsolePage::new("Definitions", content))
}
