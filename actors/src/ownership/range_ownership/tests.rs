//! Tests of claims, commits and transfers of one range, including trace C1 and the transfer deadlines.
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::limits::{
    MOVE_CUT_MAX, MOVE_RECLAIM_AFTER, MOVE_RESEND_EVERY, MOVED_HINT, STORE_RETRY_AFTER,
};
use featuregrid_protocol::node_record::NodeRecord;
use featuregrid_protocol::position::PartitionPosition;

use super::*;
use crate::ownership::script::*;
use crate::ports::{ObjectKey, PutOutcome, StoreRequest};

fn range() -> RangeId {
    RangeId::split_evenly(4)[1]
}

fn me() -> Incarnation {
    incarnation(1, 1)
}

fn successor() -> Incarnation {
    incarnation(2, 1)
}

struct Script {
    ownership: RangeOwnership,
    store: ScriptedStore,
    now: MonotonicTime,
    leased: bool,
    v0: OffsetVector,
    fenced: FencedNodes,
}

impl Script {
    fn new() -> Self {
        let ownership = RangeOwnership::new(range(), me(), RequestIdAllocator::new(1, 1), NonceGenerator::new(1));
        let v0 = v(&[(0, 5)]);
        let fenced = FencedNodes::new();
        Self { ownership, store: ScriptedStore::default(), now: ms(0), leased: true, v0, fenced }
    }

    /// Calls the state machine without serving its store requests.
    fn act<T>(
        &mut self,
        act: impl FnOnce(&mut RangeOwnership, OwnershipContext, &mut Vec<OwnershipEffect>) -> T,
    ) -> (T, Vec<OwnershipEffect>) {
        let now = self.now;
        let leased = self.leased;
        let index = ControlIndex(0);
        let context = OwnershipContext {
            may_cut: true,
            may_reconcile: true,
            now,
            leased,
            fenced: &self.fenced,
            v0: &self.v0,
            index,
        };
        let mut out = Vec::new();
        (act(&mut self.ownership, context, &mut out), out)
    }

    fn tick(&mut self) -> Vec<OwnershipEffect> {
        self.act(|ownership, context, out| ownership.advance(context, out)).1
    }

    fn later(&mut self, span: featuregrid_protocol::time::Span) -> Vec<OwnershipEffect> {
        self.now = self.now + span;
        self.tick()
    }

    fn reply(&mut self, reply: &StoreReply) -> Vec<OwnershipEffect> {
        let (awaited, out) = self.act(|ownership, context, out| ownership.reply(context, reply, out));
        assert!(awaited);
        out
    }

    fn receive(&mut self, from: Incarnation, message: OwnershipMessage) -> Vec<OwnershipEffect> {
        self.act(|ownership, context, out| ownership.receive(context, from, &message, out)).1
    }

    /// Serves store requests until none are left; returns the other effects.
    fn serve(&mut self, effects: Vec<OwnershipEffect>) -> Vec<OwnershipEffect> {
        let mut seen = other_effects(&effects);
        let mut open = requests(&effects);
        while let Some(request) = open.pop() {
            let reply = self.store.answer(&request);
            let out = self.reply(&reply);
            seen.extend(other_effects(&out));
            open.extend(requests(&out));
        }
        seen
    }

    fn manifest(&self) -> Manifest {
        self.store.read(&ObjectKey::Manifest(range())).unwrap()
    }

    /// Owned in epoch 1.
    fn owned() -> Self {
        let mut script = Self::new();
        script.ownership.set_desired(true);
        let effects = script.tick();
        let seen = script.serve(effects);
        assert_eq!(seen, [OwnershipEffect::Promote { range: range(), manifest: Arc::new(script.manifest()) }]);
        assert_eq!((script.ownership.role(), script.ownership.may_act()), (RangeRole::Owner, true));
        script
    }

