//! Runs nodes as child processes that do not outlive this program, and reserves their ports. `local_cluster` manages a
//! cluster of them.

pub mod local_cluster;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{self, PipeReader, PipeWriter};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context;
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};

/// If this variable is set, a node aborts when its standard input is closed, that is, when its parent exits for any
/// reason.
const ENDS_WITH_INPUT: &str = "FEATUREGRID_ENDS_WITH_INPUT";

/// Whether a [`NodeLauncher`] has started this process.
#[must_use]
pub fn is_launched() -> bool {
    std::env::var_os(ENDS_WITH_INPUT).is_some()
}

/// If the parent set `ENDS_WITH_INPUT`, starts a thread that aborts this process when the parent exits.
pub fn exit_with_parent() -> io::Result<()> {
    if is_launched() {
        std::thread::Builder::new().name("parent".to_owned()).spawn(|| {
            // Both end of file and an error mean that the parent is gone.
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::abort();
        })?;
    }
    Ok(())
}

/// A reserved local port. The kernel does not assign it as an ephemeral port, but a node can bind it explicitly.
pub struct ReservedPort {
    pub address: String,
    _socket: TcpSocket,
}

impl ReservedPort {
    pub fn reserve() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        Ok(Self { address: socket.local_addr()?.to_string(), _socket: socket })
    }
}

/// Starts node processes, which exit when the launcher is dropped or this process ends.
pub struct NodeLauncher {
    program: PathBuf,
    /// The command and the flags that begin the arguments of a node.
    pub command: Vec<OsString>,
    /// The environment variables that the nodes must not inherit.
    pub hidden_variables: Vec<OsString>,
    /// Standard input of all children. The pipe closes when this process exits, which ends them.
    input: PipeReader,
    _alive: PipeWriter,
}

impl NodeLauncher {
    pub fn new() -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("cannot find the path of this program")?;
        let (input, alive) = io::pipe()?;
        Ok(Self { program, command: vec!["serve".into()], hidden_variables: Vec::new(), input, _alive: alive })
    }

    /// Starts a node whose stderr is appended to the file `log_file`.
    pub fn start(
        &self,
        flags: &[(&str, OsString)],
        environment: &BTreeMap<String, String>,
        log_file: &Path,
    ) -> anyhow::Result<Child> {
        let log_file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(log_file)
            .with_context(|| log_file.display().to_string())?;

        let mut command = Command::new(&self.program);
        for name in &self.hidden_variables {
            command.env_remove(name);
        }
        command.args(&self.command).args(flags.iter().flat_map(|(name, value)| [OsString::from(name), value.clone()]));
        command.stdin(self.input.try_clone()?).stdout(Stdio::null()).stderr(log_file);
        command.env(ENDS_WITH_INPUT, "1").envs(environment);
        // A separate process group keeps Ctrl-C from reaching the node, so that this process controls how it ends.
        command.process_group(0).kill_on_drop(true);
        command.spawn().with_context(|| format!("starting {}", self.program.display()))
    }
}
