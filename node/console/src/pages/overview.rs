//! The Overview page: the `problems` of all nodes, their `traffic`, and what the commands `status` and `tables` print.

mod problems;
mod traffic;

use std::collections::BTreeSet;

use featuregrid_protocol::wire::v1::{BackfillStatus, GetStatusResponse, PartitionStatus, TableSummary};
use maud::{Markup, html};

use self::problems::ProblemList;
use super::PageResult;
use crate::calls::NodeCalls;
use crate::definitions::DefinitionKind;
use crate::lineage::LineageBox;
use crate::query::{PageQuery, link};
use crate::view::format;
use crate::view::frame::ConsolePage;
use crate::view::parts::{
    badge, card, code, count, feature_link, figure, heading, missing_part, or_dash, rate, sentence, text,
};
use crate::view::table::TableColumn::{Left, Right};
use crate::view::table::table;

/// The name of a node, and its status if it has answered.
type NamedStatus<'s> = (&'s str, Option<&'s GetStatusResponse>);

pub(super) async fn page(calls: &NodeCalls, query: &PageQuery) -> PageResult {
    let (status, cluster, tables, sinks, erasures, health, own_traffic) = tokio::join!(
        calls.status(),
        calls.other_statuses(),
        calls.tables(),
        calls.sinks(),
        calls.erasures(),
        // Empty names select all features.
        calls.health("", ""),
        calls.traffic()
    );
    let status = status?;
    let cluster = cluster?;

    let own_name = cluster.own.as_ref().map_or("this node", |own| &own.name);
    let mut nodes: Vec<NamedStatus<'_>> =
        cluster.others.iter().map(|member| (&*member.name, member.status.as_ref())).collect();
    nodes.push((own_name, Some(&status)));
    nodes.sort_by_key(|(name, _)| *name);
    let traffic: Vec<_> =
        cluster.others.iter().filter_map(|member| member.traffic.as_ref()).chain(&own_traffic).collect();
    let may_operate = calls.require("operate").is_ok();

    let mut problems = ProblemList::default();
    problems.add_nodes(&nodes, may_operate);
    if let Ok(tables) = &tables {
        problems.add_tables(tables);
    }
    if let Ok(sinks) = &sinks {
        problems.add_sinks(&sinks.sinks);
    }
    if let Ok(erasures) = &erasures {
        problems.add_erasures(erasures);
    }
    if let Ok(health) = &health {
        problems.add_drift(&health.features);
    }

    // A node that knows only format level 1 reports 0.
    let versions = format!("control index {} · format level {}", status.control_index, status.format_level.max(1));
    let content = html! {
        div data-live {
            (heading("Overview", html! { "As " (own_name) " sees it · " (versions) }))
            #problems {
                (problems.into_markup())
                @if let Err(error) = &tables { (missing_part("Tables", error)) }
                @if let Err(error) = &sinks { (missing_part("The state of sinks", error)) }
                @if let Err(error) = &erasures { (missing_part("Erasures", error)) }
                @if let Err(error) = &health { (missing_part("Drift", error)) }
                @if let Err(error) = &own_traffic { (missing_part("Read traffic and lag history", error)) }
            }
            (figures(&status))
            @if !traffic.is_empty() { (traffic::section(query, &traffic, nodes.len())) }
            @if let Some(running) = status.backfill.as_ref().filter(|backfill| backfill.state == "running") {
                (backfill(query, running))
            }
            (partitions(query, &status.partitions, may_operate))
            (input_problems(calls, query, &nodes))
            .columns { (views(query, own_name, &status, may_operate)) (node_table(query, &nodes)) }
            @if let Ok(tables) = &tables { (table_states(query, tables)) (derived_states(query, tables)) }
            @if !status.imports.is_empty() { (imports(query, &status)) }
            @if !status.partial_features.is_empty() { (partial_coverage(query, &status)) }
        }
    };
    Ok(ConsolePage::new("Overview", content).refreshed_every(1))
}

fn lag(partition: &PartitionStatus) -> u64 {
    partition.log_end.saturating_sub(partition.next)
}

fn budget_used(status: &GetStatusResponse) -> String {
    format::percent(status.state_bytes as f64 / status.memory_budget_bytes.max(1) as f64)
}

fn freshness(micros: Option<u64>) -> Markup {
    or_dash(micros.map(|micros| format::duration(micros as i64)))
}

