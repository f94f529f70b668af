//! Schedules the sweeps of [`featuregrid_archive::janitor`], each of which deletes one kind of expired object from the
//! object store. Only the *coordinator*, the node that owns the first key range, runs them.
//!
//! Each sweep has its own schedule, so that a long sweep does not delay the others. A new control entry (a change of
//! the definitions or a backfill) interrupts a sweep, which is then retried without waiting for the next interval.

use std::sync::Arc;
use std::time::Duration;

use featuregrid_archive::janitor::{JanitorSweep, RetentionSettings, SweepError, SweepKind};
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_protocol::time::Span;
use futures_util::future::join_all;

use crate::services::NodeServices;

/// How often a sweep that is due checks whether it may run. The check makes no request.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The first pause is short, so that a changed retention setting takes effect soon after the start. The pause then
/// doubles up to the usual interval.
const FIRST_PAUSE: Duration = Duration::from_secs(2);

pub(crate) struct JanitorTask {
    pub(crate) services: Arc<NodeServices>,
    pub(crate) settings: RetentionSettings,
    pub(crate) interval: Span,
}

impl JanitorTask {
    pub(crate) fn start(self) -> TaskHandle {
        // The counters exist from the start, so that a scrape sees their first increase.
        for kind in SweepKind::ALL {
            self.services.metrics.janitor.of(kind.name());
        }
        tasks::spawn(TaskKind::Janitor, Arc::new(self), |janitor| async move {
            join_all(SweepKind::ALL.map(|kind| janitor.repeat(kind))).await;
        })
    }

    async fn repeat(&self, kind: SweepKind) {
        let interval = self.interval.to_duration();
        let meters = self.services.metrics.janitor.of(kind.name());
        // `follows_setting` is true if a retention setting decides what this sweep deletes.
        let mut pause = if kind.follows_setting() { FIRST_PAUSE } else { interval };

        loop {
            tokio::time::sleep(pause).await;
            pause = interval.min(2 * pause);

            let on_deleted = |objects: usize| _ = meters.deleted.inc_by(objects as u64);
            loop {
                match self.sweep(kind, &on_deleted).await {
                    Ok(()) => {
                        meters.completed.inc();
                        break;
                    }
                    Err(SweepError::Failed(error)) => {
                        tracing::warn!(kind = kind.name(), %error, "cannot delete old objects; trying again later");
                        meters.failed.inc();
                        break;
                    }
                    // The sweep is still due, so try again soon.
                    Err(SweepError::Superseded) => clock::next_tick(CHECK_INTERVAL).await,
                }
            }
        }
    }

    /// Runs one sweep. Fails with `Superseded` if this node is not the coordinator, or a control entry is activated
    /// meanwhile.
    async fn sweep(&self, kind: SweepKind, on_deleted: &(dyn Fn(usize) + Sync)) -> Result<(), SweepError> {
        let services = &*self.services;
        let activations = services.plans.history();
        let is_current =
            || services.is_coordinator() && services.plans.history().latest().index == activations.latest().index;
        if !is_current() {
            return Err(SweepError::Superseded);
        }

        let sweep = JanitorSweep {
            kind,
            store: &services.objects,
            settings: self.settings,
            now: clock::wall(),
            level: services.plans.format_level(),
            activations: &activations,
            durable: &|| services.durable(),
            is_current: &is_current,
            on_deleted,
        };
        sweep.run().await
    }
}
