//! The Cluster page: the members, and one square per key range that shows its owner and the node to which it is moving.
//!
//! The first entry of a range's `placed` is its desired owner. A range is *misplaced*, and shown as moving, while its
//! owner is another node.

use std::collections::BTreeSet;

use featuregrid_protocol::wire::v1::{ClusterCosts, Member, Range};
use maud::{Markup, html};

use super::PageResult;
use crate::calls::NodeCalls;
use crate::query::PageQuery;
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{badge, card, code, command, count, heading, missing_part, or_dash, text};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

/// With more ranges, a square stands for a group.
const SQUARES_MAX: usize = 1024;
/// The number of node colors in the style sheet. Further nodes reuse the colors, and differ by their marks.
const COLORS: usize = 8;

/// The names of the nodes in order. Each has a color and a mark: A to Z, then A1 and so on.
struct NodeMarks<'n>(BTreeSet<&'n str>);

impl NodeMarks<'_> {
    fn index(&self, name: &str) -> Option<usize> {
        self.0.iter().position(|known| *known == name)
    }

    fn mark(&self, name: &str) -> String {
        let Some(index) = self.index(name) else { return "?".to_owned() };
        let initial = char::from(b'A' + (index % 26) as u8);
        if index < 26 { initial.to_string() } else { format!("{initial}{}", index / 26) }
    }

    /// The CSS class for a node's color, such as `owner-3`; empty for an unknown node.
    fn class(&self, prefix: &str, name: &str) -> String {
        self.index(name).map_or_else(String::new, |index| format!("{prefix}-{}", index % COLORS + 1))
    }

    fn label(&self, name: &str) -> Markup {
        html! { span.square.(self.class("owner", name)) { (self.mark(name)) } " " (name) }
    }
}

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let (members, ranges) = tokio::try_join!(calls.members(), calls.ranges(false))?;
    let store = calls.status().await.ok().and_then(|status| status.store).unwrap_or_default();
    // With `true`, the ranges also list their hot keys, which the node has to fetch from the owners.
    let hot = if query.get("hot").is_some() { Some(calls.ranges(true).await) } else { None };
    let names = members.iter().map(|member| &*member.name).chain(ranges.iter().map(|range| &*range.owner));
    let marks = NodeMarks(names.filter(|name| !name.is_empty()).collect());

    let moving: Vec<_> = ranges.iter().filter(|range| range.is_misplaced()).collect();
    let moves =
        table(query, "moves", [Left("Range"), Left("Owner"), Left("Moves to"), Right("Epoch")], &moving, |range| {
            [
                code(&range.range),
                marks.label(&range.owner),
                or_dash(range.placed.first().map(|next_owner| marks.label(next_owner))),
                count(range.epoch),
            ]
        });
    let progress = match moving.len() {
        0 => "No range is moving.".to_owned(),
        left => format!("{} still to move. The outline shows the next owner.", format::count(left as u64)),
    };

    let content = html! {
        div data-live {
            (heading("Cluster", html! {
                (format::count(ranges.len() as u64)) " ranges"
                @if !calls.is_limited("operate") { " · " a href="cluster?hot=yes" { "Show hot keys" } }
            }))
            @match &hot {
                Some(Ok(ranges)) => (hot_keys(query, ranges)),
                Some(Err(error)) => (missing_part("Hot keys", error)),
                None => {}
            }
            @if members.is_empty() { p.card.empty { "This is a single node, without " (code("--gossip")) "." } }
            @else { (member_table(query, &members, &marks)) }
            (card("Ranges", progress, squares(&ranges, &marks)))
            @if !moving.is_empty() { (card("Moving ranges", "", moves)) }
            @if let Some(costs) = &store.cluster { (cost_table(query, costs, &store.prices)) }
        }
        (command("Move all ranges off a node", "featuregrid drain NODE --wait 10m"))
    };
    Ok(ConsolePage::new("Cluster", content).refreshed_every(1))
}

fn member_table(query: &PageQuery, members: &[Member], marks: &NodeMarks<'_>) -> Markup {
    let mut members = Vec::from_iter(members);
    members.sort_by_key(|member| &member.name);
    let columns = [
        Left("Node"),
        Left("State"),
        Left("Zone"),
        Left("Address"),
        Right("Weight"),
        Right("Owns"),
        Right("Holds"),
        Right("Control index"),
    ];
    let rows = table(query, "members", columns, &members, |member| {
        [
            marks.label(&member.name),
            badge(&member.state),
            or_dash(Some(&member.zone).filter(|zone| !zone.is_empty())),
            code(&member.address),
            count(member.weight),
            count(member.ranges),
            count(member.held),
            text(member.control_index),
        ]
    });
    let this_node = members.iter().find(|member| member.is_self);
    card("Nodes", html! { @if let Some(this_node) = this_node { "As " (this_node.name) " sees them" } }, rows)
}

fn cost_table(query: &PageQuery, costs: &ClusterCosts, prices: &str) -> Markup {
    let dollars = |amount: f64| format!("${amount:.2}");
    let columns = [Left("Cause"), Right("Writes a minute"), Right("Reads a minute"), Right("Price a month")];
    let rows = table(query, "costs", columns, &costs.causes, |cause| {
        [
            text(&cause.cause),
            or_dash(cause.writes_per_minute.map(format::estimate)),
            or_dash(cause.reads_per_minute.map(format::estimate)),
            or_dash(cause.dollars_per_month.map(dollars)),
        ]
    });
    let summary = html! {
        (costs.nodes) " of " (costs.members) " nodes"
        @if let Some(total) = costs.dollars_per_month { ": " (dollars(total)) " a month (" (prices) ")" }
    };
    card("Requests to the object store", summary, rows)
}

fn squares(ranges: &[Range], marks: &NodeMarks<'_>) -> Markup {
    let group_size = ranges.len().div_ceil(SQUARES_MAX).max(1);
    html! {
        #ranges.padded {
            @for group in ranges.chunks(group_size) {
                @let range = group.iter().find(|range| range.is_misplaced()).unwrap_or(&group[0]);
                @let next = range.placed.first().filter(|_| range.is_misplaced());
                @let owner = if range.owner.is_empty() { "no node" } else { &range.owner };
                span class={ "square " (marks.class("owner", owner))
                    @if let Some(next) = next { " moving " (marks.class("next", next)) } }
                    title={ (range.range) " on " (owner) @if let Some(next) = next { ", moving to " (next) } } {
                    (marks.mark(owner))
                }
            }
        }
        @if group_size > 1 {
            p.empty { "Each square represents " (group_size) " ranges. It shows a moving range if there is one, otherwise the first." }
        }
    }
}

fn hot_keys(query: &PageQuery, ranges: &[Range]) -> Markup {
    let keys: Vec<_> = ranges.iter().flat_map(|range| range.busy.iter().map(move |key| (range, key))).collect();
    let columns = [Left("Key"), Left("Range"), Left("Owner"), Right("Share of the range's events")];
    let rows = table(query, "hot-keys", columns, &keys, |(range, key)| {
        let share = format::percent(f64::from(key.per_mille) / 1000.0);
        [code(key.parts.join(",")), code(&range.range), text(&range.owner), text(share)]
    });
    card("Hot keys", "", rows)
}