    /// The target has caught up; there is no final snapshot yet.
    fn cutting() -> Self {
        let mut script = Self::owned();
        script.ownership.set_desired(false);
        let (given, out) = script.act(|ownership, context, out| ownership.transfer(context, successor(), out));
        assert_eq!(given, Ok(()));
        let prepare = OwnershipMessage::Prepare { range: range(), epoch: Epoch(1) };
        assert_eq!(out, [OwnershipEffect::Send { to: successor(), message: prepare }]);
        assert_eq!(script.catching_up(0), [], "the local offsets are not known yet");
        script.ownership.applied(v(&[(0, 1_500)]));
        // Too far behind, then close enough.
        assert_eq!(script.catching_up(499), []);
        assert_eq!(script.catching_up(500), [OwnershipEffect::Cut { range: range() }]);
        assert!(script.ownership.may_act() && !script.ownership.may_advance_idle());
        script
    }

    fn catching_up(&mut self, next: u64) -> Vec<OwnershipEffect> {
        self.receive(successor(), OwnershipMessage::CatchingUp { range: range(), epoch: Epoch(1), v: v(&[(0, next)]) })
    }

    /// The final snapshot is uploaded and the release is pending.
    fn releasing() -> (Self, StoreRequest) {
        let mut script = Self::cutting();
        let (cut, out) =
            script.act(|ownership, context, out| ownership.commit_and_release(context, snapshot(1_500), out));
        assert_eq!(cut, Ok(()));
        let reply = script.store.answer(&request(&out));
        assert!(script.ownership.may_act(), "effects continue during the upload");
        let out = script.reply(&reply);
        assert_eq!((&out[0], script.ownership.may_act()), (&OwnershipEffect::StopEffects { range: range() }, false));
        let release = request(&out[1..]);
        assert_eq!(body::<Manifest>(&release).released_to, Some(successor()));
        (script, release)
    }

    fn released() -> Self {
        let (mut script, release) = Self::releasing();
        let reply = script.store.answer(&release);
        let out = script.reply(&reply);
        let want = [
            OwnershipEffect::Committed { range: range(), epoch: Epoch(1), v: v(&[(0, 1_500)]) },
            OwnershipEffect::Demote { range: range(), epoch: Epoch(1), to: Some(successor()) },
            released_message(),
        ];
        assert_eq!(out, want);
        assert_eq!((script.ownership.role(), script.ownership.hint()), (RangeRole::Standby, Some(successor())));
        script
    }
}

fn released_message() -> OwnershipEffect {
    OwnershipEffect::Send { to: successor(), message: OwnershipMessage::Released { range: range(), epoch: Epoch(1) } }
}

fn moved() -> OwnershipEffect {
    OwnershipEffect::Moved { range: range(), to: successor() }
}

fn cancelled() -> OwnershipEffect {
    OwnershipEffect::Send { to: successor(), message: OwnershipMessage::Cancelled { range: range(), epoch: Epoch(1) } }
}

fn snapshot(next: u64) -> EncodedSnapshot {
    let positions = [(PartitionId(0), PartitionPosition::start(next))].into();
    EncodedSnapshot {
        positions,
        index: ControlIndex(0),
        since: None,
        replaces_deltas: false,
        erasure: ControlIndex(0),
        part: Arc::from(&b"pages"[..]),
    }
}

#[test]
fn commit_requires_a_lease_and_no_pending_write() {
    let mut script = Script::owned();
    let (done, out) = script.act(|ownership, context, out| ownership.commit(context, snapshot(9), out));
    assert_eq!(done, Ok(()));
    let (second, _) = script.act(|ownership, context, out| ownership.commit(context, snapshot(9), out));
    assert_eq!(second, Err(CommitError::Undecided(range())));
    assert!(script.ownership.may_act(), "effects continue while a plain commit is pending");
    let seen = script.serve(out);
    assert_eq!(seen, [OwnershipEffect::Committed { range: range(), epoch: Epoch(1), v: v(&[(0, 9)]) }]);
    assert_eq!(script.manifest().parts.len(), 1);
    script.leased = false;
    let (refused, _) = script.act(|ownership, context, out| ownership.commit(context, snapshot(10), out));
    assert_eq!(refused, Err(CommitError::NotLeased(range())));
}

