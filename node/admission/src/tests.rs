//! Tickets and replies together. Futures are polled by hand, so nothing depends on time.

use std::cell::Cell;
use std::future::{pending, ready};
use std::time::{Duration, Instant};

use featuregrid_actors::host::AnswerCharge;
use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;

use super::*;

const MIB: usize = 1 << 20;
const HOUR: Duration = Duration::from_secs(3600);
type ReadResult = Result<(), ReadRefusal>;

/// Admission control with one turn, and 8 MiB for large replies.
fn admission() -> Arc<ReadAdmission> {
    ReadAdmission::new(AdmissionLimits::new(1, 1, 32 * MIB))
}

fn unsent_reply(admission: &Arc<ReadAdmission>, connection: &Arc<UnsentReplies>, bytes: usize) -> ReplyBody {
    let ticket = admission.ticket(ReadClass::Client, HOUR);
    ReplyBody::new(vec![7; bytes], ReplyProtocol::Grpc, &ticket, Arc::clone(connection))
}

#[test]
fn peers_count_against_clients_and_have_slots_beyond_theirs() {
    let admission = admission();
    let tickets =
        [ReadClass::Peer, ReadClass::Client, ReadClass::Peer, ReadClass::Peer].map(|it| admission.ticket(it, HOUR));
    assert_eq!(tickets.each_ref().map(|it| it.receive(10).is_ok()), [true, false, true, false]);
    drop(tickets);
    assert_eq!(admission.status(), AdmissionStatus { in_flight: 0, reply_bytes: 0, refused: [2, 0, 0, 0, 0, 0] });
}

#[tokio::test]
async fn turn_goes_to_a_peer_first_and_never_to_an_expired_read() {
    let admission = admission();
    let [first, client, peer] =
        [ReadClass::Client, ReadClass::Client, ReadClass::Peer].map(|it| admission.ticket(it, HOUR));
    let work = || ready(ReadResult::Ok(()));
    assert_eq!(admission.ticket(ReadClass::Client, Duration::ZERO).run(work).await, Err(ReadRefusal::Expired));
    assert_eq!(first.run(pending::<ReadResult>).now_or_never(), None);
    let mut waiting = [&client, &peer].map(|it| Box::pin(it.run(work)));
    assert_eq!(waiting.each_mut().map(|it| it.now_or_never()), [None, None]);
    first.end_turn();
    assert_eq!(waiting.each_mut().map(|it| it.now_or_never()), [None, Some(Ok(()))]);
    assert_eq!(waiting[0].as_mut().now_or_never(), Some(Ok(())));
}

#[tokio::test]
async fn read_that_outgrows_the_free_memory_waits_and_lets_small_ones_pass() {
    let admission = admission();
    let attempts = Cell::new(0);
    let read = async |bytes: usize| {
        let ticket = admission.ticket(ReadClass::Client, HOUR);
        let attempt = || async {
            attempts.set(attempts.get() + 1);
            ticket.reserve(100, ReplySize { fixed: 24, variable_max: MIB - 24, list_max: 0 })?;
            AnswerCharge::new(Some(ticket.clone())).raise_to(bytes).then_some(()).ok_or(ReadRefusal::Memory)
        };
        ticket.run(attempt).await
    };
    let unsent = unsent_reply(&admission, &Arc::default(), 9 * MIB);
    let mut large = Box::pin(read(MIB));
    assert_eq!([large.as_mut().now_or_never(), read(1000).now_or_never()], [None, Some(Ok(()))]);
    drop(unsent);
    assert_eq!((large.await, attempts.get()), (Ok(()), 3));
    assert_eq!(read(8 * MIB + 1).await, Err(ReadRefusal::TooLarge { bytes_max: 8 * MIB, fitting: 8 }));
    assert_eq!(admission.status().reply_bytes, 0);
}

#[tokio::test]
async fn stuck_reply_is_dropped_while_another_of_its_connection_goes_on() {
    let admission = admission();
    let connection = Arc::default();
    let [mut stuck, mut moving] = [(); 2].map(|()| unsent_reply(&admission, &connection, MIB));
    let in_transport = stuck.frame().await;
    for is_short in [false; 10].into_iter().chain([true]) {
        assert!(admission.status().reply_bytes > 2 * MIB);
        moving.frame().await;
        assert!(!connection.check(&admission, is_short, Instant::now()));
    }
    assert_eq!(stuck.collect().await.unwrap().trailers().unwrap()["grpc-status"], "14");
    assert_eq!(moving.collect().await.unwrap().trailers().unwrap()["grpc-status"], "0");
    assert_eq!((1..).find(|_| connection.check(&admission, true, Instant::now())), Some(8));
    drop(in_transport);
    assert_eq!(admission.status(), AdmissionStatus { in_flight: 0, reply_bytes: 0, refused: [0, 0, 0, 0, 1, 0] });
}
