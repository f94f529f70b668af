//! The audit log. A thread of its own writes it, so that a slow disk holds up only the calls that it must record.
//!
//! Refusals are rate-limited by address. Of 25 refusals in one second, the first 10 are written at once. The last is
//! withheld until the next second, and is then written with `suppressed: 14` for those in between.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use featuregrid_base::tasks::{self, TaskKind, ThreadHandle};
use featuregrid_base::{clock, entropy, terminal};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot};

/// The limit on logged refusals per address between two calls of [`AuditLog::next_second`].
const REFUSALS_MAX: u32 = 10;
/// The number of addresses whose refusals are counted separately. Further addresses share one entry.
const ADDRESSES_MAX: usize = 100;
const QUEUED_LINES_MAX: usize = 4096;
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditTarget {
    /// The node's ordinary log.
    Log,
    File(PathBuf),
    Off,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct AuditLine {
    pub(crate) time: String,
    /// Empty if the credential is refused.
    pub(crate) identity: String,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) call: String,
    pub(crate) object: String,
    pub(crate) outcome: String,
    /// Links the line that is written before a call to the one after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    /// The refusals of this address that got no line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) suppressed: Option<u64>,
    /// Why the credential is refused.
    #[serde(skip)]
    pub(crate) reason: Option<String>,
}

/// A line to write, and a channel to notify when it is on disk. A flush has only the channel.
type QueuedLine = (Option<AuditLine>, Option<oneshot::Sender<io::Result<()>>>);

#[derive(Default)]
struct AddressRefusals {
    written: u32,
    /// The last refusal beyond the limit. The `suppressed` field counts the ones before it.
    withheld: Option<AuditLine>,
}

pub(crate) struct AuditLog {
    target: AuditTarget,
    queue: mpsc::Sender<QueuedLine>,
    /// The refusals in the current second. The key `None` is shared by unknown addresses and those beyond
    /// `ADDRESSES_MAX`.
    refusals: Mutex<HashMap<Option<IpAddr>, AddressRefusals>>,
    /// The writer thread, which ends when the queue is closed.
    _writer: Option<ThreadHandle>,
}

impl AuditLog {
    pub(crate) fn start(target: AuditTarget) -> anyhow::Result<Self> {
        let (queue, mut lines) = mpsc::channel(QUEUED_LINES_MAX);
        let mut writer = None;
        if let AuditTarget::File(path) = target.clone() {
            open(&path).with_context(|| format!("access.audit: {}", path.display()))?;
            writer = Some(tasks::spawn_thread(TaskKind::Audit, move |_| write_lines(&path, &mut lines))?);
        }
        Ok(Self { target, queue, refusals: Mutex::default(), _writer: writer })
    }

    /// Writes the line before a call, and returns it for [`Self::write`] after the call.
    pub(crate) async fn begin(&self, line: AuditLine) -> io::Result<AuditLine> {
        let line = AuditLine { outcome: "started".to_owned(), id: Some(format!("{:016x}", entropy::number())), ..line };
        match self.target {
            AuditTarget::File(_) => self.write_and_wait(Some(stamped(line.clone()))).await?,
            AuditTarget::Log | AuditTarget::Off => self.write(line.clone()),
        }
        Ok(line)
    }

    pub(crate) fn write(&self, line: AuditLine) {
        match self.target {
            AuditTarget::Log => log(&line),
            AuditTarget::File(_) => {
                // If the queue does not accept the line, it goes to the node's log instead.
                let sent = self.queue.try_send((Some(stamped(line)), None));
                if let Err(error) = sent
                    && let (Some(line), _) = error.into_inner()
                {
                    log(&line);
                }
            }
            AuditTarget::Off => {}
        }
    }