#[test]
fn owner_is_demoted_if_the_manifest_names_another() {
    let mut script = Script::owned();
    let stored = Manifest { epoch: Epoch(2), owner: Some(successor()), ..script.manifest() };
    script.store.put(ObjectKey::Manifest(range()), &stored);
    let (_, out) = script.act(|ownership, context, out| ownership.commit(context, snapshot(9), out));
    let seen = script.serve(out);
    assert_eq!(seen, [OwnershipEffect::Demote { range: range(), epoch: Epoch(1), to: Some(successor()) }]);
    assert_eq!((script.ownership.role(), script.ownership.has_duplicate_process()), (RangeRole::None, false));
}

#[test]
fn foreign_write_with_own_incarnation_reveals_a_duplicate_process() {
    let mut script = Script::owned();
    let stored = Manifest { nonce: featuregrid_protocol::ids::Nonce(5), ..script.manifest() };
    script.store.put(ObjectKey::Manifest(range()), &stored);
    let (_, out) = script.act(|ownership, context, out| ownership.commit(context, snapshot(9), out));
    script.serve(out);
    assert!(script.ownership.has_duplicate_process());
}

#[test]
fn an_index_in_force_is_written_without_state() {
    let mut script = Script::owned();
    let context = |fenced, v0| OwnershipContext {
        may_cut: true,
        may_reconcile: true,
        now: ms(1),
        leased: true,
        fenced,
        v0,
        index: ControlIndex(4),
    };
    let mut out = Vec::new();
    script.ownership.advance(context(&FencedNodes::new(), &v(&[])), &mut out);
    let written: Manifest = body(&request(&out));
    assert_eq!(written.index, ControlIndex(4));
    assert_eq!(written.positions, script.manifest().positions);
}

#[test]
fn c4_the_record_waits_for_the_manifest_and_the_manifest_repeats_the_record() {
    let mut script = Script::owned();
    assert!(script.ownership.may_advance_idle());
    assert_eq!(script.ownership.recorded(), None);
    script.ownership.advance_idle(&snapshot(40).positions);
    assert_eq!(script.ownership.recorded().map(|manifest| &manifest.positions), Some(&snapshot(40).positions));
    // A snapshot behind the node record is refused, like one behind the manifest.
    let (behind, _) = script.act(|ownership, context, out| ownership.commit(context, snapshot(39), out));
    assert!(matches!(behind, Err(CommitError::Behind { want: 40, .. })), "{behind:?}");
    let mut out = Vec::new();
    let fenced = FencedNodes::new();
    let v0 = v(&[]);
    let context = OwnershipContext {
        may_cut: true,
        may_reconcile: true,
        now: ms(1),
        leased: true,
        fenced: &fenced,
        v0: &v0,
        index: ControlIndex(1),
    };
    script.ownership.advance(context, &mut out);
    assert_eq!(body::<Manifest>(&request(&out)).positions, snapshot(40).positions);
    assert!(!script.ownership.may_advance_idle(), "its outcome is not certain");
    script.serve(out);
    assert!(script.ownership.may_advance_idle());
    assert_eq!(script.ownership.recorded(), None, "the manifest includes the record");
}

#[test]
fn transfer_ends_with_the_targets_claim_and_a_hint() {
    let mut script = Script::released();
    let claimed = OwnershipMessage::Claimed { range: range(), epoch: Epoch(2) };
    assert_eq!(script.receive(successor(), claimed), [moved()]);
    script.now = script.now + MOVED_HINT + featuregrid_protocol::time::Span(-1);
    assert_eq!(script.tick(), []);
    assert_eq!(script.ownership.hint(), Some(successor()));
    script.now = script.now + featuregrid_protocol::time::Span(1);
    assert_eq!(script.tick(), [OwnershipEffect::Forget { range: range() }]);
    assert_eq!((script.ownership.role(), script.ownership.hint()), (RangeRole::None, None));
}

#[test]
fn losing_the_range_ends_its_transfer() {
    let (mut script, release) = Script::releasing();
    let stored = Manifest { epoch: Epoch(2), owner: Some(successor()), ..script.manifest() };
    script.store.put(ObjectKey::Manifest(range()), &stored);
    let seen = script.serve(vec![OwnershipEffect::Store(release)]);
    assert_eq!(seen, [OwnershipEffect::Demote { range: range(), epoch: Epoch(1), to: Some(successor()) }]);
    assert!(script.ownership.outgoing_transfer().is_none(), "the transfer ends with the ownership");
}

