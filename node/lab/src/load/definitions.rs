//! Fetches the current and previous definitions from a running cluster, and compiles them into the same plans that the
//! nodes use.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::client::AuthorizedChannel;
use featuregrid_protocol::control::{ControlDecision, ControlEntry};
use featuregrid_protocol::definition::ControlLogCompiler;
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
use featuregrid_server::client::NodeChannel;
use featuregrid_server::tls::NodeDialer;
use tonic::client::GrpcService;
use tonic::codegen::{Body, Bytes, StdError};
use tonic::transport::Endpoint;

/// A node that takes longer is skipped.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The definitions in force.
pub struct ServedDefinitions {
    /// The compiled definitions. The plan depends on all earlier versions, not only on `text`.
    pub plan: Plan,
    pub text: String,
    pub level: FormatLevel,
    /// Whether the definitions are reduced to what a caller with limited rights may see. The plan then has no imports
    /// or coverage.
    pub is_partial: bool,
}

impl ServedDefinitions {
    pub async fn fetch(client: &mut AdminClient<NodeChannel>) -> anyhow::Result<Self> {
        let versions = FetchedVersions::fetch(client).await?;
        let plan = Plan::clone(&versions.history()?.latest().plan);
        let FetchedVersions { text, level, is_partial, .. } = versions;
        Ok(Self { plan, text, level, is_partial })
    }
}

/// All versions with their activation offsets, from the first node that responds.
pub async fn fetch(dial: &NodeDialer, addresses: &[String]) -> anyhow::Result<ActivationHistory> {
    let mut why = String::new();
    for address in addresses {
        let mut client = admin_client(dial, address, REQUEST_TIMEOUT)?;
        match FetchedVersions::fetch(&mut client).await {
            Ok(versions) => return versions.history().cloned(),
            Err(error) => why = format!(": {address}: {error:#}"),
        }
    }
    bail!("no node returns its definitions{why}")
}

/// Creates an admin client in which `timeout` limits both connecting and each call.
pub(super) fn admin_client(
    dial: &NodeDialer,
    address: &str,
    timeout: Duration,
) -> anyhow::Result<AdminClient<AuthorizedChannel>> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).with_context(|| address.to_owned())?;
    Ok(AdminClient::new(dial.authorized_lazy(&endpoint.connect_timeout(timeout).timeout(timeout))))
}

/// Compiles pages of versions as the nodes did.
#[derive(Default)]
struct FetchedVersions {
    compiler: ControlLogCompiler,
    history: Option<ActivationHistory>,
    /// The text of the last version.
    text: String,
    level: FormatLevel,
    is_partial: bool,
}

impl FetchedVersions {
    async fn fetch<T>(client: &mut AdminClient<T>) -> anyhow::Result<Self>
    where
        T: GrpcService<
                tonic::body::Body,
                ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
            >,
    {
        let mut versions = Self::default();
        let mut next_page = Some(0);
        while let Some(first) = next_page {
            let reply = client.get_definitions(GetDefinitionsRequest::page_from(first)).await;
            next_page = versions.add(reply.map_err(ClassifiedError::from)?.into_inner())?;
        }
        Ok(versions)
    }

    /// Compiles the versions of one page. Returns where the next page begins, if there is one.
    fn add(&mut self, page: GetDefinitionsResponse) -> anyhow::Result<Option<u64>> {
        self.level = FormatLevel(page.format_level).max(FormatLevel::ONE);
        self.is_partial = page.is_partial;
        let next_page = page.next_page;

        for version in page.into_versions() {
            let previous = self.history.as_ref().map(|history| &*history.latest().plan);
            let plan = Arc::new(if self.is_partial {
                definition::compile_part(&version.text)?
            } else {
                plan_of(&mut self.compiler, &version, previous)?
            });
            match &mut self.history {
                Some(history) => {
                    history.activate(ControlIndex(version.control_index), offsets(&plan, &version.at), plan)
                }
                None => self.history = Some(ActivationHistory::new(plan)),
            }
            self.text = version.text;
        }
        Ok(next_page)
    }

    fn history(&self) -> anyhow::Result<&ActivationHistory> {
        self.history.as_ref().context("the cluster has no definitions")
    }
}

/// Compiles one version from its control log entry and the decision that activated the entry.
fn plan_of(compiler: &mut ControlLogCompiler, version: &Definitions, previous: Option<&Plan>) -> anyhow::Result<Plan> {
    // Earlier releases send only the text and the coverage.
    if version.entry.is_empty() {
        let index = ControlIndex(version.control_index);
        let plan = definition::compile(&version.text, "definitions of the cluster", previous, index)?;
        let coverage = version.coverage.iter().filter_map(|start| coverage(&plan, start)).collect();
        return Ok(Plan { coverage, ..plan });
    }

    let (level, at) =
        codec::decode::<ControlDecision>(&version.decision)?.activation().context("a version is not active")?;
    let mut entry: ControlEntry = codec::decode(&version.entry)?;
    // An empty text in the entry means `version.text`.
    if entry.change.definitions().is_empty() {
        entry.change.definitions_mut().clone_from(&version.text);
    }
    if let Some(target) = entry.change.target_definitions_mut().filter(|target| target.is_empty()) {
        *target = compiler.intern(&version.text);
    }

    let plan = compiler.next_plan(previous, &entry, level, &at)?;
    // If the texts differ, the metadata was amended after the activation.
    Ok(if entry.change.definitions() == version.text {
        plan
    } else {
        definition::amended(&plan, &version.text, plan.index)
    })
}

fn coverage(plan: &Plan, start: &v1::CoverageStart) -> Option<CoverageStart> {
    Some(CoverageStart {
        since: ControlIndex(start.control_index),
        source: plan.sources.id_of(&start.source)?,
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
