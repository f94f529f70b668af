//! The `GetDefinitions` call: one version of the definitions, a page of versions, or all of them.
//!
//! Each version has its text, and the encoded control log *entry* that introduced it, which usually contains the same
//! text.

use std::sync::Arc;

use featuregrid_access::CallerIdentity;
use featuregrid_actors::ownership::control::{ActivationHistory, PlanActivation};
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::backfill::BackfillEnd;
use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::erasure::ErasureSalt;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::{CoverageStart, Plan};
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::get_definitions_request::Selection;
use featuregrid_protocol::{codec, definition};
use prost::Message as _;

use super::apply::offsets;
use super::rights::SEEING;
use super::service::event_micros;
use crate::node::Node;

/// A page ends with the version that exceeds this size, or after this many versions.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_VERSIONS: usize = 500;
/// No released client accepts a larger reply.
const ALL_VERSIONS_BYTES_MAX: usize = 64 << 20;

/// Whether a stored entry repeats the text of its version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EntryTexts {
    Repeated,
    Omitted,
}

pub(super) fn definitions(
    node: &Node,
    caller: &CallerIdentity,
    selection: Option<Selection>,
) -> Result<v1::GetDefinitionsResponse, ClassifiedError> {
    let history = node.plans.history();
    let latest = history.latest().index;
    let reply = match (caller.scope(SEEING), selection) {
        // A caller with rights to only some objects gets just its part of the latest version.
        (Some(scope), _) => {
            let text = definition::visible_text(&node.plans.text(latest), &scope);
            let version = v1::Definitions { control_index: latest.0, text, ..v1::Definitions::default() };
            v1::GetDefinitionsResponse { versions: vec![version], is_partial: true, ..Default::default() }
        }
        (None, Some(Selection::Latest(_))) => one_version(node, &history, latest),
        (None, Some(Selection::ControlIndex(index))) => one_version(node, &history, ControlIndex(index)),
        (None, Some(Selection::PageFrom(first))) => page(node, &history, ControlIndex(first)),
        (None, None) => all_versions(node, &history)?,
    };
    Ok(v1::GetDefinitionsResponse { format_level: node.plans.format_level().0, ..reply })
}

fn one_version(node: &Node, history: &ActivationHistory, index: ControlIndex) -> v1::GetDefinitionsResponse {
    let found = history.since(index).take_while(|activation| activation.index == index);
    v1::GetDefinitionsResponse {
        versions: found.map(|activation| version(node, activation, EntryTexts::Repeated)).collect(),
        control_indexes: history.iter().map(|activation| activation.index.0).collect(),
        ..Default::default()
    }
}

/// Returns the versions from `first` on that fit into a page. A text equal to that of the previous version is left
/// empty.
fn page(node: &Node, history: &ActivationHistory, first: ControlIndex) -> v1::GetDefinitionsResponse {
    let mut reply = v1::GetDefinitionsResponse::default();
    let mut bytes = 0;
    let mut last_text = String::new();
    for activation in history.since(first) {
        if bytes >= PAGE_BYTES || reply.versions.len() == PAGE_VERSIONS {
            reply.next_page = Some(activation.index.0);
            break;
        }

        let mut version = version(node, activation, EntryTexts::Omitted);
        if version.text == last_text {
            version.text = String::new();
        } else {
            last_text.clone_from(&version.text);
        }
        bytes += version.encoded_len();
        reply.versions.push(version);
    }
    reply
}

fn all_versions(node: &Node, history: &ActivationHistory) -> Result<v1::GetDefinitionsResponse, ClassifiedError> {
    let mut reply = v1::GetDefinitionsResponse::default();
    let mut bytes = 0;
    for activation in history.iter() {
        let version = version(node, activation, EntryTexts::Repeated);
        bytes += version.encoded_len();
        if bytes > ALL_VERSIONS_BYTES_MAX {
            return Err(ClassifiedError::refused(
                "the versions of the definitions exceed 64 MiB in total; use a client of release 0.4.0 or later, which fetches only those that it needs",
            ));
        }
        reply.versions.push(version);
    }
    Ok(reply)
}

fn version(node: &Node, activation: &PlanActivation, texts: EntryTexts) -> v1::Definitions {
    let PlanActivation { index, at, plan } = activation;
    let mut version = v1::Definitions {
        control_index: index.0,
        text: node.plans.text(*index).to_string(),
        at: offsets(node, at),
        coverage: plan.coverage.iter().map(|start| coverage(plan, start)).collect(),
        ..v1::Definitions::default()
    };
    let Some(active) = node.plans.entry(*index) else { return version };

    let mut entry = public_entry(active.with_text());
    if texts == EntryTexts::Omitted {
        omit_text(&mut entry.change, &version.text);
    }
    version.entry = codec::encode(&entry).unwrap_or_default();
    version.decision = codec::encode(&active.decision).unwrap_or_default();
    version
}

fn omit_text(change: &mut ControlChange, text: &str) {
    if change.definitions() == text {
        change.definitions_mut().clear();
    }
    if let Some(target) = change.target_definitions_mut()
        && **target == *text
    {
        *target = Arc::default();
    }
}

/// Removes the sensitive parts of an entry. The full reason of a failure is available from `GetBackfill`, to callers
/// who may see it. The digests and salt of an erasure would let a caller test who was erased.
fn public_entry(mut entry: ControlEntry) -> ControlEntry {
    match &mut entry.change {
        // `to_string` omits the part of the reason that quotes input records.
        ControlChange::EndBackfill { end: BackfillEnd::Failed(why), .. } => *why = why.to_string().into(),
        ControlChange::Erase { request, .. } | ControlChange::EraseUnread { request, .. } => {
            request.digests.clear();
            request.salt = ErasureSalt::default();
        }
        _ => {}
    }
    entry
}

/// Encodes a *coverage start*: the features that a version adds lack the events of a source up to `newest_missing`.
fn coverage(plan: &Plan, start: &CoverageStart) -> v1::CoverageStart {
    v1::CoverageStart {
        control_index: start.since.0,
        source: plan.source(start.source).map_or_else(String::new, |source| source.name.clone()),
        newest_missing_micros: event_micros(start.newest_missing),
    }
}
