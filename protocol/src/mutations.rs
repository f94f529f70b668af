//! Mutations: deliberate bugs in single rules, which tests and the simulator must detect.
//!
//! Unless their cargo feature is enabled, every check is the constant `false`.
//!
//! A prefix such as `A1` names the failure trace in docs/internals/protocols.md that the mutation reproduces. The
//! descriptions use the terms of that page and of docs/concepts/glossary.md.

use std::sync::atomic::{AtomicU32, Ordering};

macro_rules! mutations {
    ($($(#[$doc:meta])* $name:ident => $text:literal,)*) => {
        /// One rule that can be switched off.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u32)]
        pub enum Mutation { $($(#[$doc])* $name,)* }

        impl Mutation {
            /// All mutations, in the order of the protocols.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The name on the command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }
    };
}

mutations! {
    /// A generation restarts with the receiver.
    A1GenerationRestarts => "a1_generation_restarts",
    /// A log reader tags intervals that it decoded before `included_from`.
    A2IncludedFrom => "a2_included_from",
    /// A frame of an old generation moves the shared frontier.
    A3OldGeneration => "a3_old_generation",
    /// A replay frame with one range's rows carries the shared generation.
    A4ReplayShared => "a4_replay_shared",
    /// A restarted log reader starts from an offset without the partition's maximum event time.
    A5NoPrefixMax => "a5_no_prefix_max",
    /// The log reader uses placement instead of the subscription's set.
    A6StaleMap => "a6_stale_map",
    /// A new consumer does not compare the last record of its position.
    A7StartsUnchecked => "a7_starts_unchecked",
    /// A position does not take the last record from a frame.
    A8FrameLacksLast => "a8_frame_lacks_last",
    /// The positions in a lease lack their last records.
    A9LeaseLacksLast => "a9_lease_lacks_last",
    /// An end of the log below the position counts as a truncation.
    A10LowEndHalts => "a10_low_end_halts",
    /// A node resumes ingest after 2 s without a decision.
    B1HoldTimesOut => "b1_hold_times_out",
    /// The largest offset is reported instead of the next.
    B2ReportsLargest => "b2_reports_largest",
    /// A zombie's frame with the old index is applied past the activation offsets.
    B3ZombieIndex => "b3_zombie_index",
    /// A joining node ignores the prepared entry.
    B4JoinerIgnores => "b4_joiner_ignores",
    /// The manifests of dead owners are not read.
    B5DeadOwnerAhead => "b5_dead_owner_ahead",
    /// A partition discovered after the report is not held at 0.
    B6NewPartition => "b6_new_partition",
    /// A node that has applied rows past an activation continues without restoring.
    B7NoRestore => "b7_no_restore",
    /// Only the coordinator may abort.
    B8OnlyCoordinatorAborts => "b8_only_coordinator_aborts",
    /// The activation offsets ignore the previous activation.
    B9WithoutPrevious => "b9_without_previous",
    /// The format level is raised although a node has not confirmed that it reads the new level.
    B10UnconfirmedNode => "b10_unconfirmed_node",
    /// The manifests from before the hold are trusted although a node has ended since they were read.
    B11TrustsOldManifests => "b11_trusts_old_manifests",
    /// A release with an unknown outcome is treated as failed if the old nonce is read back.
    C1UnknownRelease => "c1_unknown_release",
    /// A commit with an unknown outcome treats its part as garbage.
    C2PartsDeleted => "c2_parts_deleted",
    /// The first delta after a promotion holds only pages that changed since.
    C3DirtySincePromotion => "c3_dirty_since_promotion",
    /// The node record advances a range while a commit of it is undecided.
    C4RecordOvertakes => "c4_record_overtakes",
    /// A successor uses the node record that it first read, not the one that it fenced.
    C5RecordOutsideFence => "c5_record_outside_fence",
    /// A claim ignores the node record of the range's previous owner.
    C6RecordIgnored => "c6_record_ignored",
    /// A commit may lower `v`.
    C7VRegresses => "c7_v_regresses",
    /// Holder and successor both count 3 s.
    C8EqualClocks => "c8_equal_clocks",
    /// A restarted node renews the lease of its old process.
    C9OldIncarnation => "c9_old_incarnation",
    /// A holder whose answer has lost against the fence answers again.
    C10AnswersFence => "c10_answers_fence",
    /// A holder does not answer when it is asked.
    C11IgnoresQuestion => "c11_ignores_question",
    /// A successor applies the rules of an earlier format level, whatever the version of the lease.
    C12RulesOfOwnLevel => "c12_rules_of_own_level",
    /// An ended lease is deleted although a manifest names its holder.
    C13DeletesNamedLease => "c13_deletes_named_lease",
    /// A replica answers reads before it has caught up.
    ReadWhileCatchingUp => "read_while_catching_up",
    /// A new owner has effects before its replica is restored.
    EffectsBeforeRestore => "effects_before_restore",
    /// An owner drains a range that is placed elsewhere.
    OwnedRangeDrains => "owned_range_drains",
    /// A replica is dropped while log readers still feed it.
    DropBeforeDetach => "drop_before_detach",
    /// The ranges of a restarted shard still count as serving.
    LostShardServes => "lost_shard_serves",
    /// A record becomes a dead letter because the schema registry does not answer.
    OutageIsUndecodable => "outage_is_undecodable",
    /// The registry's current schema is used instead of the stored one.
    RegistryBeforeStore => "registry_before_store",
    /// "Not found" is accepted from a registry that lacks the source's earlier schemas too.
    AnyRegistryIsTrusted => "any_registry_is_trusted",
    /// HTTP 412 is treated as retryable.
    LostTakenAsRetry => "lost_taken_as_retry",
    /// Duplicates are recognised by the largest offset seen.
    MaxOffsetDedup => "max_offset_dedup",
    /// An event id is dropped as soon as its partition passes the event time, without the allowed lateness.
    IdKeptTooShort => "id_kept_too_short",
    /// The offset limit for event ids is applied per frame, not per record.
    IdKeptByArrival => "id_kept_by_arrival",
    /// The tail edge of a window is one hop off.
    TailOffByOne => "tail_off_by_one",
    /// The tail edge of an exact window is rounded as that of any other.
    ExactNotCut => "exact_not_cut",
    /// T follows the wall clock instead of the events.
    TFromWallClock => "t_from_wall_clock",
    /// A late record advances the partition's maximum event time.
    LateMovesPrefix => "late_moves_prefix",
    /// A row of a late record is applied if it is not late itself, so a replay counts it twice.
    RowsAcceptedSingly => "rows_accepted_singly",
    /// The newest row of a record decides whether it is late, so a copy is accepted after its oldest id has expired.
    NewestRowDecidesLateness => "newest_row_decides_lateness",
    /// The rows of a record have the same place, so ties between them have no order.
    RowsSharePlace => "rows_share_place",
    /// A snapshot is taken at a torn `v`.
    TornSnapshot => "torn_snapshot",
    /// A tile is folded with the wrong hop.
    FoldWrongHop => "fold_wrong_hop",
    /// A window includes events at the evaluation time.
    HeadInclusive => "head_inclusive",
    /// A feature with `exclude_current` includes the triggering event.
    CurrentIncluded => "current_included",
    /// Raw rows are folded into tiles in arrival order instead of total order.
    RawByArrival => "raw_by_arrival",
    /// A number is rounded half up instead of half even.
    RoundHalfUp => "round_half_up",
    /// A null operand decides a conjunction or disjunction regardless of the other operands.
    NullDecides => "null_decides",
    /// A quotient is truncated instead of rounded.
    QuotientTruncated => "quotient_truncated",
    /// A product wraps around instead of being out of range.
    ProductWraps => "product_wraps",
    /// The local hour is computed in UTC.
    ZoneForgotten => "zone_forgotten",
    /// Lists order rows with equal timestamps by arrival instead of by the total order.
    ListsByArrival => "lists_by_arrival",
    /// The count of overflowed categories is lost when tiles are merged.
    OtherForgotten => "other_forgotten",
    /// Merged tiles stay in their cache after a late event or a fold has changed one of them.
    StaleMergeCache => "stale_merge_cache",
    /// A training set includes an event that became visible just after the requested time.
    TrainingSeesLater => "training_sees_later",
    /// A successor claims before the lease has expired.
    ClaimWithoutWaiting => "claim_without_waiting",
    /// A new owner sends from the offsets of its replica instead of the position of the sink.
    S1StartsAtState => "s1_starts_at_state",
    /// Queued records are sent after the rights to their range have ended.
    S2SendsWithoutRights => "s2_sends_without_rights",
    /// A range starts at the furthest position of any range.
    S4PositionOfOtherRange => "s4_position_of_other_range",
    /// A replica that is restored from before the position sends the rows that it applies again.
    S6StartsAtSnapshot => "s6_starts_at_snapshot",
    /// A backlog is applied without regard to sinks.
    S7NoPacing => "s7_no_pacing",
    /// Trigger rows of earlier definitions are ignored.
    S9OlderRowsIgnored => "s9_older_rows_ignored",
    /// A late event does not correct an interval that an earlier owner has closed.
    S10NoCorrection => "s10_no_correction",
    /// A cache gets the values at the time of a late event.
    S11CacheAtEventTime => "s11_cache_at_event_time",
    /// A duplicate event triggers a record.
    S12CopiesTrigger => "s12_copies_trigger",
    /// A new owner does not fence the producer of the previous one.
    S16NoFencing => "s16_no_fencing",
    /// An interval may close as late as the slack allows.
    S18WaitWholeSlack => "s18_wait_whole_slack",
    /// A range is removed from a stored resend when its owner begins it.
    S19ResendEndsEarly => "s19_resend_ends_early",
    /// Frames before the position of a sink wait for that sink.
    S20PacesBeforePosition => "s20_paces_before_position",
    /// A restored owner does not raise the generation of a position that the lost cluster has committed.
    S21KeepsLostVersion => "s21_keeps_lost_version",
    /// A restored sink adopts a position from after a resume that was lost.
    S22AdoptsLostBinding => "s22_adopts_lost_binding",
    /// A rebuilt view continues with the event ids of the view that it replaces.
    G1IdsNotHandedOver => "g1_ids_not_handed_over",
    /// A replica switches although its backfill is not complete.
    G2IncompleteReplica => "g2_incomplete_replica",
    /// A backfill frame is applied beyond the live offset of its range.
    G3PassesLive => "g3_passes_live",
    /// A range takes a backfill frame that begins after its position.
    G4FrameAfterGap => "g4_frame_after_gap",
    /// A frame of a cancelled backfill is applied to the views of the next one.
    G5CancelledFrame => "g5_cancelled_frame",
    /// A delta has only the event ids after the live offsets of the previous part.
    G6DeltaLacksIds => "g6_delta_lacks_ids",
    /// The switch does not wait for complete snapshots.
    G7SwitchBeforeDurable => "g7_switch_before_durable",
    /// A node reports for a split while a manifest of its ranges may still be written.
    H1ReportsWithPendingWrite => "h1_reports_with_pending_write",
    /// A child without a manifest is taken for a range that never had an owner.
    H2ChildStartsEmpty => "h2_child_starts_empty",
    /// The parts of a parent are deleted when its first child no longer names them.
    H3DeletesPartsOfSibling => "h3_deletes_parts_of_sibling",
    /// The sinks of a child ignore the position of its parent.
    H4SinkIgnoresParent => "h4_sink_ignores_parent",
    /// A successor derives a child without the positions in the lease of the parent's owner.
    H5ChildLacksIdlePositions => "h5_child_lacks_idle_positions",
    /// After the allowed lateness has grown, ids that had expired count again where they are still in memory.
    G15ExpiredIdsReturn => "g15_expired_ids_return",
    /// A count of an entity without events is null in a joined view.
    J3MissingIsNull => "j3_missing_is_null",
    /// A read before the `keep` of a table is out of range, also for a row that has not changed.
    J7LimitOfWholeTable => "j7_limit_of_whole_table",
    /// The loader of a derived source continues after a segment whose name was taken, as if it had written that.
    L1ContinuesAfterSuccessor => "l1_continues_after_successor",
    /// The loader of a derived source starts without the maximum event time of the parent.
    L2NoMaximum => "l2_no_maximum",
    /// The copy of a record that the parent's views rejected counts in a derived source, beside the original.
    L3CopiesReplay => "l3_copies_replay",
    /// A derived partition switches to new definitions where its own log ends.
    L5OwnActivation => "l5_own_activation",
    /// A new derived partition starts without the maximum event time of its parent.
    L6StartsWithoutMaximum => "l6_starts_without_maximum",
    /// A lookup includes its own event.
    L7IncludesEvent => "l7_includes_event",
    /// A lookup reads whatever state the node has.
    L8AnyState => "l8_any_state",
    /// A lookup that is out of range is null.
    L10OutOfRangeIsNull => "l10_out_of_range_is_null",
    /// The offsets of a parent do not stand for those of its derived sources.
    L11OwnOffsets => "l11_own_offsets",
    /// Records that were copied beyond an activation start no repair.
    L12TrustsOldSegment => "l12_trusts_old_segment",
    /// A live lookup sees the changes of rows that were made after its event.
    L17SeesLaterChange => "l17_sees_later_change",
    /// The list of one field of a sequence skips the records in which it is null.
    Q1NullLosesPlace => "q1_null_loses_place",
    /// A text in a record ends at its first comma, as if commas separated the fields.
    Q2FieldsSeparated => "q2_fields_separated",
    /// The merge of two lists breaks a tie of times or ranks by tile.
    Q3TiesByTile => "q3_ties_by_tile",
    /// A feature counts exactly up to the limit of another one over the same values.
    Q4SharedLimit => "q4_shared_limit",
    /// The key of an entity without join keys is taken for a null key.
    Q9KeylessIsNull => "q9_keyless_is_null",
    /// A loader continues at its offsets, however long ago it has read the topic.
    T2NeverCompares => "t2_never_compares",
    /// A loader whose segment has a taken name appends it after the other one.
    T3AppendsAfterSuccessor => "t3_appends_after_successor",
    /// Every version has the timestamp of its record.
    T5ProducerClock => "t5_producer_clock",
    /// The version that was loaded last replaces those with later times.
    T6LastLoadedWins => "t6_last_loaded_wins",
    /// A delta follows a part that lacks a deletion which has been dropped.
    T7DeltaLacksDeletion => "t7_delta_lacks_deletion",
    /// A comparison also copies the earlier records of a key.
    T8CopiesOldRecords => "t8_copies_old_records",
    /// A comparison deletes the rows that retention has removed from the topic.
    T17RetentionDeletes => "t17_retention_deletes",
    /// A record that repeats its row retracts nothing, like one without `before`.
    U1TrustsRepeat => "u1_trusts_repeat",
    /// A loader takes the old record from a replica, although it has written a newer one.
    U2StaleRecord => "u2_stale_record",
    /// A row that was in the future at its load is retracted.
    U3RetractsFuture => "u3_retracts_future",
    /// A retraction has the time of the new row.
    U4RetractsAtNewTime => "u4_retracts_at_new_time",
    /// A change looks for the tile of its row in a page that is not folded.
    U5UnfoldedTile => "u5_unfolded_tile",
    /// A page whose last row is retracted counts as empty, so a delta lacks it.
    U6DropsEmptyPage => "u6_drops_empty_page",
    /// A view of changing rows keeps its columns when its measures change.
    U8KeepsColumns => "u8_keeps_columns",
    /// As happened, a change counts from the event time of its row.
    U9ByEventTime => "u9_by_event_time",
    /// A row from before an erasure is applied after the switch.
    X1AppliesErasedRow => "x1_applies_erased_row",
    /// An entity that was evicted at an erasure returns.
    X2EvictedReturns => "x2_evicted_returns",
    /// Deltas continue a base from before an erasure.
    X3DeltaOnOldBase => "x3_delta_on_old_base",
    /// Backfills read erased records.
    X4ReadsErased => "x4_reads_erased",
    /// A loader takes the records of an erased key from its source again.
    X5LoadsErased => "x5_loads_erased",
    /// The rows of a source with `row_key` are not deleted before an erasure.
    X8KeepsRows => "x8_keeps_rows",
    /// A replica skips a gap from its own position, although its snapshot has another one.
    M1ReplicaSkips => "m1_replica_skips",
    /// Another topic gets the offsets directly after the stored positions.
    M2ReusesOffsets => "m2_reuses_offsets",
    /// The feed of a resumed partition does not begin anew.
    M3FeedContinues => "m3_feed_continues",
    /// A source is resumed although a snapshot has advanced since its place was found.
    M4LateSnapshot => "m4_late_snapshot",
    /// A range is restored from a manifest that was read before the snapshot from which its source was resumed.
    M5OldSnapshot => "m5_old_snapshot",
    /// The leader epochs of a mirror are compared with those of the original topic.
    M6ComparesEpochs => "m6_compares_epochs",
    /// A successor counts both a former dead letter and its replayed copy.
    M7CountsReplays => "m7_counts_replays",
    /// The definitions may shorten the time for which event ids are known.
    M8ForgetsIdsSooner => "m8_forgets_ids_sooner",
    /// A fault, not a bug: a shard of a real node accepts no rows for some seconds, which the cluster must tolerate.
    StalledShard => "stalled_shard",
}

impl Mutation {
    /// Whether tests must detect this mutation. The others are faults that the cluster must tolerate.
    #[must_use]
    pub fn breaks_a_rule(self) -> bool {
        self != Self::StalledShard
    }
}

/// Whether this build can enable mutations and crash points. Code tests this constant instead of the cargo feature, so
/// that every build checks all of it; the optimizer removes the rest.
pub const AVAILABLE: bool = cfg!(feature = "plants");

/// The discriminant of the enabled mutation, or `u32::MAX` for none.
static CHOSEN: AtomicU32 = AtomicU32::new(u32::MAX);

/// Whether the mutation is enabled; always false unless [`AVAILABLE`].
#[inline]
#[must_use]
pub fn enabled(mutation: Mutation) -> bool {
    AVAILABLE && CHOSEN.load(Ordering::Relaxed) == mutation as u32
}

/// Enables one mutation for the whole process, or none. No other test may run beside one that calls this.
pub fn choose(mutation: Option<Mutation>) {
    CHOSEN.store(mutation.map_or(u32::MAX, |mutation| mutation as u32), Ordering::Relaxed);
}
