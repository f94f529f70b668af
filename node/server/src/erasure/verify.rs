//! Verifies an erasure by searching the object store, all live nodes, Redis and the control log for its keys. The
//! search does not rely on the recorded progress.
//!
//! Data is *found* if it belongs to one of the keys. A *mention* is the text of a key in other data, which an erasure
//! does not remove.

use std::collections::BTreeMap;

use featuregrid_actors::erasure::CheckedKeys;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::ClassifiedError;
use featuregrid_erasure::{ErasureFindings, MentionSearch};
use featuregrid_protocol::backfill::BackfillEnd;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::wire::v1;
use futures_util::future::join_all;

use super::checks::require_level;
use super::{ErasureService, objects, records};
use crate::services::LiveMember;

/// The maximum length of each list in the reply, so that the reply fits into a message.
const LISTED_MAX: usize = 2_000;

impl ErasureService {
    /// Checks the keys, and searches for them (`docs/internals/protocols.md`, section X, rule R7).
    pub(crate) async fn verify(&self, keys: &[ErasureKey]) -> Result<v1::VerifyErasureResponse, ClassifiedError> {
        require_level(&self.services)?;
        let checked = CheckedKeys::to_search(&self.services.plans.latest(), keys).map_err(ClassifiedError::invalid)?;
        Ok(self.search_everywhere(checked).await)
    }

    async fn search_everywhere(&self, CheckedKeys { keys, mut warnings }: CheckedKeys) -> v1::VerifyErasureResponse {
        let _permit = self.searches.acquire().await;
        let node_searches =
            join_all(self.services.live_members().into_iter().map(|member| self.search_node(member, &keys)));
        let store_search = objects::search(&self.services, &keys);
        let redis_search = self.sinks.search_redis(&keys);
        let (mut all, node_findings, in_redis, absent) =
            tokio::join!(store_search, node_searches, redis_search, records::absent_members(&self.services));

        all.merge(in_redis);
        for findings in node_findings {
            all.merge(findings);
        }
        all.merge(self.search_control_log(&keys));
        match absent.map(|absent| Vec::from_iter(absent.into_iter().map(|node| node.name)).join(", ")) {
            Ok(names) if names.is_empty() => {}
            Ok(names) => warnings.push(format!("the data folders of nodes that are down were not searched: {names}")),
            Err(error) => all.problems.push(format!("cannot list the nodes: {error}")),
        }
        let plan = self.services.plans.latest();
        for source in all.keyless_sources.iter().filter_map(|source| plan.source(*source)) {
            warnings.push(format!(
                "source `{}` has stored updates from which Debezium omitted the join key; they do not belong to any key, so no erasure removes them",
                source.name
            ));
        }

        all.problems.truncate(LISTED_MAX);
        v1::VerifyErasureResponse {
            found: places(all.found),
            mentions: places(all.mentions),
            not_changed: self.not_changed().map(String::from).into(),
            problems: all.problems,
            warnings,
        }
    }

    /// The places that an erasure does not cover, which the reply lists as a reminder.
    fn not_changed(&self) -> [&'static str; 5] {
        [
            "Kafka topics, including those of sinks and dead letters",
            match self.sinks.erases_in_redis() {
                true => "the destinations of sinks, except for each Redis that a sink still writes to",
                false => "Redis, and other destinations of sinks",
            },
            "source files of tables and imports, and exported training sets",
            "bucket versions, and copies of the object store",
            "freed disk blocks",
        ]
    }

    /// Searches one node. There is no deadline, because a data folder may be large. If the node dies, keepalives close
    /// the connection.
    async fn search_node(&self, LiveMember { name, peer }: LiveMember, keys: &[ErasureKey]) -> ErasureFindings {
        // The member without a peer is this node.
        let Some(peer) = peer else { return self.local.search(keys).await };
        peer.search(keys).await.unwrap_or_else(|error| ErasureFindings {
            problems: vec![format!("node {name} was not searched: {error}; check `featuregrid members`")],
            ..ErasureFindings::default()
        })
    }

    /// Looks for the keys in the error messages of failed backfills. Such a message may quote rejected input, and
    /// control entries are never rewritten.
    fn search_control_log(&self, keys: &[ErasureKey]) -> ErasureFindings {
        let plans = &self.services.plans;
        let search = MentionSearch::new(keys);
        let mut findings = ErasureFindings::default();
        for active in plans.history().iter().filter_map(|activation| plans.entry(activation.index)) {
            if let ControlChange::EndBackfill { end: BackfillEnd::Failed(why), .. } = &active.entry.change
                && search.is_in(why.text_for(QuotationPolicy::Show).as_bytes())
            {
                findings.add_mentions(ObjectKey::Control(active.entry.index), 1);
            }
        }
        findings
    }
}

fn places(counts: BTreeMap<String, u64>) -> Vec<v1::ErasurePlace> {
    let mut places = Vec::from_iter(counts.into_iter().map(|(place, count)| v1::ErasurePlace { place, count }));
    if places.len() > LISTED_MAX {
        let rest = places.split_off(LISTED_MAX);
        let count = rest.iter().map(|place| place.count).sum();
        places.push(v1::ErasurePlace { place: format!("{} more places", rest.len()), count });
    }
    places
}
