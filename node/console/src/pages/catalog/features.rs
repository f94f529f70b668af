//! The list of features with their metadata, last read and health, and its filters.

use std::collections::{BTreeSet, HashMap};

use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{FeatureHealth, FeatureUsage, Metadata, TypedName};
use maud::{Markup, html};

use crate::definitions::{CurrentDefinitions, DescribedView, FeatureName};
use crate::query::PageQuery;
use crate::view::parts::{badge, card, choice, code, count, feature_link, or_dash};
use crate::view::table::TableColumn::{Left, Right, Wide};
use crate::view::table::table;
use crate::view::{format, metadata};

pub(super) struct ListedFeature<'d> {
    pub(super) view: DescribedView<'d>,
    pub(super) name: FeatureName<'d>,
    described: &'d TypedName,
    metadata: Metadata,
    health: Option<&'d FeatureHealth>,
    usage: Option<&'d FeatureUsage>,
}

/// A filter of the list. `name` is both its label and its query parameter.
struct FeatureFilter {
    name: &'static str,
    holds: fn(&ListedFeature<'_>) -> bool,
}

const FILTERS: [FeatureFilter; 3] = [
    FeatureFilter { name: "drifted", holds: |feature| feature.health.is_some_and(|health| health.has_drifted) },
    FeatureFilter { name: "unread", holds: |feature| feature.usage.is_some_and(is_unread) },
    FeatureFilter { name: "deprecated", holds: |feature| !feature.metadata.deprecated.is_empty() },
];

pub(super) fn all<'d>(
    definitions: &'d CurrentDefinitions,
    health: &'d [FeatureHealth],
    usage: &'d [FeatureUsage],
) -> Vec<ListedFeature<'d>> {
    let name_of = |view: &'d str, feature: &'d str| FeatureName { view, feature };
    let health: HashMap<_, _> = health.iter().map(|entry| (name_of(&entry.view, &entry.feature), entry)).collect();
    let usage: HashMap<_, _> = usage.iter().map(|entry| (name_of(&entry.view, &entry.feature), entry)).collect();

    let mut features = Vec::new();
    for view in definitions.views() {
        for described in view.features {
            let name = name_of(view.name, &described.name);
            features.push(ListedFeature {
                view,
                name,
                described,
                metadata: view.metadata_of(described),
                health: health.get(&name).copied(),
                usage: usage.get(&name).copied(),
            });
        }
    }
    features
}

pub(super) fn section(
    query: &PageQuery,
    definitions: &CurrentDefinitions,
    mut features: Vec<ListedFeature<'_>>,
) -> Markup {
    let owners = owner_choices(query, &features);
    features.retain(|feature| query.get("owner").is_none_or(|owner| owner == feature.metadata.owner));

    let chosen = FILTERS.iter().find(|filter| query.get(filter.name).is_some());
    // An empty value removes a parameter, and `link("")` links to the current page.
    let unfiltered = FILTERS.iter().fold(query.clone(), |query, filter| query.with(filter.name, ""));
    let choices = html! {
        (choice(&unfiltered.link(""), chosen.is_none(), format!("all {}", features.len())))
        @for FeatureFilter { name, holds } in FILTERS {
            @let label = format!("{name} {}", features.iter().filter(|feature| holds(feature)).count());
            (choice(&unfiltered.with(name, "yes").link(""), chosen.is_some_and(|filter| filter.name == name), label))
        }
    };

    features.retain(|feature| chosen.is_none_or(|filter| (filter.holds)(feature)));
    html! { (owners) (card("Features", choices, feature_table(query, definitions, &features))) }
}

fn is_unread(usage: &FeatureUsage) -> bool {
    usage.recent_readers(Timestamp(format::now_micros())).is_empty()
}

fn owner_choices(query: &PageQuery, features: &[ListedFeature<'_>]) -> Markup {
    let chosen = query.get("owner");
    let owners = features.iter().map(|feature| feature.metadata.owner.as_str()).filter(|owner| !owner.is_empty());
    let owners: BTreeSet<_> = owners.chain(chosen).collect();
    html! {
        @if !owners.is_empty() {
            p #owners.choices {
                span { "Owner" }
                (choice(&query.with("owner", "").link(""), chosen.is_none(), "all"))
                @for owner in owners { (choice(&query.with("owner", owner).link(""), chosen == Some(owner), owner)) }
            }
        }
    }
}

fn feature_table(query: &PageQuery, definitions: &CurrentDefinitions, features: &[ListedFeature<'_>]) -> Markup {
    let columns = [
        Left("Feature"),
        Wide("Definition"),
        Left("Type"),
        Left("Owner"),
        Right("Last read"),
        Right("Served"),
        Right("Missing"),
        Right("PSI"),
    ];
    table(query, "features", columns, features, |listed| {
        let FeatureName { view, feature } = listed.name;
        let served = listed.health.and_then(|health| health.served.as_ref());
        // The population stability index (PSI) measures how far the served values have drifted from a reference.
        let psi = listed.health.and_then(|health| {
            let psi = health.psi?;
            Some(html! { @if health.has_drifted { (badge("drifted")) " " } (format!("{psi:.2}")) })
        });
        let last_read = listed.usage.map(|usage| match usage.reads.first() {
            Some(read) => html! { span title={ "by " (read.identity) } { (format::ago(read.time_micros)) } },
            None => badge("unread"),
        });
        [
            feature_link(view, feature),
            html! { p { (code(definitions.written.result(view, feature))) } (metadata::summary(&listed.metadata)) },
            html! { span.quiet.unbroken { (format::type_of(listed.described)) } },
            metadata::owner(&listed.metadata),
            or_dash(last_read),
            or_dash(served.map(|summary| count(summary.rows))),
            or_dash(served.and_then(|summary| summary.missing_ratio).map(format::percent)),
            or_dash(psi),
        ]
    })
}
