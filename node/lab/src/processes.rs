//! Nodes as processes of their own: a port for each, and none that outlives this program. Knows not why they end.

pub mod grid;

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{self, PipeReader, PipeWriter};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context;
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};

/// Set to anything: a node dies, as by kill -9, when its standard input ends: with whoever holds the other end, however that died.
const ENDS_WITH_INPUT: &str = "FEATUREGRID_ENDS_WITH_INPUT";

/// Keeps to what a parent asked for, if one did.
///
/// # Errors
/// When the system has no thread left.
pub fn attend_parent() -> io::Result<()> {
    if std::env::var_os(ENDS_WITH_INPUT).is_some() {
        std::thread::Builder::new().name("parent".to_owned()).spawn(|| {
            // However it ends: nobody is there any more.
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::abort();
        })?;
    }
    Ok(())
}

/// A port of this machine. As long as this lives, only who is told of it listens there, and no connection is given it.
pub struct Port {
    pub address: String,
    _socket: TcpSocket,
}

impl Port {
    pub fn reserve() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        Ok(Self { address: socket.local_addr()?.to_string(), _socket: socket })
    }
}

/// Starts nodes that do not outlive it.
pub struct Parent {
    program: PathBuf,
    /// Standard input of every child: it ends with this process, and they with it.
    input: PipeReader,
    _alive: PipeWriter,
}

impl Parent {
    pub fn new() -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("cannot find the path of this program")?;
        let (input, alive) = io::pipe()?;
        Ok(Self { program, input, _alive: alive })
    }

    /// One node, which writes what it says to the end of a file.
    pub fn start(
        &self,
        flags: &[(&str, OsString)],
        environment: &[(&str, String)],
        said: &Path,
    ) -> anyhow::Result<Child> {
        let said =
            OpenOptions::new().create(true).append(true).open(said).with_context(|| said.display().to_string())?;
        let mut command = Command::new(&self.program);
        command.arg("serve").args(flags.iter().flat_map(|(name, value)| [OsString::from(name), value.clone()]));
        command.stdin(self.input.try_clone()?).stdout(Stdio::null()).stderr(said);
        command.env(ENDS_WITH_INPUT, "1").envs(environment.iter().map(|(name, value)| (name, value)));
        // In a group of its own, so that a terminal's Ctrl-C is for this process alone, which decides how a node ends.
        command.process_group(0).kill_on_drop(true);
        command.spawn().with_context(|| format!("starting {}", self.program.display()))
    }
}
