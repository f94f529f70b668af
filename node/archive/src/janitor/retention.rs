//! The retention rule of every kind of object. A new kind does not compile until it has one.

use featuregrid_actors::ports::ObjectKey;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionRule {
    /// The janitor deletes the object.
    Swept(SweepKind),
    /// The ownership engine deletes the object, because only the engine knows what snapshot manifests refer to
    /// (docs/internals/protocols.md, protocol C).
    ByOwnership,
    /// Deleted by `dlq replay`, when neither the topic nor a dead letter has the offsets any more.
    ByReplays,
    /// There is one object per cluster, range, partition, topic, sink or node name, so their number does not grow over
    /// time.
    FixedNumber,
    /// The object is never deleted, because past records cannot be interpreted without it. Only a user's change or a
    /// repair adds such objects.
    Permanent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SweepKind {
    /// History files are deleted after `history.keep`.
    History,
    /// Log segments are deleted an hour after they were written, if the history and all snapshots have passed them.
    Segments,
    /// Imports are deleted a day after they were replaced.
    Imports,
    /// The stored lookups of past events are deleted a day after they were replaced.
    Fills,
    /// Health profiles are deleted after `health.keep`.
    Health,
    /// Sink files are deleted after `sinks.keep_files`.
    SinkFiles,
    /// The dead letters of sinks are deleted after `sinks.keep_dead_letters`.
    SinkDeadLetters,
}

impl RetentionRule {
    #[must_use]
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn of(key: &ObjectKey) -> Self {
        match key {
            ObjectKey::History(_) => Self::Swept(SweepKind::History),
            ObjectKey::Segment(..) | ObjectKey::DerivedSegment(..) | ObjectKey::Bundle(..) => {
                Self::Swept(SweepKind::Segments)
            }
            ObjectKey::Import(..) => Self::Swept(SweepKind::Imports),
            ObjectKey::LookupBlock(..) | ObjectKey::FillIndex(..) => Self::Swept(SweepKind::Fills),
            ObjectKey::Health(..) => Self::Swept(SweepKind::Health),
            ObjectKey::SinkFile(..) => Self::Swept(SweepKind::SinkFiles),
            ObjectKey::SinkDeadLetters(..) => Self::Swept(SweepKind::SinkDeadLetters),
            ObjectKey::Part(..) | ObjectKey::Lease(_) => Self::ByOwnership,
            ObjectKey::ReplayMarks(..) => Self::ByReplays,
            ObjectKey::Control(_)
            | ObjectKey::Decision(_)
            | ObjectKey::Schema(_)
            | ObjectKey::TopicSchema(..)
            | ObjectKey::SchemaUse(..) => Self::Permanent,
            ObjectKey::StartOffset(_)
            | ObjectKey::Topic(_)
            | ObjectKey::LogEnds
            | ObjectKey::HistoryCoverage
            | ObjectKey::HistoryStarts
            | ObjectKey::HistoryCompaction
            | ObjectKey::FirstBacklog
            | ObjectKey::Manifest(_)
            | ObjectKey::Bookmark(_)
            | ObjectKey::SinkPositions(_)
            | ObjectKey::SinkResend(_)
            | ObjectKey::NodeName(_)
            | ObjectKey::HealthReference
            | ObjectKey::Usage
            | ObjectKey::ErasureProgress
            | ObjectKey::NodeErasure(_)
            | ObjectKey::Restores
            | ObjectKey::CopyRecord => Self::FixedNumber,
        }
    }
}

impl SweepKind {
    pub const ALL: [Self; 7] = [
        Self::History,
        Self::Segments,
        Self::Imports,
        Self::Fills,
        Self::Health,
        Self::SinkFiles,
        Self::SinkDeadLetters,
    ];

    /// The label in metrics and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::History => "history",
            Self::Segments => "segments",
            Self::Imports => "imports",
            Self::Fills => "fills",
            Self::Health => "health",
            Self::SinkFiles => "sink_files",
            Self::SinkDeadLetters => "sink_dead_letters",
        }
    }

    /// Whether a running backfill may read or reuse objects that would otherwise be due.
    pub(super) fn waits_for_backfills(self) -> bool {
        matches!(self, Self::History | Self::Segments | Self::Imports | Self::Fills)
    }

    /// Whether a retention setting decides what is due.
    #[must_use]
    pub fn follows_setting(self) -> bool {
        matches!(self, Self::History | Self::Health | Self::SinkFiles | Self::SinkDeadLetters)
    }
}
