//! The lives of a node as processes of their own, one after the other: each is started at once and ends by force. Knows no
//! client.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_lab::chaos::kills::{End, RANGES};
use featuregrid_lab::processes::{Parent, Port};
use featuregrid_server::crash;
use featuregrid_server::disk::DataDir;
use tokio::process::Child;
use tonic::transport::Endpoint;

use crate::cli::demo::Arguments;

/// Who does not come to the place where it is to die is killed after this time, from outside.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often each range is made durable: so often that the places of a commit are passed in every life.
const SNAPSHOT_INTERVAL: &str = "1s";

pub(super) struct Lives {
    parent: Parent,
    flags: Vec<(&'static str, OsString)>,
    /// The node's folder.
    data: PathBuf,
    /// The file with what all of them say.
    said: PathBuf,
    /// Where each of them answers.
    port: Port,
}

impl Lives {
    /// Prepares the folder. Nothing runs yet.
    pub(super) fn new(arguments: &Arguments, data: &DataDir) -> anyhow::Result<Self> {
        let (definitions, said, data) = (data.path("definitions.yaml"), data.path("node.log"), data.path("node"));
        std::fs::write(&definitions, arguments.definitions()).with_context(|| definitions.display().to_string())?;
        let port = Port::reserve()?;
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
        Ok(Self { parent: Parent::new()?, flags, data, said, port })
    }

    /// Where each of them answers.
    pub(super) fn address(&self) -> &str {
        &self.port.address
    }

    /// The same for clients.
    pub(super) fn endpoint(&self) -> anyhow::Result<Endpoint> {
        Ok(Endpoint::from_shared(format!("http://{}", self.port.address))?.tcp_nodelay(true))
    }

    /// The node's folder, which is free while nobody lives.
    pub(super) fn data(&self) -> &Path {
        &self.data
    }

    /// The file with what all of them say.
    pub(super) fn said(&self) -> &Path {
        &self.said
    }

    /// One life; whether it ended as it was to. If not, it had to be killed from outside.
    pub(super) async fn live(&self, end: End) -> anyhow::Result<bool> {
        let begin = Instant::now();
        let before = std::fs::metadata(&self.said).map_or(0, |said| said.len());
        let mut node = self.begin(end)?;
        let lasts = match end {
            End::At(..) => PATIENCE,
            End::After(time) => time,
        };
        let as_asked = match tokio::time::timeout(lasts, node.wait()).await {
            Ok(status) => {
                let (status, words) = (status?, self.words_since(before)?);
                if !matches!(end, End::At(point, _) if words.lines().any(|line| line == point.last_words())) {
                    let (last, said) = (words.lines().last().unwrap_or_default(), self.said.display());
                    bail!(
                        "the node ended unexpectedly ({status}); its last line is `{last}`, and its log is in {said}"
                    );
                }
                true
            }
            Err(_) => {
                node.kill().await.context("killing the node")?;
                matches!(end, End::After(_))
            }
        };
        let how = match end {
            End::At(point, nth) => format!("{}, occurrence {nth}", point.name()),
            End::After(_) => "running".to_owned(),
        };
        let missed = if as_asked { "" } else { ", which was not reached" };
        eprintln!("killed after {:.1} s: {how}{missed}", begin.elapsed().as_secs_f64());
        Ok(as_asked)
    }

    fn begin(&self, end: End) -> anyhow::Result<Child> {
        let environment = match end {
            End::At(point, nth) => vec![(crash::AT, format!("{}:{nth}", point.name()))],
            End::After(_) => Vec::new(),
        };
        self.parent.start(&self.flags, &environment, &self.said)
    }

    /// What was said after the first so many bytes.
    fn words_since(&self, before: u64) -> anyhow::Result<String> {
        let mut file = File::open(&self.said)?;
        file.seek(SeekFrom::Start(before))?;
        let mut words = Vec::new();
        file.read_to_end(&mut words)?;
        Ok(String::from_utf8_lossy(&words).into_owned())
    }
}
