//! The `GetUsage` call, and the last reads of what a change removes or redefines.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_base::clock;
use featuregrid_protocol::definition::{redefined_results, redefined_services};
use featuregrid_protocol::plan::{ObjectKind, Plan};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::usage::{LastRead, UsageSubject};
use featuregrid_protocol::wire::v1;

use super::rights::{CallerRights, HIDDEN};
use crate::node::Node;
use crate::usage::ClusterUsage;

/// A warning names this many features of a view.
const NAMED_MAX: usize = 3;

pub(super) async fn get(node: &Node, rights: &CallerRights<'_>, plan: &Plan) -> v1::GetUsageResponse {
    let mut reply = report(node, rights, plan, plan, UsageSubject::all(plan).collect()).await;
    if !node.usage.is_shared() {
        reply.warnings.push(
            "until `featuregrid upgrade`, a node tracks only the reads that it has served since it started".to_owned(),
        );
    }
    reply
}

/// The usage of the features and services that a change removes or redefines. A person should confirm each warning.
pub(super) async fn of_change(
    node: &Node,
    rights: &CallerRights<'_>,
    served: &Plan,
    target: &Plan,
) -> v1::GetUsageResponse {
    let redefined = redefined_results(served, target);
    // A feature is affected if it is redefined itself, or is computed from one that is.
    let results =
        served.reads().all_results().filter(|result| !served.lineage().with_inputs([*result]).is_disjoint(&redefined));
    let services = redefined_services(served, target).map(|service| UsageSubject::Service(service.name.clone()));
    let subjects: Vec<_> = results.map(|result| UsageSubject::of_result(served, result)).chain(services).collect();
    if subjects.is_empty() {
        return v1::GetUsageResponse::default();
    }

    let mut reply = report(node, rights, served, target, subjects).await;
    reply.warnings.extend(in_use(&reply.usage, clock::wall()));
    reply
}

/// Reports the last reads of the `subjects` that the caller may see. Sinks that are in both plans count as readers.
async fn report(
    node: &Node,
    rights: &CallerRights<'_>,
    served: &Plan,
    target: &Plan,
    subjects: Vec<UsageSubject>,
) -> v1::GetUsageResponse {
    let ClusterUsage { mut record, warnings } = node.usage.of_cluster().await;
    // Sinks that do not follow the log only record the reads of clients, and so are not readers themselves.
    for sink in served.sinks.iter().filter(|sink| sink.follows_log() && target.sink(&sink.name).is_some()) {
        let name = if rights.covers(ObjectKind::Sink, &sink.name) { &sink.name } else { HIDDEN };
        record.add_results(
            served,
            served.lineage().results_of_sink(sink),
            &LastRead { time: clock::wall(), identity: format!("sink:{name}") },
        );
    }

    let visible = |subject: UsageSubject| {
        let encode = |read: &LastRead| v1::LastRead { identity: read.identity.clone(), time_micros: read.time.0 };
        let usage =
            v1::FeatureUsage { reads: record.reads(&subject).iter().map(encode).collect(), ..Default::default() };
        match subject {
            UsageSubject::Feature { view, feature } => {
                rights.sees_feature(&view, &feature).then_some(v1::FeatureUsage { view, feature, ..usage })
            }
            UsageSubject::Service(service) => {
                rights.covers(ObjectKind::Service, &service).then_some(v1::FeatureUsage { service, ..usage })
            }
        }
    };
    v1::GetUsageResponse { usage: subjects.into_iter().filter_map(visible).collect(), warnings }
}

/// Warns about the features and services that were read recently. The features of one view share a warning if they have
/// the same readers.
fn in_use(usage: &[v1::FeatureUsage], now: Timestamp) -> Vec<String> {
    let mut warnings = Vec::new();
    for object in usage.chunk_by(|one, next| one.view == next.view && one.service == next.service) {
        let mut by_readers: BTreeMap<BTreeSet<&str>, Vec<String>> = BTreeMap::new();
        for entry @ v1::FeatureUsage { view, feature, service, .. } in object {
            let name = if view.is_empty() { format!("service `{service}`") } else { format!("`{view}:{feature}`") };
            by_readers.entry(entry.recent_readers(now)).or_default().push(name);
        }

        for (readers, names) in by_readers.into_iter().filter(|(readers, _)| !readers.is_empty()) {
            let (named, unnamed) = names.split_at(names.len().min(NAMED_MAX));
            let others = if unnamed.is_empty() { String::new() } else { format!(" and {} more", unnamed.len()) };
            warnings.push(format!(
                "this change removes or redefines {}{others}, read in the last seven days by {}",
                named.join(", "),
                Vec::from_iter(readers).join(", ")
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::usage::IN_USE;

    use super::*;

    #[test]
    fn only_recent_reads_are_warned_about() {
        let usage = [100, 101, 102, 103, 104].map(|time_micros| v1::FeatureUsage {
            view: "v".to_owned(),
            feature: format!("f{time_micros}"),
            service: String::new(),
            reads: vec![v1::LastRead { identity: "token:ads".to_owned(), time_micros }],
        });
        let expected = "this change removes or redefines `v:f101`, `v:f102`, `v:f103` and 1 more, read in the last seven days by token:ads";
        assert_eq!(in_use(&usage, Timestamp(100) + IN_USE), [expected]);
        assert!(in_use(&usage, Timestamp(104) + IN_USE).is_empty());
    }
}
