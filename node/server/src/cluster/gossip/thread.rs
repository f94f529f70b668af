//! The gossip thread, which finds the members of the cluster and detects their failures.
//!
//! In the SWIM protocol, members probe each other and pass on what they learn. The library foca implements the protocol
//! without I/O. This thread passes it datagrams and due timers, and then performs what foca has queued in `runtime`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::placement::MemberLiveness;
use featuregrid_base::entropy;
use featuregrid_base::tasks::ThreadCancellation;
use featuregrid_protocol::ids::Incarnation;
use foca::{AccumulatingRuntime, Config, Foca, NoCustomBroadcast, PeriodicParams, PostcardCodec, State, Timer};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::keyring::SEAL_BYTES;
use super::{GossipProfile, GossipSettings, MemberId, Seeds};
use crate::telemetry::watchdog::WatchedLoop;

/// Below the MTU of common networks.
const DATAGRAM_BYTES: usize = 1400;
/// Maximum time between checks for a cancellation.
const WAIT_MAX: Duration = Duration::from_millis(50);
/// Interval of announcements to the seeds, which heal a partitioned cluster.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while no other member is known.
const ANNOUNCE_INTERVAL_ALONE: Duration = Duration::from_millis(200);
/// How long members that are down are remembered.
const REMEMBER_DEAD: Duration = Duration::from_secs(300);

fn config(profile: GossipProfile) -> Config {
    // All four are in milliseconds.
    let (period, rtt, suspect, gossip) = match profile {
        GossipProfile::Fast => (250, 80, 600, 50),
        GossipProfile::Mid => (500, 150, 1500, 100),
    };
    // `MIN` is 1, so `MIN.saturating_add(n)` builds the non-zero number n + 1 without an unwrap.
    let three = NonZeroUsize::MIN.saturating_add(2);
    let periodic = |millis, num_members| Some(PeriodicParams { frequency: Duration::from_millis(millis), num_members });
    Config {
        probe_period: Duration::from_millis(period),
        probe_rtt: Duration::from_millis(rtt),
        num_indirect_probes: three,
        max_transmissions: NonZeroU8::MIN.saturating_add(9),
        suspect_to_down_after: Duration::from_millis(suspect),
        remove_down_after: Some(REMEMBER_DEAD),
        max_packet_size: NonZeroUsize::MIN.saturating_add(DATAGRAM_BYTES - SEAL_BYTES - 1),
        notify_down_members: true,
        periodic_announce: periodic(5_000, NonZeroUsize::MIN),
        periodic_announce_to_down_members: periodic(5_000, NonZeroUsize::MIN),
        periodic_gossip: periodic(gossip, three),
    }
}

pub(super) struct GossipLoop {
    settings: GossipSettings,
    seeds: Seeds,
    foca: Foca<MemberId, PostcardCodec, StdRng, NoCustomBroadcast>,
    runtime: AccumulatingRuntime<MemberId>,
    /// Ordered by due time, then by insertion.
    timers: BTreeMap<(Instant, u64), Timer<MemberId>>,
    /// The number of timers scheduled so far, which makes their keys unique.
    timers_scheduled: u64,
    /// When the next announcement to the seeds is due.
    next_announcement: Instant,
    last_members: Vec<(MemberId, MemberLiveness)>,
}

impl GossipLoop {
    pub(super) fn new(settings: GossipSettings, seeds: Seeds) -> Self {
        let random = StdRng::seed_from_u64(entropy::number());
        let foca = Foca::new(settings.me.clone(), config(settings.profile), random, PostcardCodec);
        let timers = BTreeMap::new();
        let runtime = AccumulatingRuntime::new();
        Self {
            settings,
            seeds,
            foca,
            runtime,
            timers,
            timers_scheduled: 0,
            next_announcement: Instant::now(),
            last_members: Vec::new(),
        }
    }

    pub(super) fn run(mut self, cancellation: &ThreadCancellation) {
        let mut buffer = [0; DATAGRAM_BYTES];
        let watched = WatchedLoop::of_this_thread(&[]);
        while !cancellation.is_cancelled() {
            watched.mark_iteration();
            self.announce();
            self.receive(&mut buffer);
            self.fire_due_timers();
            self.notify_listener();
        }

        let result = self.foca.leave_cluster(&mut self.runtime);
        self.flush_effects(result);
    }

    fn fire_due_timers(&mut self) {
        while let Some(first) = self.timers.first_entry() {
            let (due, _) = *first.key();
            if due > Instant::now() {
                return;
            }
            let timer = first.remove();
            let result = self.foca.handle_timer(timer, &mut self.runtime);
            self.flush_effects(result);
        }
    }

    /// Waits for a datagram, but not past the next timer.
    fn receive(&mut self, buffer: &mut [u8]) {
        let until_next_timer = match self.timers.keys().next() {
            Some((due, _)) => due.saturating_duration_since(Instant::now()),
            None => WAIT_MAX,
        };
        let wait = until_next_timer.clamp(Duration::from_millis(1), WAIT_MAX);

        let received =
            self.settings.socket.set_read_timeout(Some(wait)).and_then(|()| self.settings.socket.recv(buffer));
        match received {
            Ok(length) => {
                // A datagram that fails to decrypt is not from this cluster.
                if let Some(message) = self.settings.keyring.open(self.settings.cluster, &buffer[..length]) {
                    let result = self.foca.handle_data(&message, &mut self.runtime);
                    self.flush_effects(result);
                }
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            // An undeliverable datagram surfaces as an error of the next call.
            Err(error) => tracing::trace!(%error, "gossip"),
        }
    }

    /// Announces this node to the seeds, so that a new or partitioned cluster merges.
    fn announce(&mut self) {
        if self.next_announcement > Instant::now() {
            return;
        }
        let every = if self.foca.num_members() == 0 { ANNOUNCE_INTERVAL_ALONE } else { ANNOUNCE_INTERVAL };
        self.next_announcement = Instant::now() + every;

        let seeds = self.seeds.lock().clone();
        for address in seeds {
            // Only the address of a seed is known, so the rest of its identity is a placeholder.
            let seed = MemberId { incarnation: Incarnation::default(), address, joined: 0 };
            let result = self.foca.announce(seed, &mut self.runtime);
            self.flush_effects(result);
        }
    }

    /// Logs the error of a foca call, sends the datagrams that it produced, and schedules its timers.
    fn flush_effects(&mut self, result: Result<(), foca::Error>) {
        if let Err(error) = result {
            tracing::trace!(%error, "gossip");
        }

        while let Some((to, message)) = self.runtime.to_send() {
            let sealed = self.settings.keyring.seal(self.settings.cluster, &message);
            // The protocol tolerates lost datagrams.
            let _ = self.settings.socket.send_to(&sealed, to.address);
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.timers_scheduled += 1;
            self.timers.insert((Instant::now() + after, self.timers_scheduled), timer);
        }
        // Discard foca's notifications, because `notify_listener` compares the whole member list.
        while self.runtime.to_notify().is_some() {}
    }

    /// Notifies the listener if the member list has changed.
    fn notify_listener(&mut self) {
        let liveness = |state| match state {
            State::Alive => MemberLiveness::Alive,
            State::Suspect => MemberLiveness::Suspect,
            State::Down => MemberLiveness::Down,
        };
        let members = self.foca.iter_membership_state();
        let current: Vec<(MemberId, MemberLiveness)> =
            members.map(|member| (member.id().clone(), liveness(member.state()))).collect();
        if current != self.last_members {
            self.last_members.clone_from(&current);
            (self.settings.listener)(current);
        }
    }
}
