//! Tests of the access file and of claims.

use serde_json::json;

use super::*;
use crate::roles::AccessRole;

fn parse(text: &str) -> anyhow::Result<AccessRules> {
    AccessRules::parse(Path::new("access.yaml"), &text.replace("HASH", &"aB".repeat(32)))
}

#[test]
fn every_part_of_a_file_is_read() {
    let rules = parse(
        "\u{feff}issuers:\r
  company: { issuer: https://login.example, audience: grid }\r
  cluster: { kubernetes: true, audience: grid }\r
tokens: { scorer: { sha256: [HASH], until: 2027-06-30 } }\r
grants:\r
  - { to: 'token:scorer', may: [read], limits: { calls: 500/s, at_once: 32, bytes: 20MiB/h } }\r
  - { to: 'cluster:sub=system:serviceaccount:a:b', may: define }\r
  - { to: 'certificate:Ops.Example', may: [operate, read] }\r
open: [metrics]",
    )
    .unwrap();
    assert_eq!(rules.issuers[1].source, KeySource::Kubernetes);
    assert_eq!(rules.tokens[&[0xab; 32]].end.as_ref().unwrap().0, Timestamp::parse("2027-07-01T00:00:00Z").unwrap());
    let bytes = rules.grants[0].limits.unwrap().bytes.unwrap();
    assert_eq!((bytes.amount, bytes.period.as_secs()), (20 << 20, 3600));
    assert!(
        matches!(&rules.grants[1].subject, GrantSubject::Claim { value, .. } if value == "system:serviceaccount:a:b")
    );
    assert_eq!(rules.grants[2].subject, GrantSubject::Certificate("ops.example".to_owned()));
    assert_eq!(rules.grants[2].roles.iter().collect::<Vec<_>>(), [AccessRole::Read, AccessRole::Operate]);
    assert_eq!(rules.open, [ClientApi::Metrics]);
}

#[test]
fn mistake_has_its_place_and_the_nearest_name() {
    for (text, expected) in [
        ("# nothing\n", "1:1: the file is empty"),
        ("{}", "1:1: the file is empty"),
        ("grant: []", "1:1: there is no key `grant`; did you mean `grants`?"),
        ("open: []\nopen: []", "2:1: `open` is set twice"),
        ("open: [metric]", "1:8: there is no port `metric`; did you mean `metrics`?"),
        ("grants: [{ to: 'certificate:a', may: [Read] }]", "1:39: there is no role `Read`; did you mean `read`?"),
        ("grants: [{ to: 'certificate:a' }]", "1:10: `may` is missing"),
        ("grants: [{ to: 'tokens:a', may: read }]", "there is no issuer `tokens`; did you mean `token`?"),
        ("grants: [{ to: 'token:a', may: read }]", "there is no token `a`; declare it under `tokens`"),
        ("grants: [{ to: 'token:fg1_secret', may: read }]", "this is an API token"),
        ("grants: [{ to: 'certificate:a', may: read, limits: { calls: 0/s } }]", "`0` is not a whole number above 0"),
        ("grants: [{ to: 'certificate:a', may: read, limits: { calls: 5 } }]", "`5` is not a rate"),
        ("tokens: { a: { sha256: fg1_secret } }", "this is the token, not its hash"),
        ("tokens: { a: { sha256: HASH }, b: { sha256: HASH } }", "token `a` has the same hash"),
        ("tokens: { a: { sha256: HASH, until: fg1_secret } }", "this is an API token"),
        ("tokens: { a: { sha256: HASH, until: 30.06.2027 } }", "is not a date"),
        ("issuers: { a: { issuer: 'http://login.example', audience: b } }", "1:25: `http://login.example` is not encr"),
        ("issuers: { a: { issuer: x, keys: 'https://me:secret@a', audience: b } }", "without credentials"),
        ("issuers: { a: { issuer: x, keys: missing.json, audience: b } }", "missing.json: No such file"),
        ("issuers: { a: { issuer: 'https://a' } }", "`audience` is missing"),
        ("issuers: { token: { kubernetes: true, audience: b } }", "rename the issuer"),
        ("grants: [{ to: 'token", "this is not valid YAML"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.starts_with("access.yaml:") && error.contains(expected) && !error.contains("secret"), "{error}");
    }
}

#[test]
fn claims_are_found_in_lists_paths_and_scopes() {
    let claims = json!({
        "groups": ["fraud", 7], "name": "a b", "scope": "a b", "verified": true,
        "realm_access": {"roles": ["ops"]}, "kubernetes.io": {"namespace": "shop"},
        "urn:roles": {"ops": {"17": "shop.example"}, "admin": false},
    });
    let has = |grant: &str| grant.split_once('=').is_some_and(|(path, value)| has_claim(&claims, path, value));
    let held = [
        "groups=fraud",
        "groups=7",
        "urn:roles=ops",
        "scope=b",
        "verified=true",
        "realm_access.roles=ops",
        "kubernetes.io.namespace=shop",
    ];
    assert!(held.into_iter().all(has));
    assert!(
        !["groups=fra", "name=b", "roles=ops", "missing=null", "kubernetes.io=shop", "urn:roles=admin"]
            .into_iter()
            .any(has)
    );
}
