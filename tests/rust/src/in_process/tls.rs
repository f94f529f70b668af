//! Tests of certificate validation, error explanations and reloading, with generated certificates.

use std::path::Path;

use featuregrid_server::listening::{BoundPort, RunningServer};
use featuregrid_server::tls::*;
use tonic::transport::{Endpoint, Server};

use featuregrid_lab::certificates::{NODE as NAME, TestAuthority};

/// Writes files with a certificate from the first authority that trust the second.
fn files(folder: &Path, signed: &TestAuthority, trusted: &TestAuthority, name: &str, is_expired: bool) -> TlsSettings {
    signed.issue_files(folder, &[trusted], name, is_expired).unwrap()
}

async fn serve(settings: TlsSettings) -> RunningServer {
    let (_, health) = tonic_health::server::health_reporter();
    let tls = TlsContext::load(settings).unwrap();
    BoundPort::bind("127.0.0.1:0").await.unwrap().serve("a test", Server::builder().add_service(health), Some(&tls))
}

/// The TLS failure that a client with these settings gets, if any.
async fn tls_failure(server: &RunningServer, settings: Option<TlsSettings>) -> Option<String> {
    let dialer = NodeDialer::new(settings.map(|settings| TlsContext::load(settings).unwrap()));
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
    probe_tls_failure(&dialer.connect_lazy(&endpoint)).await
}

#[tokio::test]
async fn each_handshake_failure_is_explained() {
    let folder = tempfile::tempdir().unwrap();
    let of = |name: &str| folder.path().join(name);
    let ours = TestAuthority::new("ours").unwrap();
    let others = TestAuthority::new("others").unwrap();
    let server = serve(files(&of("node"), &ours, &ours, NAME, false)).await;
    let client = files(&of("client"), &ours, &ours, "somebody", false);
    assert_eq!(tls_failure(&server, Some(client.clone())).await, None, "any name will do for a client");
    for (settings, part) in [
        (Some(files(&of("a"), &ours, &others, "x", false)), "its certificate is not signed by an authority in tls.ca"),
        (Some(files(&of("b"), &others, &ours, "x", false)), "it does not trust the authority of our certificate"),
        (Some(files(&of("c"), &ours, &ours, "x", true)), "our certificate has expired"),
        (
            Some(TlsSettings { identity: None, ..client.clone() }),
            "it requires a client certificate; set tls.certificate and tls.key",
        ),
        (Some(TlsSettings { name: "another".to_owned(), ..client.clone() }), "does not contain the DNS name"),
        (None, "it requires TLS; set tls.ca (FEATUREGRID_TLS__CA) to its certificate authority"),
    ] {
        let heard = tls_failure(&server, settings).await.unwrap_or_default();
        assert!(heard.contains(part), "{part}: {heard}");
    }
    let old = serve(files(&of("old"), &ours, &ours, NAME, true)).await;
    assert_eq!(tls_failure(&old, Some(client.clone())).await.unwrap(), "its certificate has expired");
    let (_, health) = tonic_health::server::health_reporter();
    let plain =
        BoundPort::bind("127.0.0.1:0").await.unwrap().serve("a test", Server::builder().add_service(health), None);
    assert_eq!(tls_failure(&plain, Some(client)).await.unwrap(), "it does not use TLS");
}

#[tokio::test]
async fn changed_files_apply_to_new_connections() {
    let folder = tempfile::tempdir().unwrap();
    let node = folder.path().join("node");
    let client = folder.path().join("client");
    let old = TestAuthority::new("old").unwrap();
    let new = TestAuthority::new("new").unwrap();
    let server = serve(files(&node, &old, &old, NAME, false)).await;
    let before = files(&client, &old, &old, "x", false);
    assert_eq!(tls_failure(&server, Some(before.clone())).await, None);
    // A new key without its certificate is not loaded.
    std::fs::write(node.join("tls.key"), new.sign(NAME, false).unwrap().1).unwrap();
    tokio::time::sleep(RELOAD_INTERVAL).await;
    assert_eq!(tls_failure(&server, Some(before)).await, None, "what was there stays");
    files(&node, &new, &new, NAME, false);
    tokio::time::sleep(RELOAD_INTERVAL).await;
    assert_eq!(tls_failure(&server, Some(files(&client, &new, &new, "x", false))).await, None);
    assert!(tls_failure(&server, Some(files(&client, &old, &old, "x", false))).await.is_some());
}

#[test]
fn invalid_files_are_reported_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let ours = TestAuthority::new("ours").unwrap();
    let good = files(folder.path(), &ours, &ours, NAME, false);
    let own = good.identity.clone().unwrap();
    let refused = |settings: TlsSettings| TlsContext::load(settings).map(drop).unwrap_err().to_string();
    let missing = folder.path().join("missing.pem");
    assert!(refused(TlsSettings { ca: missing, ..good.clone() }).contains("missing.pem: No such file"));
    assert!(refused(TlsSettings { ca: own.key.clone(), ..good.clone() }).contains("tls.key contains no certificate"));
    assert!(
        refused(TlsSettings { name: "a name".to_owned(), ..good.clone() })
            .contains("`a name` is not a valid host name")
    );
    std::fs::write(&own.key, ours.sign(NAME, false).unwrap().1).unwrap();
    assert!(refused(good).contains("does not belong to the certificate"));
}
