//! The state of each erasure, from the store, so that all nodes answer alike.

use std::sync::Arc;

use featuregrid_actors::erasure::{ErasureMember, ErasureState, lost_key_warning};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::ids::{ControlIndex, Incarnation};
use featuregrid_protocol::shared::SharedList;
use featuregrid_protocol::wire::v1;

use super::{ErasureService, records};

/// A status in which all is complete. It holds until the erasures or the live nodes change, and the console polls it.
#[derive(Clone, Default)]
pub(super) struct SettledErasures {
    live: Vec<Incarnation>,
    erasures: Vec<v1::ErasureStatus>,
}

impl ErasureService {
    pub(crate) async fn status(&self) -> Result<v1::GetErasuresResponse, ClassifiedError> {
        let plan = self.services.plans.latest();
        let erasures = self.statuses(plan.erasures.all()).await?;
        let join_keys = plan.erasable_keys().into_iter().map(String::from).collect();
        let mut warnings = self.tables.erasure_warnings().await;
        warnings.extend(plan.lost_join_keys().into_iter().map(lost_key_warning));
        Ok(v1::GetErasuresResponse { complete: erasures.iter().all(|it| it.complete), erasures, warnings, join_keys })
    }

    async fn statuses(&self, all: &SharedList<Arc<Erasure>>) -> Result<Vec<v1::ErasureStatus>, ClassifiedError> {
        let services = &self.services;
        let live = records::live_incarnations(services);
        let settled = self.settled.lock().clone();
        if all.is_empty() || settled.live == live && settled.erasures.len() == all.len() {
            return Ok(settled.erasures);
        }
        let store = records::read(services, ObjectKey::ErasureProgress).await?.unwrap_or_default();
        let state = ErasureState { store, live: records::live_members(services).await? };
        let absent = records::absent_members(services).await?;
        let erasures = Vec::from_iter(all.iter().map(|erasure| status_of(erasure, &state, &absent)));
        // An absent node may come, confirm and go between two calls.
        if erasures.iter().all(|it| it.complete && it.absent_nodes.is_empty()) {
            *self.settled.lock() = SettledErasures { live, erasures: erasures.clone() };
        }
        Ok(erasures)
    }

    /// Whether all live nodes have recorded that they have applied the records before an erasure.
    pub(crate) async fn is_passed(&self, erasure: ControlIndex) -> bool {
        records::live_members(&self.services)
            .await
            .is_ok_and(|live| live.iter().all(|it| it.progress.passed >= erasure))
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
        absent_nodes: absent.iter().filter(|it| it.progress.cleaned < *index).map(|it| it.name.clone()).collect(),
        time_micros: request.time.0,
        problems: state.problems(*index),
    }
}
