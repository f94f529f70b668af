//! Compares the end of an import with the events of the topic, so that none falls between the two.

use std::ops::ControlFlow;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::{Span, Timestamp};

use super::context::{BackfillContext, ChangeError};
use super::event_times::{TopicEvent, TopicEventVisitor};
use super::past::PastEvents;

const HOUR: Span = Span::seconds(3600);

#[derive(Clone, Copy, Debug)]
pub struct ImportSeam {
    pub until: Timestamp,
    /// The time of the newest row in the files, also from `until` on.
    pub newest_row: Timestamp,
    /// No event that the topic and the event history lack is newer.
    pub newest_missing: Timestamp,
    /// Whether the topic has an event after the newest row and before `until`.
    pub files_end_early: bool,
    /// Events of the topic in the hour before `until`. Incomplete if the files end early.
    pub last_hour_events: u64,
}

impl ImportSeam {
    /// The latest `until` that is certain to be safe, if there is such a bound.
    #[must_use]
    pub fn safe_until(&self) -> Option<Timestamp> {
        self.files_end_early.then(|| self.newest_row + Span::TICK)
    }

    /// The interval in which events would be missing, and what to do.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        let Self { until, newest_row, newest_missing, .. } = *self;
        let advice = "or add --allow-gap";
        match self.safe_until() {
            _ if until <= newest_missing => Some(format!(
                "events from {until} to {newest_missing} may be missing, because the topic has deleted them; export files that reach further, and set --until after {newest_missing}, {advice}"
            )),
            Some(safe) if safe > newest_missing => Some(format!(
                "events from {newest_row} to {until} would be missing, because the files end there and the topic has more; set --until to {safe}, {advice}"
            )),
            Some(_) => Some(format!(
                "events from {newest_row} to {until} would be missing, because the files end there and the topic has more; export files that reach beyond {newest_missing}, {advice}"
            )),
            None => None,
        }
    }
}

impl BackfillContext {
    /// Reads the events of a source from shortly before the end of the files until none can be before `until`.
    pub async fn examine_seam(
        &self,
        served: &Plan,
        id: SourceId,
        until: Timestamp,
        newest_row: Timestamp,
        allow_gap: bool,
    ) -> Result<ImportSeam, ChangeError> {
        let source = &served.sources[usize::from(id.0)];
        let past = PastEvents::list(self, served).await?;
        let all = past.find((id, source), Timestamp::MIN, true).await?;
        let newest_missing = all.values().map(|it| it.newest_missing).fold(source.past.newest_deleted, Timestamp::max);
        let seam = ImportSeam { until, newest_row, newest_missing, files_end_early: false, last_hour_events: 0 };
        let scan = SeamScan { seam, lateness_horizon: source.lateness_horizon() };
        Ok(self.scan_event_times(served, id, newest_row.min(until - HOUR), allow_gap, scan).await?.seam)
    }
}

struct SeamScan {
    seam: ImportSeam,
    lateness_horizon: Span,
}

impl TopicEventVisitor for SeamScan {
    fn visit(&mut self, TopicEvent { time, max, .. }: TopicEvent) -> ControlFlow<()> {
        let seam = &mut self.seam;
        if time < seam.until {
            seam.files_end_early |= time > seam.newest_row;
            seam.last_hour_events += u64::from(time >= seam.until - HOUR);
        }
        let is_decided = seam.files_end_early || max - self.lateness_horizon >= seam.until;
        if is_decided { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}