#[test]
fn a_range_that_has_just_moved_may_come_back() {
    let mut script = Script::released();
    let claimed = OwnershipMessage::Claimed { range: range(), epoch: Epoch(2) };
    assert_eq!(script.receive(successor(), claimed), [moved()]);
    let prepare = |epoch| OwnershipMessage::Prepare { range: range(), epoch: Epoch(epoch) };
    assert_eq!(script.receive(successor(), prepare(1)), [], "an old message");
    assert!(script.receive(successor(), prepare(2)).contains(&OwnershipEffect::StandBy { range: range() }));
    assert_eq!((script.ownership.role(), script.ownership.hint()), (RangeRole::Standby, None));
}

#[test]
fn c1_release_with_unknown_outcome_is_retried_with_effects_stopped() {
    let (mut script, release) = Script::releasing();
    script.reply(&put(&release, PutOutcome::Unknown));
    // The same request is retried indefinitely, and effects stay stopped.
    for _ in 0..100 {
        let again = request(&script.later(STORE_RETRY_AFTER));
        assert_eq!(body::<Manifest>(&again), body::<Manifest>(&release));
        assert_eq!(condition(&again), condition(&release));
        assert!(!script.ownership.may_act());
        assert_eq!(other_effects(&script.reply(&put(&again, PutOutcome::Unknown))), []);
    }
    assert!(script.now > ms(0) + MOVE_CUT_MAX);
    // It landed long ago: the range is released, not resumed.
    script.store.answer(&release);
    let again = request(&script.later(STORE_RETRY_AFTER));
    let seen = script.serve(vec![OwnershipEffect::Store(again)]);
    assert_eq!(seen[1], OwnershipEffect::Demote { range: range(), epoch: Epoch(1), to: Some(successor()) });
}

#[test]
fn transfer_is_cancelled_if_the_final_snapshot_times_out() {
    let mut script = Script::cutting();
    assert_eq!(script.later(MOVE_CUT_MAX + featuregrid_protocol::time::Span(-1)), []);
    let out = script.later(featuregrid_protocol::time::Span(1));
    assert_eq!(out, [cancelled(), OwnershipEffect::CancelCut { range: range() }]);
    assert_eq!((script.ownership.role(), script.ownership.may_act()), (RangeRole::Owner, true));
}

#[test]
fn range_is_reclaimed_from_an_unresponsive_target() {
    let mut script = Script::released();
    let out = script.later(MOVE_RECLAIM_AFTER);
    let seen = script.serve(out);
    let back = script.manifest();
    assert_eq!((back.epoch, back.owner), (Epoch(2), Some(me())));
    assert_eq!(
        other_effects(&seen),
        [released_message(), OwnershipEffect::Promote { range: range(), manifest: Arc::new(back) }]
    );
    assert!(script.ownership.may_act());
}

#[test]
fn range_is_not_reclaimed_after_the_target_claimed_it() {
    let mut script = Script::released();
    let stored = Manifest { epoch: Epoch(2), owner: Some(successor()), released_to: None, ..script.manifest() };
    script.store.put(ObjectKey::Manifest(range()), &stored);
    let out = script.later(MOVE_RECLAIM_AFTER);
    assert_eq!(other_effects(&script.serve(out)), [released_message(), moved()]);
    assert_eq!((script.ownership.role(), script.ownership.hint()), (RangeRole::Standby, Some(successor())));
    assert_eq!(script.manifest(), stored);
}

