//! Tests that answers keep their entity, view and token on their way through other nodes.

use featuregrid_actors::shard::ViewReading;
use featuregrid_protocol::codec::{decode, encode};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueStatus};

use super::*;

const VIEWS: usize = 2;

/// Differs for each entity and view. The views have different numbers of results.
fn reading(entity: usize, view: usize) -> ViewReading {
    let values = [Value::Text(format!("{entity}/{view}").into()), Value::Int(entity as i128)];
    let reading = |value| FeatureReading {
        value,
        status: ValueStatus::Present,
        inexact_input: false,
        partial_coverage: entity == 1,
        rounded: false,
    };
    ViewReading {
        evaluation_time: Timestamp(entity as i64),
        edge: EdgePrecision::Exact,
        readings: values.into_iter().take(1 + view).map(reading).collect(),
        index: ControlIndex(3),
        newest_event: Some(Timestamp(view as i64)),
        range: RangeId::WHOLE,
    }
}

/// A reply as e8495e68 declares it.
#[derive(Serialize, Deserialize)]
enum ReleasedReply {
    Readings(Vec<OffsetVector>, Vec<(ViewReading, usize)>),
}

impl StoredRecord for ReleasedReply {
    const KIND: u16 = RemoteReply::KIND;
    const VERSION: u16 = RemoteReply::VERSION;
    const NAME: &'static str = RemoteReply::NAME;
}

/// Even and odd entities have different tokens, of which the first entity's comes first.
fn bytes(entities: &[usize]) -> Vec<u8> {
    let token = |parity: usize| OffsetVector([(PartitionId(0), ((entities[0] + parity) % 2) as u64)].into());
    let of_entity = |entity: usize| (0..VIEWS).map(move |view| (reading(entity, view), (entities[0] + entity) % 2));
    let rows = entities.iter().copied().flat_map(of_entity).collect();
    encode(&ReleasedReply::Readings(vec![token(0), token(1)], rows)).unwrap()
}

fn reply(entities: &[usize]) -> RemoteReply {
    decode(&bytes(entities)).unwrap()
}

#[test]
fn replies_for_subsets_add_up_to_the_released_reply_for_all() {
    let mut answers = ReadAnswers::new(5, VIEWS);
    for entities in [&[3, 0][..], &[1], &[4, 2]] {
        reply(entities).add_to(&mut answers, entities, VIEWS, AnswerCharge::default()).unwrap();
    }
    assert_eq!(encode(&RemoteReply::readings(&answers, FormatLevel::THREE)).unwrap(), bytes(&[0, 1, 2, 3, 4]));
    let packed = RemoteReply::readings(&answers, FormatLevel::FOUR);
    assert!(matches!(packed, RemoteReply::Packed(_)));
    assert_eq!(decode::<RemoteReply>(&encode(&packed).unwrap()).unwrap(), packed);
    assert!(answers.of_selection(1).map(|answer| answer.to_reading()).eq((0..5).map(|entity| reading(entity, 1))));
}

#[test]
fn reply_of_another_size_or_without_its_token_is_refused() {
    for entities in [&[0, 1, 2][..], &[0]] {
        assert_eq!(
            reply(&[0, 1]).add_to(&mut ReadAnswers::new(3, VIEWS), entities, VIEWS, AnswerCharge::default()),
            Err(ReadError::NoReplica)
        );
    }
    let without_token = encode(&ReleasedReply::Readings(Vec::new(), vec![(reading(0, 0), 0)])).unwrap();
    assert!(decode::<RemoteReply>(&without_token).is_err());
}
