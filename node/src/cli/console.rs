//! `featuregrid console`: the web console of a remote cluster, with the certificate and the token of the user.

use std::process::ExitCode;
use std::time::Duration;

use featuregrid_base::{say, terminal};
use featuregrid_server::client;
use featuregrid_server::serve::{ConsoleOptions, ConsoleServer, PortSecurity};

use super::shutdown_signal;

/// `featuregrid console`
#[derive(Debug, clap::Args)]
pub(super) struct ConsoleArguments {
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Address for the console to listen on. Anyone who connects acts with your credentials.
    #[arg(long, default_value = "127.0.0.1:7480")]
    listen: String,
    /// Roles that the console may use [default: all three if --listen is a loopback address, otherwise only `read`].
    #[arg(long, value_delimiter = ',', value_parser = ["read", "define", "operate"])]
    roles: Option<Vec<String>>,
    /// Host names, other than localhost, that browsers may use to reach the console.
    #[arg(long, value_delimiter = ',')]
    hosts: Vec<String>,
    /// Do not open a browser.
    #[arg(long)]
    no_open: bool,
}

pub(super) async fn run(
    ConsoleArguments { address, listen, roles, hosts, no_open }: ConsoleArguments,
) -> anyhow::Result<ExitCode> {
    let stop = shutdown_signal();
    // Connect first, so that a wrong address or certificate is reported on the terminal and not in a web page.
    client::admin(&address, Duration::ZERO).await?;

    let dial = client::dial()?;
    let node = ConsoleServer::channel_to(&dial, &address)?;
    let console =
        ConsoleServer::start(&listen, ConsoleOptions { roles, hosts }, node, dial, &PortSecurity::default()).await?;
    let url = format!("http://{}", console.address());
    say!("{url}");
    if !no_open {
        terminal::open_browser(&url);
    }

    stop.await;
    console.stop().await;
    Ok(ExitCode::SUCCESS)
}
