//! Fetches the current and previous definitions from a running cluster.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_protocol::client::AuthorizedChannel;
use featuregrid_protocol::control::{ControlDecision, ControlEntry};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::plan::{CoverageStart, Plan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::{
    self, ActivationOffset, Definitions, GetDefinitionsRequest, GetDefinitionsResponse,
};
use featuregrid_protocol::{codec, definition};
use featuregrid_server::tls::NodeDialer;
use tonic::transport::Endpoint;

/// A node that takes longer is skipped.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The definitions in force.
pub struct ServedDefinitions {
    /// It depends on all earlier versions, not only on the last text.
    pub plan: Plan,
    pub text: String,
    pub level: FormatLevel,
    /// Whether they have only what a caller with limited rights may see. The plan then has no imports or coverage.
    pub is_partial: bool,
}

impl ServedDefinitions {
    pub fn of(reply: &GetDefinitionsResponse) -> anyhow::Result<Self> {
        Ok(Self {
            plan: Plan::clone(&history(reply)?.latest().plan),
            text: reply.versions.last().map(|version| version.text.clone()).unwrap_or_default(),
            level: FormatLevel(reply.format_level).max(FormatLevel::ONE),
            is_partial: reply.is_partial,
        })
    }
}

/// All versions with their activation offsets, from the first node that responds.
pub async fn fetch(dial: &NodeDialer, addresses: &[String]) -> anyhow::Result<ActivationHistory> {
    let mut why = String::new();
    for address in addresses {
        match admin_client(dial, address, REQUEST_TIMEOUT)?.get_definitions(GetDefinitionsRequest {}).await {
            Ok(reply) => return history(reply.get_ref()),
            Err(status) => why = format!(": {address}: {}", status.message()),
        }
    }
    bail!("no node returns its definitions{why}")
}

/// Neither connecting nor a call takes longer than `timeout`.
pub(super) fn admin_client(
    dial: &NodeDialer,
    address: &str,
    timeout: Duration,
) -> anyhow::Result<AdminClient<AuthorizedChannel>> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).with_context(|| address.to_owned())?;
    Ok(AdminClient::new(dial.authorized_lazy(&endpoint.connect_timeout(timeout).timeout(timeout))))
}

/// Compiles the versions as the nodes did.
fn history(reply: &GetDefinitionsResponse) -> anyhow::Result<ActivationHistory> {
    let mut history = None::<ActivationHistory>;
    for version in &reply.versions {
        let index = ControlIndex(version.control_index);
        let previous = history.as_ref().map(|it| &*it.latest().plan);
        let plan = Arc::new(if reply.is_partial {
            definition::compile_part(&version.text)?
        } else {
            plan_of(version, previous)?
        });
        match &mut history {
            Some(history) => history.activate(index, offsets(&plan, &version.at), plan),
            None => history = Some(ActivationHistory::new(plan)),
        }
    }
    history.context("the cluster has no definitions")
}

fn plan_of(version: &Definitions, previous: Option<&Plan>) -> anyhow::Result<Plan> {
    // Earlier releases send only the text and the coverage.
    if version.entry.is_empty() {
        let index = ControlIndex(version.control_index);
        let plan = definition::compile(&version.text, "definitions of the cluster", previous, index)?;
        let coverage = version.coverage.iter().filter_map(|start| coverage(&plan, start)).collect();
        return Ok(Plan { coverage, ..plan });
    }
    let (level, at) =
        codec::decode::<ControlDecision>(&version.decision)?.activation().context("a version is not active")?;
    let entry: ControlEntry = codec::decode(&version.entry)?;
    let plan = definition::next_plan(previous, &entry, level, &at)?;
    Ok(if entry.change.definitions() == version.text {
        plan
    } else {
        definition::amended(&plan, &version.text, plan.index)
    })
}

fn coverage(plan: &Plan, start: &v1::CoverageStart) -> Option<CoverageStart> {
    Some(CoverageStart {
        since: ControlIndex(start.control_index),
        source: plan.source_id(&start.source)?,
        newest_missing: start.newest_missing_micros.map_or(Timestamp::MIN, Timestamp),
    })
}

fn offsets(plan: &Plan, at: &[ActivationOffset]) -> OffsetVector {
    let place = |at: &ActivationOffset| {
        let source = plan.sources.iter().position(|source| source.name == at.source)?;
        Some((PartitionId::of(SourceId(source as u16), at.partition)?, at.offset))
    };
    OffsetVector(at.iter().filter_map(place).collect())
}
