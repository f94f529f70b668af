//! The flags with which `training-set` and `eval` choose their rows and labels.

use std::path::PathBuf;

use anyhow::Context as _;
use featuregrid_actors::training::TrainingMode;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use featuregrid_training::TrainingOptions;
use featuregrid_training::checks::HistoryChecks;
use featuregrid_training::event_spine::EventSpine;
use featuregrid_training::labels::TrainingLabel;
use featuregrid_training::selection::FeatureSelection;
use featuregrid_training::spine::{OwnEvent, parse_time};

#[derive(Debug, clap::Args)]
pub(super) struct SpineArguments {
    /// The spine: a table of the entities and times to compute features for. Specify a file or folder, either local or
    /// in a bucket (s3://, gs://, az://).
    ///
    /// Columns are the join keys, `as_of`, request values, and any others, which are copied. A training set also reads
    /// `tokens`, `token` or `known_at`.
    #[arg(long, required_unless_present = "spine_from")]
    pub(super) spine: Option<PathBuf>,
    /// Build the spine from this source instead of reading it from --spine. Each event becomes one row, which contains
    /// the event's declared fields.
    #[arg(long, value_name = "SOURCE", conflicts_with_all = ["spine", "as_of_column"])]
    spine_from: Option<String>,
    /// With --spine-from, whether a row's features include the event that the row was created from [default: exclude].
    #[arg(long, value_enum, conflicts_with = "spine")]
    own_event: Option<OwnEvent>,
    /// With --spine-from, create rows only for events at or after this time. Earlier events still contribute to the
    /// features.
    #[arg(long, value_name = "TIME", conflicts_with = "spine")]
    from: Option<String>,
    /// With --spine-from, create rows only for events before this time.
    #[arg(long, value_name = "TIME", conflicts_with = "spine")]
    until: Option<String>,
    /// With --spine-from, create rows only for events that meet this condition, for example 'amount > 0'.
    #[arg(long = "where", value_name = "CONDITION", conflicts_with = "spine")]
    condition: Option<String>,
    /// Add a label column, as NAME=VIEW:FEATURE; may be repeated. The label is the feature's value over a rolling
    /// window that starts, rather than ends, at the row's time.
    ///
    /// The label is null until its source is complete beyond the end of that window.
    #[arg(long = "label", value_name = "NAME=VIEW:FEATURE")]
    pub(super) labels: Vec<String>,
    /// Confirm that the events used for labels are complete up to this time. Use this flag if the events end earlier
    /// only because the source was idle [default: the end of the event history, or the newest event in the files].
    #[arg(long, value_name = "TIME", requires = "labels")]
    labels_until: Option<String>,
    /// Confirm that the events used for labels are complete during a quiet period, such as a holiday; may be repeated.
    ///
    /// A gap in that period then does not make labels null, and a dip in volume causes no warning. For example:
    /// fraud=2026-12-24T00:00:00Z..2026-12-28T00:00:00Z
    #[arg(long, value_name = "NAME=FROM..UNTIL", requires = "labels")]
    labels_complete: Vec<String>,
}

impl SpineArguments {
    /// `None` if the spine is a file.
    pub(super) fn of_events<'a>(
        &'a self,
        selection: FeatureSelection<'a>,
        known: Option<TrainingMode>,
        checks: HistoryChecks,
        options: &TrainingOptions,
    ) -> anyhow::Result<Option<EventSpine<'a>>> {
        let Some(source) = &self.spine_from else { return Ok(None) };
        Ok(Some(EventSpine {
            source,
            own_event: self.own_event.unwrap_or(OwnEvent::Exclude),
            from: time("--from", self.from.as_deref(), options)?,
            until: time("--until", self.until.as_deref(), options)?,
            condition: self.condition.as_deref(),
            selection,
            known,
            checks,
        }))
    }

    pub(super) fn labels(
        &self,
        definitions: &DefinitionSet,
        plan: &Plan,
        options: &TrainingOptions,
    ) -> anyhow::Result<Vec<TrainingLabel>> {
        let parsed = self.labels.iter().map(|label| TrainingLabel::parse(label, definitions, plan));
        let mut labels = parsed.collect::<anyhow::Result<Vec<_>>>()?;
        let zone = options.notation.zone.as_deref();
        for period in &self.labels_complete {
            TrainingLabel::confirm(&mut labels, period, zone).with_context(|| format!("--labels-complete {period}"))?;
        }
        Ok(labels)
    }

    pub(super) fn labels_until(&self, options: &TrainingOptions) -> anyhow::Result<Option<Timestamp>> {
        time("--labels-until", self.labels_until.as_deref(), options)
    }
}

fn time(flag: &'static str, text: Option<&str>, options: &TrainingOptions) -> anyhow::Result<Option<Timestamp>> {
    text.map(|text| parse_time(text, options.notation.zone.as_deref()).context(flag)).transpose()
}