    /// Records a refused call, subject to the rate limit for its address.
    pub(crate) fn refusal(&self, mut line: AuditLine) {
        let mut refusals = self.refusals.lock();
        let address = line.address.map(|address| address.ip());
        let has_room = refusals.len() < ADDRESSES_MAX || refusals.contains_key(&address);
        let key = if has_room { address } else { None };
        let entry = refusals.entry(key).or_default();
        if entry.written >= REFUSALS_MAX {
            // This line replaces the previously withheld one, which is then only counted.
            line.suppressed = entry.withheld.take().map(|previous| previous.suppressed.unwrap_or(0) + 1);
            entry.withheld = Some(line);
            return;
        }
        entry.written += 1;
        drop(refusals);

        if let Some(reason) = &line.reason {
            let AuditLine { address, call, suppressed, .. } = &line;
            let address = address.map(tracing::field::display);
            tracing::warn!(address, call, reason = &*terminal::escaped(reason), suppressed, "a credential was refused");
        }
        self.write(line);
    }

    /// Resets the rate limits, and writes the last withheld refusal of each address.
    pub(crate) fn next_second(&self) {
        let refusals = std::mem::take(&mut *self.refusals.lock());
        for line in refusals.into_values().filter_map(|entry| entry.withheld) {
            self.refusal(line);
        }
    }

    /// Waits for the lines in the queue.
    pub(crate) async fn flush(&self) {
        self.next_second();
        let _ = self.write_and_wait(None).await; // a line that fails is in the log
    }

    async fn write_and_wait(&self, line: Option<AuditLine>) -> io::Result<()> {
        let (sender, written) = oneshot::channel();
        self.queue.try_send((line, Some(sender))).map_err(|_| io::Error::other("too many audit lines are queued"))?;
        tokio::time::timeout(WRITE_TIMEOUT, written).await?.map_err(io::Error::other)?
    }
}

fn stamped(line: AuditLine) -> AuditLine {
    AuditLine { time: clock::wall().to_string(), ..line }
}

fn log(line: &AuditLine) {
    let AuditLine { identity, address, call, object, outcome, id, suppressed, .. } = line;
    let address = address.map(tracing::field::display);
    tracing::info!(identity, address, call, object, outcome, id, suppressed, "audit");
}

fn write_lines(path: &Path, lines: &mut mpsc::Receiver<QueuedLine>) {
    while let Some((line, waiter)) = lines.blocking_recv() {
        let must_sync = waiter.is_some();
        let written = match &line {
            Some(line) => append(path, line, must_sync),
            None => Ok(()),
        };
        if let Err(error) = &written {
            tracing::error!(path = %path.display(), %error, "cannot write the audit file");
        }
        if let Some(waiter) = waiter {
            drop(waiter.send(written));
        } else if written.is_err()
            && let Some(line) = &line
        {
            // No caller receives the error, so the line goes to the node's log instead.
            log(line);
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

/// Opens the file for each line, so that it may be renamed at any time.
fn append(path: &Path, line: &AuditLine, must_sync: bool) -> io::Result<()> {
    let mut file = open(path)?;
    let before = file.metadata()?;
    let text = serde_json::to_string(line)? + "\n";
    if let Err(error) = file.write_all(text.as_bytes()) {
        // A full disk may accept a part of the line, which would corrupt the next one.
        let _ = file.set_len(before.len());
        return Err(error);
    }
    // The path may be a pipe or a device, which cannot be synced.
    if must_sync && before.is_file() { file.sync_data() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[tokio::test]
    async fn refusals_beyond_ten_a_second_are_counted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let log = AuditLog::start(AuditTarget::File(path.clone())).unwrap();
        let from = |address: &str| AuditLine { address: address.parse().ok(), ..AuditLine::default() };
        (1..=25).for_each(|port| log.refusal(from(&format!("127.0.0.1:{port}"))));
        log.refusal(from("127.0.0.2:1"));
        log.flush().await;
        let text = std::fs::read_to_string(path).unwrap();
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(lines.len(), 12);
        assert_eq!(lines[10]["address"], "127.0.0.2:1");
        assert!(lines[11]["address"] == "127.0.0.1:25" && lines[11]["suppressed"] == 14);
    }
}
