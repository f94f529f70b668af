//! Reports the status of each erasure. The status is read from the object store, so that all nodes give the same
//! answer.
//!
//! An erasure is identified by its index in the control log. Each node stores its progress as two such indexes:
//! `passed`, the last erasure whose offsets its replicas have reached, and `cleaned`, the last whose records are gone
//! from its data folder. An *absent* node is a former member that is not live now.

use std::sync::Arc;

use featuregrid_actors::erasure::{ErasureMember, ErasureState, earlier_erasure_warning, lost_key_warning};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation};
use featuregrid_protocol::shared::SharedList;
use featuregrid_protocol::wire::v1;

use super::{ErasureService, records};

/// A cached status in which all erasures are complete, which saves store requests when the console polls. The cache is
/// valid until the erasures or the live nodes change.
#[derive(Clone, Default)]
pub(super) struct SettledErasures {
    live: Vec<Incarnation>,
    erasures: Vec<v1::ErasureStatus>,
}

impl ErasureService {
    pub(crate) async fn status(&self) -> Result<v1::GetErasuresResponse, ClassifiedError> {
        let plan = self.services.plans.latest();
        let erasures = self.statuses(plan.erasures.all()).await?;
        let join_keys = plan.sources.erasable_keys().into_iter().map(String::from).collect();
        let mut warnings = self.tables.erasure_warnings().await;
        warnings.extend(plan.erasure_rules().lost_join_keys().into_iter().map(lost_key_warning));
        if self.services.plans.format_level() >= FormatLevel::ERASED_IN_REDIS {
            warnings.extend(earlier_erasure_warning(&plan));
        }
        Ok(v1::GetErasuresResponse {
            complete: erasures.iter().all(|status| status.complete),
            erasures,
            warnings,
            join_keys,
        })
    }

    async fn statuses(&self, all: &SharedList<Arc<Erasure>>) -> Result<Vec<v1::ErasureStatus>, ClassifiedError> {
        let services = &self.services;
        let live = records::live_incarnations(services);
        let settled = self.settled.lock().clone();
        // Erasures are only ever added, so the same number means the same erasures.
        let is_cache_valid = settled.live == live && settled.erasures.len() == all.len();
        if all.is_empty() || is_cache_valid {
            return Ok(settled.erasures);
        }

        let store_progress = records::read(services, ObjectKey::ErasureProgress).await?.unwrap_or_default();
        let state = ErasureState { store: store_progress, live: records::live_members(services).await? };
        let absent = records::absent_members(services).await?;
        let erasures = Vec::from_iter(all.iter().map(|erasure| status_of(erasure, &state, &absent)));

        // Do not cache a status with absent nodes: one may start, confirm the erasure and stop between two calls.
        if erasures.iter().all(|status| status.complete && status.absent_nodes.is_empty()) {
            *self.settled.lock() = SettledErasures { live, erasures: erasures.clone() };
        }
        Ok(erasures)
    }

    /// Whether all live nodes have recorded that they have applied the records before an erasure.
    pub(super) async fn is_passed(&self, erasure: ControlIndex) -> bool {
        records::live_members(&self.services)
            .await
            .is_ok_and(|live| live.iter().all(|member| member.progress.passed >= erasure))
    }
}

fn status_of(
    Erasure { index, request, .. }: &Erasure,
    state: &ErasureState,
    absent: &[ErasureMember],
) -> v1::ErasureStatus {
    v1::ErasureStatus {
        control_index: index.0,
        keys: request.digests.len() as u32,
        complete: state.complete() >= *index,
        pending: state.pending(*index).into_iter().map(String::from).collect(),
        absent_nodes: absent
            .iter()
            .filter(|member| member.progress.cleaned < *index)
            .map(|member| member.name.clone())
            .collect(),
        time_micros: request.time.0,
        problems: state.problems(*index),
    }
}