fn figures(status: &GetStatusResponse) -> Markup {
    let records = status.partitions.iter().map(|partition| partition.records).sum();
    let snapshots = status.durability.unwrap_or_default();
    html! {
        dl.figures {
            (figure("Records", format::count(records), rate("records", records)))
            (figure("Lag", format::count(status.partitions.iter().map(lag).sum()), "records still to apply"))
            (figure("Freshness p99", freshness(status.freshness_micros_p99),
                html! { "p50 " (freshness(status.freshness_micros_p50)) }))
            (figure("Oldest snapshot", format::duration(snapshots.oldest_micros),
                format!("{} written", format::bytes(snapshots.bytes))))
            (figure("Keys", format::count(status.keys),
                format!("in {} of {} ranges", status.held_ranges, status.ranges)))
            (figure("Memory", budget_used(status),
                format!("{} of {}", format::bytes(status.state_bytes), format::bytes(status.memory_budget_bytes))))
        }
    }
}

fn backfill(query: &PageQuery, backfill: &BackfillStatus) -> Markup {
    let columns =
        [Left("Node"), Left("Progress"), Right("Records done"), Right("Left"), Right("Time left"), Left("Waiting for")];
    let nodes = table(query, "backfill", columns, &backfill.nodes, |node| {
        let all = (node.records_done + node.records_left).max(1);
        let left = node.seconds_left.map(|seconds| format::duration((seconds as i64).saturating_mul(1_000_000)));
        let progress = html! { progress value=(node.records_done) max=(all) aria-label="Records done" {} };
        [
            text(&node.name),
            progress,
            count(node.records_done),
            count(node.records_left),
            or_dash(left),
            sentence(&node.waiting_for),
        ]
    });

    if backfill.is_repair {
        return card(&format!("Repair {}", backfill.control_index), "Marked lookups are being computed again.", nodes);
    }
    let title = format!("Backfill {}", backfill.control_index);
    card(&title, sentence("Past events are being read. `featuregrid apply --cancel` stops the backfill."), nodes)
}

fn partitions(query: &PageQuery, partitions: &[PartitionStatus], may_operate: bool) -> Markup {
    let columns = [
        Left("Partition"),
        Right("Next"),
        Right("Lag"),
        Right("Records"),
        Right("Routed"),
        Right("Unmatched"),
        Right("Tombstones"),
        Right("Late"),
        Right("Dead"),
        Right("Newest event"),
    ];
    let rows = table(query, "partitions", columns, partitions, |partition| {
        [
            html! {
                (code(&partition.source)) " " (partition.partition)
                @if !partition.halted.is_empty() { " " (badge("halted")) }
            },
            count(partition.next),
            count(lag(partition)),
            count(partition.records),
            count(partition.routed),
            count(partition.unmatched),
            count(partition.tombstones),
            count(partition.late),
            count(partition.dead_lettered),
            or_dash(partition.max_event_micros.and_then(format::dated).map(format::ago)),
        ]
    });
    card("Partitions", html! { @if may_operate { a href="events" { "Newest events" } } }, rows)
}

