//! Reads with join keys by name, and the description of the definitions.

use featuregrid_protocol::wire::v1::data_type::Kind;
use featuregrid_protocol::wire::v1::{DescribeRequest, KeyColumn};

use super::*;

fn definitions() -> String {
    let view = "  repeats: { entity: pair, source: payments, features: { n: { count: true, window: 1h } } }\n";
    DEFINITIONS
        .replace("sources:", "  pair: { join_keys: [time, user_id] }\nsources:")
        .replace("fields: {", "fields: { time: ts,")
        .replace("feature_services:", &format!("{view}feature_services:"))
}

fn by_name(columns: &[(&str, &[&str])]) -> GetFeaturesRequest {
    let texts = |texts: &[&str]| texts.iter().map(ToString::to_string).collect();
    let keys = columns.iter().map(|(name, values)| KeyColumn {
        name: (*name).to_owned(),
        values: texts(values),
        nulls: Vec::new(),
    });
    let features = texts(&["spend:total_1h", "repeats", "spend:count_5m"]);
    GetFeaturesRequest { keys: keys.collect(), features, views: Vec::new(), ..request(&[]) }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_call_reads_two_entity_types_with_the_described_types() {
    let folder = tempfile::tempdir().unwrap();
    let (_node, _server, mut client, _) = served_with(&folder, &definitions()).await;
    client.push(event("12:00:00")).await.unwrap();
    let read = by_name(&[("user_id", &["u1", "u1"]), ("time", &["never", "2026-01-01T12:00:00Z"])]);
    let reply = client.get_features(read).await.unwrap().into_inner();
    let row = |row| reply.features.iter().map(|column| column.value(row).to_string()).collect::<Vec<_>>();
    assert_eq!([row(0), row(1)], [["2", "null", "1"], ["2", "1", "1"]]);
    assert_eq!(reply.sources, ["payments"]);

    let unknown = client.get_features(by_name(&[("user_id", &["u9"]), ("time", &[""])])).await.unwrap().into_inner();
    let total = unknown.features[0].r#type.unwrap();
    assert_eq!((total.kind(), total.scale), (Kind::Decimal, 2));
    let description = client.describe(DescribeRequest {}).await.unwrap().into_inner().description.unwrap();
    assert_eq!(description.views[1].features[1].r#type, Some(total));
    assert_eq!(description.services[0].features, ["spend:per_event", "spend:count_5m"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ambiguous_or_incomplete_keys_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let (_node, _server, mut client, _) = served_with(&folder, &definitions()).await;
    let user: (&str, &[&str]) = ("user_id", &["u1"]);
    for (read, reason) in [
        (by_name(&[user]), "`time` is missing; `repeats` has the join keys time, user_id"),
        (by_name(&[user, ("time", &[])]), "`time` has 0 values"),
        (by_name(&[user, user]), "several columns"),
        (by_name(&[user, ("time", &[&"x".repeat(1025)])]), "`time` of row 0 is longer"),
        (by_name(&[("user_id", &[""; 4097])]), "the limit is 4096"),
        (GetFeaturesRequest { entities: request(&["u1"]).entities, ..by_name(&[user]) }, "not both"),
        (GetFeaturesRequest { service: "model".to_owned(), ..by_name(&[user]) }, "only one of"),
    ] {
        let refused = client.get_features(read).await.unwrap_err();
        assert!(refused.code() == Code::InvalidArgument && refused.message().contains(reason), "{refused}");
    }
}
