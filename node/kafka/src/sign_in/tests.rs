//! Tests of the settings, of the requests to an issuer, and of the IAM signature.

use std::time::SystemTime;

use aws_credential_types::Credentials;
use axum::http::{HeaderMap, StatusCode};
use featuregrid_protocol::time::{Span, Timestamp};
use tokio::sync::mpsc::{Receiver, channel};

use super::*;

/// `own` are settings separated by spaces, without their prefix `sasl.oauthbearer.`.
fn settings(own: &str) -> KafkaSettings {
    let own: Vec<_> = own.split_whitespace().map(|pair| format!("sasl.oauthbearer.{pair}")).collect();
    let common = ["security.protocol=SASL_SSL", "sasl.mechanism=OAUTHBEARER"];
    KafkaSettings::parse(own.iter().map(String::as_str).chain(common)).unwrap()
}

async fn fetch(own: &str) -> Result<BearerToken, String> {
    SignInMethod::of("", &settings(own)).unwrap().unwrap().fetch().await.map_err(|error| format!("{error:#}"))
}

/// The settings that name the issuer, and authorization and body of each request to it.
async fn issuer(status: StatusCode, reply: &'static str) -> (String, Receiver<String>) {
    let (sender, requests) = channel(16);
    let answer = move |headers: HeaderMap, body: String| async move {
        let _ =
            sender.try_send(format!("{} {body}", headers.get("authorization").map_or("-", |it| it.to_str().unwrap())));
        (status, reply)
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = format!("method=OIDC client.id=grid token.endpoint.url=http://{}/", listener.local_addr().unwrap());
    #[expect(clippy::disallowed_methods, reason = "a mock")]
    tokio::spawn(axum::serve(listener, axum::Router::new().route("/", axum::routing::post(answer))).into_future());
    (own, requests)
}

#[test]
fn settings_that_cannot_work_name_the_remedy() {
    let plain = |pairs: &str| KafkaSettings::parse(pairs.split(' ')).unwrap();
    for (settings, part) in [
        (plain("security.protocol=sasl_ssl"), "Kerberos"),
        (plain("security.protocol=SASL_SSL sasl.mechanisms=GSSAPI"), "Kerberos"),
        (plain("security.protocol=SASL_SSL sasl.mechanism=AWS_MSK_IAM"), "method=aws_msk_iam"),
        (plain("sasl.oauthbearer.method=oidc"), "needs security.protocol"),
        (settings(""), "oidc, aws_msk_iam or file"),
        (settings("method=file"), "sasl.oauthbearer.file"),
        (settings("method=file file=a extensions=cluster"), "`cluster` is invalid"),
        (settings("method=oidc token.endpoint.url=issuer"), "is not a URL"),
        (settings("method=oidc token.endpoint.url=http://127.0.0.1:1 client.id=a"), "client.secret"),
    ] {
        let error = TokenSource::start("", &settings).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn each_grant_sends_its_credential() {
    let (issuer, mut requests) = issuer(StatusCode::OK, r#"{"access_token":"abc","expires_in":"7200"}"#).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "a.b.c\n").unwrap();
    let assertion = format!("assertion.file={}", file.path().display());
    for (own, end) in [
        ("client.secret=s scope=a/b", "Basic Z3JpZDpz grant_type=client_credentials&scope=a%2Fb"),
        (&assertion, "client-assertion-type%3Ajwt-bearer&client_assertion=a.b.c"),
        (&format!("{assertion} grant.type=urn:ietf:params:oauth:grant-type:jwt-bearer"), "jwt-bearer&assertion=a.b.c"),
    ] {
        let token = fetch(&format!("{issuer} {own}")).await.unwrap();
        assert!(token.value == "abc" && token.expires > clock::wall() + Span::seconds(3600));
        let request = requests.recv().await.unwrap();
        assert!(request.ends_with(end), "{request}");
    }
}

#[tokio::test]
async fn a_refusal_is_explained_and_retried() {
    let (issuer, mut requests) = issuer(StatusCode::UNAUTHORIZED, r#"{"error":"invalid_client"}"#).await;
    let own = format!("{issuer} client.secret=s");
    assert_eq!(fetch(&own).await.unwrap_err(), "issuer 127.0.0.1: 401 Unauthorized invalid_client");
    let source = TokenSource::start("", &settings(&own)).unwrap().unwrap();
    for _ in 0..3 {
        requests.recv().await.unwrap();
    }
    assert_eq!(source.current(), None);
}

#[test]
fn a_jwt_expires_at_its_claim() {
    let token = |text: &str| BearerToken::new(text.to_owned(), None).map_err(|error| error.to_string());
    assert_eq!(token("a.eyJleHAiOjQxMDI0NDQ4MDB9.c").unwrap().expires, Timestamp(4_102_444_800_000_000));
    assert!(token("a.eyJleHAiOjF9.c").unwrap_err().starts_with("the token expired at 1970"));
    assert!(token("").is_err() && token("Bearer abc").is_err());
    assert!(!format!("{:?}", token("opaque").unwrap()).contains("opaque"));
}

/// The signature is from aws-msk-iam-sasl-signer-python 1.0.2, with these credentials at 2026-01-01T12:00:00Z.
#[test]
fn the_iam_signature_equals_that_of_aws() {
    let region = msk::region_of("b-1.shop.c2.kafka.eu-west-1.amazonaws.com:9098,b-2:9098").unwrap();
    let credentials = Credentials::new("AKIDEXAMPLE", "secret", Some("a/b+c=".to_owned()), None, "test");
    let url = msk::presign(credentials, region, SystemTime::UNIX_EPOCH + Duration::from_secs(1_767_268_800)).unwrap();
    assert!(
        url.as_str().contains("&X-Amz-Signature=54c91449b786fa76676e4e67345c1e23fc7d671a967f4b5c286ab63033bedc53&"),
        "{url}"
    );
    assert_eq!(msk::region_of("lb-1.eu-west-1.elb.amazonaws.com:9098"), None);
}