#[test]
fn target_catches_up_and_claims() {
    let mut script = Script::new();
    let owned = Manifest { owner: Some(incarnation(3, 1)), ..Script::owned().manifest() };
    script.store.put(ObjectKey::Manifest(range()), &owned);
    let prepare = OwnershipMessage::Prepare { range: range(), epoch: Epoch(1) };
    script.ownership.applied(v(&[(0, 30)]));
    let report = OwnershipMessage::CatchingUp { range: range(), epoch: Epoch(1), v: v(&[(0, 30)]) };
    let report = OwnershipEffect::Send { to: incarnation(3, 1), message: report };
    let out = script.receive(incarnation(3, 1), prepare.clone());
    assert_eq!(out, [OwnershipEffect::StandBy { range: range() }], "offsets from before the transfer are not reported");
    assert_eq!((script.ownership.role(), script.ownership.may_act()), (RangeRole::Standby, false));
    assert_eq!(script.receive(incarnation(3, 1), prepare), []);
    script.ownership.applied(v(&[(0, 30)]));
    assert_eq!(script.later(MOVE_RESEND_EVERY), [report]);
    let released = Manifest { owner: None, released_to: Some(me()), ..owned };
    script.store.put(ObjectKey::Manifest(range()), &released);
    let out = script.receive(incarnation(3, 1), OwnershipMessage::Released { range: range(), epoch: Epoch(1) });
    let seen = script.serve(out);
    let manifest = Arc::new(script.manifest());
    assert_eq!((manifest.epoch, manifest.owner), (Epoch(2), Some(me())));
    let claimed = OwnershipMessage::Claimed { range: range(), epoch: Epoch(2) };
    let confirmation = OwnershipEffect::Send { to: incarnation(3, 1), message: claimed };
    assert_eq!(seen, [confirmation.clone(), OwnershipEffect::Promote { range: range(), manifest }]);
    // The former owner did not receive the message.
    assert_eq!(
        script.receive(incarnation(3, 1), OwnershipMessage::Released { range: range(), epoch: Epoch(1) }),
        [confirmation]
    );
}

#[test]
fn target_claims_if_the_source_crashes_after_the_release() {
    let mut script = Script::new();
    script.receive(successor(), OwnershipMessage::Prepare { range: range(), epoch: Epoch(1) });
    let released = Manifest { owner: None, released_to: Some(me()), ..Script::owned().manifest() };
    script.store.put(ObjectKey::Manifest(range()), &released);
    let out = script.later(RECONCILE_EVERY);
    script.serve(out);
    assert_eq!(script.ownership.role(), RangeRole::Owner);
}

#[test]
fn cancelled_target_leaves_standby() {
    let mut script = Script::new();
    script.receive(successor(), OwnershipMessage::Prepare { range: range(), epoch: Epoch(1) });
    let out = script.receive(successor(), OwnershipMessage::Cancelled { range: range(), epoch: Epoch(1) });
    assert_eq!(out, [OwnershipEffect::LeaveStandby { range: range() }]);
    assert_eq!(script.ownership.role(), RangeRole::None);
}

#[test]
fn refused_claim_notifies_the_target_of_a_release() {
    let mut script = Script::new();
    let released = Manifest { owner: None, released_to: Some(successor()), ..Script::owned().manifest() };
    script.store.put(ObjectKey::Manifest(range()), &released);
    script.ownership.set_desired(true);
    let out = script.tick();
    assert_eq!(script.serve(out), [released_message()]);
    assert_eq!(script.ownership.blocked_by(), Some(successor()));
    // Once the target is fenced, the range is free and is claimed immediately.
    assert_eq!(script.tick(), []);
    script.fenced.insert(successor(), NodeRecord::default());
    let out = script.tick();
    script.serve(out);
    assert_eq!(script.ownership.role(), RangeRole::Owner);
}

#[test]
fn invalid_transfers_are_refused() {
    let mut script = Script::owned();
    let (here, _) = script.act(|ownership, context, out| ownership.transfer(context, me(), out));
    assert_eq!(here, Err(TransferError::TargetIsSelf(range())));
    let mut cutting = Script::cutting();
    let (twice, _) = cutting.act(|ownership, context, out| ownership.transfer(context, incarnation(3, 1), out));
    assert_eq!(twice, Err(TransferError::InProgress(range())));
    let (nothing, _) = Script::new().act(|ownership, context, out| ownership.transfer(context, successor(), out));
    assert_eq!(nothing, Err(TransferError::NotOwner(range())));
}
