//! The pages, one per file. `tiles` is the chart that Entity and Explain share.

mod overview;
mod catalog;
mod feature;
mod definitions;
mod search;
mod entity;
mod explain;
mod tiles;
mod sample;
mod events;
mod sources;
mod cluster;
mod dead_letters;
mod sinks;

use crate::calls::NodeCalls;
use crate::error::PageError;
use crate::query::PageQuery;
use crate::view::frame::ConsolePage;

type PageResult = Result<ConsolePage, PageError>;

/// The pages that need the role `read`. The overview has the empty name.
const OF_READ: [&str; 7] = ["", "catalog", "feature", "definitions", "search", "sources", "cluster"];
/// The pages that need the role `operate`, because they show keys, values or payloads.
const OF_OPERATE: [&str; 6] = ["entity", "explain", "sample", "events", "dead-letters", "sinks"];

pub(crate) async fn page(name: &str, calls: &NodeCalls, query: &PageQuery) -> PageResult {
    calls.require(if OF_OPERATE.contains(&name) { "operate" } else { "read" })?;
    match name {
        "" => overview::page(calls, query).await,
        "catalog" => catalog::page(calls, query).await,
        "feature" => feature::page(calls, query).await,
        "definitions" => definitions::page(calls, query).await,
        "search" => search::page(calls, query).await,
        "sources" => sources::page(calls, query).await,
        "cluster" => cluster::page(calls, query).await,
        "entity" => entity::page(calls, query).await,
        "explain" => explain::page(calls, query).await,
        "sample" => sample::page(calls, query).await,
        "events" => events::page(calls, query).await,
        "dead-letters" => dead_letters::page(calls, query).await,
        "sinks" => sinks::page(calls, query).await,
        _ => Err(PageError::unknown("page", name, OF_READ.into_iter().skip(1).chain(OF_OPERATE))),
    }
}
