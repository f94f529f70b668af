//! Suggests keys for the Entity page: the most recent and the busiest keys among the last records of a view's source.

use featuregrid_protocol::wire::v1::RecentKey;
use maud::{Markup, html};

use crate::calls::NodeCalls;
use crate::definitions::{CurrentDefinitions, DescribedView};
use crate::pages::explain;
use crate::query::PageQuery;
use crate::view::format;
use crate::view::parts::{card, count, missing_part, or_dash};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

const KEYS: u32 = 10;

pub(super) async fn section(
    calls: &NodeCalls,
    query: &PageQuery,
    definitions: &CurrentDefinitions,
    view: DescribedView<'_>,
) -> Markup {
    let hint = |why: &str| html! { p.card.empty { (why) " Enter the join keys of an entity to see its values." } };
    let Some(stored) = definitions.view_with_keys(view) else { return hint("A joined view has no events of its own.") };
    let reply = match calls.keys(stored, KEYS).await {
        Ok(reply) if reply.recent.is_empty() => {
            return hint("The most recent records in the log contain no events for this view.");
        }
        Ok(reply) => reply,
        Err(error) => return missing_part("Recent keys", &error),
    };

    let list = |id, keys: &[RecentKey]| {
        table(query, id, [Left("Key"), Right("Events"), Right("Newest")], keys, |key| {
            let target = explain::target(query, view.name, query.get("feature").unwrap_or_default(), &key.keys);
            [
                html! { a href=(target.link("entity")) { (explain::key_list(&key.keys)) } },
                count(key.events),
                or_dash(format::dated(key.newest_event_micros).map(format::ago)),
            ]
        })
    };
    let note = format!("Among the newest {} records", format::count(reply.records_read));
    html! {
        .columns {
            (card("Recent keys", "Select a key to see its values.", list("recent-keys", &reply.recent)))
            (card("Busy keys", note, list("busy-keys", &reply.busy)))
        }
    }
}
