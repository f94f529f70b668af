//! Makes the requests of erasures, and checks in the end that the snapshots have lost their keys (PROTOCOLS X R3).

use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::shard::RangeSnapshot;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::erasure::{ErasureKey, ErasureRequest, ErasureSalt};
use featuregrid_protocol::manifest::SnapshotPart;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::{key, position};

use super::{EPOCH, SimWorld};

impl SimWorld<'_, '_> {
    pub(super) fn erasure_request(&mut self, users: &[u32], served: &Plan) -> ErasureRequest {
        let key = |user| ErasureKey { join_key: "user_id".to_owned(), value: format!("u{user}") };
        let keys = Vec::from_iter(users.iter().map(key));
        let salt = ErasureSalt([self.random.next(), self.random.next()]);
        let request = served.erasures.request(&keys, salt, EPOCH + Span(self.heap.now()));
        for key in keys {
            self.erasure_keys.insert(request.salt.digest(&key.join_key, key.value.as_bytes()), key);
        }
        request
    }

    pub(super) fn erased_by(&self, change: &ControlChange) -> Vec<ErasureKey> {
        let digests = change.erasure().into_iter().flat_map(|request| &request.digests);
        digests.map(|digest| self.erasure_keys[digest].clone()).collect()
    }

    /// Describes a part for whose deletion a server would still wait.
    pub(super) fn part_before_erasure(&self) -> Option<String> {
        let erasure = self.reference.latest()?.erasures.all().last()?.index;
        let is_older =
            |key: &ObjectKey| matches!(key, ObjectKey::Part(_, name) if SnapshotPart::erasure_in(name) < erasure);
        let (part, _) = self.store.objects().find(|(key, _)| is_older(key))?;
        Some(format!("{part} is from before erasure {erasure}"))
    }

    /// Whatever its name says, a part may have an erased key only because of later events.
    pub(super) fn search_parts(&mut self) -> Result<(), String> {
        let Some(plan) = self.reference.latest().filter(|plan| !plan.erasures.is_empty()).cloned() else {
            return Ok(());
        };
        for (part, object) in self.store.objects().filter(|(key, _)| matches!(key, ObjectKey::Part(..))) {
            let snapshot = RangeSnapshot::decode(&object.bytes).map_err(|error| format!("{part}: {error}"))?;
            let v = position::offsets(&snapshot.head.positions);
            for page in &snapshot.pages {
                let Some(view) = plan.views.iter().find(|view| view.id == page.view) else { continue };
                if !self.reference.has_entity(plan.index, &v, &view.name, &page.key).is_ok_and(|has| has) {
                    return Err(format!("{part} still has {:?} in {}", key::parts(&page.key), view.name));
                }
            }
            self.observer.mark("parts_searched");
        }
        Ok(())
    }
}