/// Examples of unusable records. The examples quote record contents, so they need the role `operate`.
fn input_problems(calls: &NodeCalls, query: &PageQuery, nodes: &[NamedStatus<'_>]) -> Markup {
    let problems =
        BTreeSet::from_iter(nodes.iter().filter_map(|(_, status)| *status).flat_map(|node| &node.input_problems));
    if problems.is_empty() {
        return Markup::default();
    }
    if let Err(error) = calls.require("operate") {
        return missing_part("Problems with records", &error);
    }

    let columns = [Left("A recent example of each kind")];
    let rows = table(query, "input-problems", columns, &Vec::from_iter(problems), |problem| [sentence(problem)]);
    card("Problems with records", html! { a href="dead-letters" { "Dead letters" } }, rows)
}

fn views(query: &PageQuery, node: &str, status: &GetStatusResponse, may_operate: bool) -> Markup {
    let columns = [Left("View"), Right("Rows"), Right("Applied"), Right("Duplicate"), Right("Rejected")];
    let rows = table(query, "views", columns, &status.views, |view| {
        let name = html! { a.name href=(link("catalog", &[("view", &view.name)])) { (view.name) } };
        [name, count(view.rows), count(view.applied), count(view.duplicate), count(view.rejected)]
    });

    // In a cluster, this node may hold only some of the key ranges.
    let is_partial = status.held_ranges < status.ranges;
    let note = html! {
        @if is_partial { "Applied and duplicate rows are counted only on " (node) ". " }
        @if may_operate { a href="entity" { "Recent keys" } }
    };
    card("Views", note, rows)
}

fn node_table(query: &PageQuery, nodes: &[NamedStatus<'_>]) -> Markup {
    let columns = [Left("Node"), Right("Lag"), Right("Freshness p99"), Right("Keys"), Right("Memory")];
    let rows = table(query, "nodes", columns, nodes, |&(name, status)| {
        [
            html! { (name) @if status.is_none() { " " (badge("no answer")) } },
            or_dash(status.map(|node| count(node.partitions.iter().map(lag).sum::<u64>()))),
            freshness(status.and_then(|node| node.freshness_micros_p99)),
            or_dash(status.map(|node| count(node.keys))),
            or_dash(status.map(budget_used)),
        ]
    });
    card("Nodes", "", rows)
}

fn table_states(query: &PageQuery, tables: &[TableSummary]) -> Markup {
    let columns = [
        Left("Table"),
        Left("State"),
        Left("Source"),
        Left("Loader"),
        Right("Lag"),
        Right("Files came after"),
        Left("Last load"),
        Right("Stale rows"),
    ];
    let tables: Vec<_> = tables.iter().filter(|summary| summary.derived.is_none()).collect();
    let rows = table(query, "tables", columns, &tables, |summary| {
        [
            html! { a.name href=(link("catalog", &[("view", &summary.name)])) { (summary.name) } },
            badge(&summary.state),
            text(&summary.source),
            text(&summary.loader),
            text(format::duration(summary.lag_micros)),
            or_dash(summary.arrival_delay_micros.map(format::duration)),
            or_dash(summary.last_load.map(|load| load.to_string())),
            count(summary.stale_rows),
        ]
    });
    html! { @if !tables.is_empty() { (card("Tables", "", rows)) } }
}

/// The card for derived sources, which add looked-up fields to the events of a parent source. The node lists them among
/// the tables.
fn derived_states(query: &PageQuery, tables: &[TableSummary]) -> Markup {
    let columns = [
        Left("Source"),
        Left("State"),
        Left("Parent"),
        Left("Loaders"),
        Right("Delay"),
        Right("Behind"),
        Right("Copied"),
        Right("Refused"),
        Right("Later"),
        Right("Rounded"),
        Right("Unfilled"),
    ];
    let source = |name| html! { a.name href=(LineageBox { kind: DefinitionKind::Source, name }.link()) { (name) } };
    let sources: Vec<_> = tables.iter().filter_map(|summary| Some((summary, summary.derived.as_ref()?))).collect();
    let rows = table(query, "derived", columns, &sources, |&(summary, derived)| {
        [
            source(&summary.name),
            html! { (badge(&summary.state)) @if derived.needs_repair { " " (badge("needs repair")) } },
            source(&derived.parent),
            text(&summary.loader),
            text(format::duration(summary.lag_micros)),
            count(derived.records_behind),
            count(derived.copied),
            count(derived.refused),
            count(derived.later),
            count(derived.rounded),
            count(derived.unfilled),
        ]
    });
    let note = "The last three columns count marked lookups, including those that have been repaired.";
    html! { @if !sources.is_empty() { (card("Derived sources", note, rows)) } }
}

fn imports(query: &PageQuery, status: &GetStatusResponse) -> Markup {
    let columns = [Left("Source"), Left("Interval"), Right("Rows"), Left("Newest event")];
    let latest_first: Vec<_> = status.imports.iter().rev().collect();
    let rows = table(query, "imports", columns, &latest_first, |import| {
        let interval =
            html! { (format::interval(import.from_micros, import.until_micros)) @if import.has_gap { ", with a gap" } };
        [text(&import.source), interval, count(import.rows), or_dash(import.newest_micros.map(format::time))]
    });
    card("Imports", "Events in these intervals were imported from files.", rows)
}

fn partial_coverage(query: &PageQuery, status: &GetStatusResponse) -> Markup {
    let rows = table(query, "partial", [Left("Feature"), Left("Whole from")], &status.partial_features, |partial| {
        let whole = partial.whole_from_micros.map_or_else(|| "the flag stays".to_owned(), format::time);
        [feature_link(&partial.view, &partial.feature), text(whole)]
    });
    card("Partial coverage", "These features do not include events from before their coverage began.", rows)
}
