//! Runs successive incarnations of a node as child processes. Each one crashes or is killed.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_base::crash;
use featuregrid_server::disk::DataDir;
use tokio::process::Child;
use tonic::transport::Endpoint;

use crate::chaos::kills::{KillTrigger, RANGES};
use crate::demo_modes::DemoSettings;
use crate::processes::{NodeLauncher, ReservedPort};

/// A process that has not reached its crash point after this time is killed.
const CRASH_TIMEOUT: Duration = Duration::from_secs(60);
/// Short enough that every incarnation passes the crash points of a commit.
const SNAPSHOT_INTERVAL: &str = "1s";

pub(super) struct CrashingNode {
    launcher: NodeLauncher,
    flags: Vec<(&'static str, OsString)>,
    /// The node's folder.
    data: PathBuf,
    /// The log file of all incarnations.
    log_file: PathBuf,
    /// The port on which every incarnation listens.
    port: ReservedPort,
}

impl CrashingNode {
    /// Prepares the folder. Nothing runs yet.
    pub(super) fn new(settings: &DemoSettings, data: &DataDir) -> anyhow::Result<Self> {
        let definitions = data.path("definitions.yaml");
        let log_file = data.path("node.log");
        let data = data.path("node");
        std::fs::write(&definitions, settings.definitions()).with_context(|| definitions.display().to_string())?;
        let port = ReservedPort::reserve()?;
        let flags: [(&str, OsString); 9] = [
            ("--definitions", definitions.into()),
            ("--data", data.clone().into()),
            ("--brokers", settings.brokers.clone().unwrap_or_default().into()),
            ("--ranges", RANGES.to_string().into()),
            ("--snapshot-interval", SNAPSHOT_INTERVAL.into()),
            ("--listen", port.address.clone().into()),
            ("--feast", "off".into()),
            ("--metrics", "off".into()),
            ("--console", "off".into()),
        ];
        let store = settings.store_flags.iter().map(|given| (given.flag, OsString::from(&given.value)));
        let flags = flags.into_iter().chain(store).collect();
        Ok(Self { launcher: NodeLauncher::new()?, flags, data, log_file, port })
    }

    pub(super) fn address(&self) -> &str {
        &self.port.address
    }

    pub(super) fn endpoint(&self) -> anyhow::Result<Endpoint> {
        Ok(Endpoint::from_shared(format!("http://{}", self.port.address))?.tcp_nodelay(true))
    }

    /// The node's folder, which is unlocked between incarnations.
    pub(super) fn data(&self) -> &Path {
        &self.data
    }

    pub(super) fn log_file(&self) -> &Path {
        &self.log_file
    }

    /// Runs one incarnation and returns whether it ended as scheduled. If not, it was killed after a timeout.
    pub(super) async fn run_incarnation(&self, end: KillTrigger) -> anyhow::Result<bool> {
        let begin = Instant::now();
        let before = std::fs::metadata(&self.log_file).map_or(0, |log_file| log_file.len());
        let mut node = self.spawn(end)?;
        let timeout = match end {
            KillTrigger::At(..) => CRASH_TIMEOUT,
            KillTrigger::After(time) => time,
        };
        let as_scheduled = match tokio::time::timeout(timeout, node.wait()).await {
            Ok(status) => {
                let status = status?;
                let output = self.log_since(before)?;
                if !matches!(end, KillTrigger::At(point, _) if output.lines().any(|line| line == point.crash_message()))
                {
                    let last = output.lines().last().unwrap_or_default();
                    let log_file = self.log_file.display();
                    bail!(
                        "the node ended unexpectedly ({status}); its last line is `{last}`, and its log is in {log_file}"
                    );
                }
                true
            }
            Err(_) => {
                node.kill().await.context("killing the node")?;
                matches!(end, KillTrigger::After(_))
            }
        };
        let how = match end {
            KillTrigger::At(point, nth) => format!("{}, occurrence {nth}", point.name()),
            KillTrigger::After(_) => "running".to_owned(),
        };
        let missed = if as_scheduled { "" } else { ", which was not reached" };
        eprintln!("killed after {:.1} s: {how}{missed}", begin.elapsed().as_secs_f64());
        Ok(as_scheduled)
    }

    fn spawn(&self, end: KillTrigger) -> anyhow::Result<Child> {
        let environment = match end {
            KillTrigger::At(point, nth) => vec![(crash::CRASH_AT, format!("{}:{nth}", point.name()))],
            KillTrigger::After(_) => Vec::new(),
        };
        self.launcher.start(&self.flags, &environment, &self.log_file)
    }

    /// The log output after the first `before` bytes.
    fn log_since(&self, before: u64) -> anyhow::Result<String> {
        let mut file = File::open(&self.log_file)?;
        file.seek(SeekFrom::Start(before))?;
        let mut output = Vec::new();
        file.read_to_end(&mut output)?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }
}
