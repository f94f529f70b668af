//! Runs successive incarnations of a node as child processes. Each one crashes or is killed.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_lab::chaos::kills::{KillTrigger, RANGES};
use featuregrid_lab::processes::{NodeLauncher, ReservedPort};
use featuregrid_server::crash;
use featuregrid_server::disk::DataDir;
use tokio::process::Child;
use tonic::transport::Endpoint;

use crate::cli::demo::Arguments;

/// A process that has not reached its crash point after this time is killed.
const PATIENCE: Duration = Duration::from_secs(60);
/// Short enough that every incarnation passes the crash points of a commit.
const SNAPSHOT_INTERVAL: &str = "1s";

pub(super) struct Lives {
    parent: NodeLauncher,
    flags: Vec<(&'static str, OsString)>,
    /// The node's folder.
    data: PathBuf,
    /// The log file of all incarnations.
    said: PathBuf,
    /// The port on which every incarnation listens.
    port: ReservedPort,
}

impl Lives {
    /// Prepares the folder. Nothing runs yet.
    pub(super) fn new(arguments: &Arguments, data: &DataDir) -> anyhow::Result<Self> {
        let definitions = data.path("definitions.yaml");
        let said = data.path("node.log");
        let data = data.path("node");
        std::fs::write(&definitions, arguments.definitions()).with_context(|| definitions.display().to_string())?;
        let port = ReservedPort::reserve()?;
        let flags: [(&str, OsString); 8] = [
            ("--definitions", definitions.into()),
            ("--data", data.clone().into()),
            ("--brokers", arguments.brokers.clone().unwrap_or_default().into()),
            ("--ranges", RANGES.to_string().into()),
            ("--snapshot-interval", SNAPSHOT_INTERVAL.into()),
            ("--listen", port.address.clone().into()),
            ("--feast", "off".into()),
            ("--metrics", "off".into()),
        ];
        let store = arguments.store.given();
        let store = store.into_iter().map(|given| (given.flag, OsString::from(given.value)));
        let flags = flags.into_iter().chain(store).collect();
        Ok(Self { parent: NodeLauncher::new()?, flags, data, said, port })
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

    pub(super) fn said(&self) -> &Path {
        &self.said
    }

    /// Runs one incarnation and returns whether it ended as scheduled. If not, it was killed after a timeout.
    pub(super) async fn live(&self, end: KillTrigger) -> anyhow::Result<bool> {
        let begin = Instant::now();
        let before = std::fs::metadata(&self.said).map_or(0, |said| said.len());
        let mut node = self.begin(end)?;
        let lasts = match end {
            KillTrigger::At(..) => PATIENCE,
            KillTrigger::After(time) => time,
        };
        let as_asked = match tokio::time::timeout(lasts, node.wait()).await {
            Ok(status) => {
                let status = status?;
                let words = self.words_since(before)?;
                if !matches!(end, KillTrigger::At(point, _) if words.lines().any(|line| line == point.crash_message()))
                {
                    let last = words.lines().last().unwrap_or_default();
                    let said = self.said.display();
                    bail!(
                        "the node ended unexpectedly ({status}); its last line is `{last}`, and its log is in {said}"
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
        let missed = if as_asked { "" } else { ", which was not reached" };
        eprintln!("killed after {:.1} s: {how}{missed}", begin.elapsed().as_secs_f64());
        Ok(as_asked)
    }

    fn begin(&self, end: KillTrigger) -> anyhow::Result<Child> {
        let environment = match end {
            KillTrigger::At(point, nth) => vec![(crash::CRASH_AT, format!("{}:{nth}", point.name()))],
            KillTrigger::After(_) => Vec::new(),
        };
        self.parent.start(&self.flags, &environment, &self.said)
    }

    /// The log output after the first `before` bytes.
    fn words_since(&self, before: u64) -> anyhow::Result<String> {
        let mut file = File::open(&self.said)?;
        file.seek(SeekFrom::Start(before))?;
        let mut words = Vec::new();
        file.read_to_end(&mut words)?;
        Ok(String::from_utf8_lossy(&words).into_owned())
    }
}
