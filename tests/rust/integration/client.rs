//! The Rust client, against nodes that do not answer.

use std::net::TcpListener;
use std::time::Duration;

use featuregrid_protocol::client::{Client, ClientTimeouts};
use featuregrid_protocol::wire::v1::GetFeaturesRequest;
use tonic::Code;

#[tokio::test]
async fn read_waits_for_a_silent_node_until_its_deadline() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = silent.local_addr().expect("its address").to_string();
    // Keep-alive pings close each connection after two seconds.
    let timeouts = ClientTimeouts { deadline: Duration::from_secs(5), ..ClientTimeouts::default() };
    let client = Client::connect(&[address], timeouts).expect("a valid address");
    let failure = client.get_features(GetFeaturesRequest::default()).await.expect_err("a timeout");
    assert_eq!(failure.code(), Code::DeadlineExceeded, "{failure}");
}
