//! `featuregrid snapshot wait`: waits until a running node has snapshotted everything that is in the log now.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::say;
use featuregrid_protocol::wire::v1::WaitDurableRequest;
use featuregrid_server::client;
use tonic::Code;

use crate::cli::errors::at;
use crate::cli::{ADDRESS, duration};

/// `featuregrid snapshot wait`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct SnapshotWaitArguments {
    /// Address of the node.
    #[arg(long, default_value = ADDRESS)]
    address: String,
    /// How long to wait, including any time that the node needs to start.
    #[arg(long, value_parser = duration, default_value = "60s")]
    wait: Duration,
}

/// Exit code 0 only if everything was snapshotted in time.
pub(super) async fn run(arguments: SnapshotWaitArguments) -> anyhow::Result<ExitCode> {
    let SnapshotWaitArguments { address, wait } = arguments;
    let begin = Instant::now();
    let mut client = client::admin(&address, wait).await?;

    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let mut request = tonic::Request::new(WaitDurableRequest::default());
        request.set_timeout(wait.saturating_sub(begin.elapsed()));
        match client.wait_durable(request).await {
            Ok(reply) => {
                let offsets = reply.into_inner().token.unwrap_or_default().offsets;
                let sorted: std::collections::BTreeMap<u32, u64> = offsets.into_iter().collect();
                say!("snapshots written up to {}", serde_json::to_string(&sorted)?);
                return Ok(ExitCode::SUCCESS);
            }
            Err(status) if status.code() == Code::Unavailable && begin.elapsed() < wait => {
                backoff.pause().await;
            }
            Err(status) => bail!(at(&address)(status)),
        }
    }
}
