//! Values that are reloaded when their file changes, such as secrets. One thread polls all these files every second.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::secrets::is_known_path;
use crate::tasks::{self, TaskKind, ThreadCancellation, ThreadHandle};
use crate::text_file;

const INTERVAL: Duration = Duration::from_secs(1);
/// A changed file must stay the same for this long before it is loaded, because a half-written file may also parse.
const SETTLING_TIME: Duration = Duration::from_millis(100);
/// Marks a secret setting whose value is in a file.
const FILE_PREFIX: &str = "file:";
const SECRET_MESSAGES: ReloadMessages = ReloadMessages {
    reloaded: "a secret was reloaded",
    refused: "cannot load the changed secret; the previous one stays in use",
};

/// Reloads one file if it has changed, and returns whether its value is still in use.
type FileCheck = Box<dyn FnMut() -> bool + Send>;

static CHECKS: Mutex<Vec<FileCheck>> = Mutex::new(Vec::new());

/// The polling thread, which starts with the first watched file and never ends.
static THREAD: LazyLock<std::io::Result<ThreadHandle>> =
    LazyLock::new(|| tasks::spawn_thread_once(TaskKind::Reload, run));

fn run(cancellation: &ThreadCancellation) {
    while cancellation.pause(INTERVAL) {
        // The checks run outside the lock, because parsing a file may register further files.
        let mut checks = std::mem::take(&mut *CHECKS.lock());
        checks.retain_mut(|check| check());
        CHECKS.lock().append(&mut checks);
    }
}

/// The log lines for a change of a file.
#[derive(Clone, Copy)]
pub struct ReloadMessages {
    pub reloaded: &'static str,
    pub refused: &'static str,
}

/// The last valid content of a file, or a fixed value. Clones share it, and it is never printed.
pub struct ReloadedValue<T>(Arc<CurrentValue<T>>);

struct CurrentValue<T> {
    value: ArcSwap<T>,
    is_valid: AtomicBool,
}

impl<T: Send + Sync + 'static> ReloadedValue<T> {
    pub fn fixed(value: T) -> Self {
        Self(Arc::new(CurrentValue { value: ArcSwap::from_pointee(value), is_valid: AtomicBool::new(true) }))
    }

    /// Loads a file, and reloads it after each change.
    ///
    /// # Errors
    /// The file cannot be read, or `parse` refuses it. Later errors are logged.
    pub fn watch(
        path: &Path,
        messages: ReloadMessages,
        parse: impl Fn(&str) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<Self> {
        let text = text_file::read(path)?;
        let value = Self::fixed(parse(&text)?);

        THREAD.as_ref().map_err(|error| anyhow::anyhow!("cannot start a thread: {error}"))?;
        let mut file =
            WatchedFile { path: path.to_owned(), messages, seen: Ok(text), current: Arc::downgrade(&value.0) };
        CHECKS.lock().push(Box::new(move || file.check(&parse)));
        Ok(value)
    }

    /// Parses a secret setting. For `file:PATH`, the value is the watched file's content without trailing line breaks.
    ///
    /// # Errors
    /// As [`Self::watch`]; an empty file is refused too.
    pub fn secret(setting: &str, parse: impl Fn(&str) -> anyhow::Result<T> + Send + 'static) -> anyhow::Result<Self> {
        let Some(name) = setting.strip_prefix(FILE_PREFIX).map(str::to_owned) else {
            return parse(setting).map(Self::fixed);
        };
        ensure!(
            is_known_path(Path::new(&name)),
            "cannot find the file after `file:`; its path is not shown, because it may be the secret itself"
        );
        Self::watch(&PathBuf::from(&name), SECRET_MESSAGES, move |text| {
            let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
            ensure!(!text.is_empty(), "{name}: the file is empty");
            parse(text).with_context(|| name.clone())
        })
    }

    #[must_use]
    pub fn get(&self) -> Arc<T> {
        self.0.value.load_full()
    }

    /// Whether the latest content of the file was loaded successfully.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.0.is_valid.load(Ordering::Relaxed)
    }
}

impl ReloadedValue<String> {
    /// A password or a token; see [`Self::secret`].
    pub fn line(setting: &str) -> anyhow::Result<Self> {
        let is_file = setting.starts_with(FILE_PREFIX);
        Self::secret(setting, move |text| {
            ensure!(
                !is_file || !text.contains(char::is_control),
                "the secret has a line break or another control character"
            );
            Ok(text.to_owned())
        })
    }
}

impl<T> Clone for ReloadedValue<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: PartialEq> PartialEq for ReloadedValue<T> {
    fn eq(&self, other: &Self) -> bool {
        **self.0.value.load() == **other.0.value.load()
    }
}

impl<T: Eq> Eq for ReloadedValue<T> {}

impl<T> fmt::Debug for ReloadedValue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReloadedValue").finish_non_exhaustive()
    }
}

struct WatchedFile<T> {
    path: PathBuf,
    messages: ReloadMessages,
    /// The last text or error, so that each change is logged one time.
    seen: Result<String, String>,
    current: Weak<CurrentValue<T>>,
}

impl<T> WatchedFile<T> {
    /// Reloads the file if it has changed. Returns `false` when the value has been dropped and watching can stop.
    fn check(&mut self, parse: impl Fn(&str) -> anyhow::Result<T>) -> bool {
        let Some(current) = self.current.upgrade() else { return false };
        let read = || text_file::read(&self.path).map_err(|error| format!("{error:#}"));
        let text = read();
        if text == self.seen {
            return true;
        }

        std::thread::park_timeout(SETTLING_TIME);
        if read() != text {
            return true;
        }

        let parsed = text.clone().and_then(|text| parse(&text).map_err(|error| format!("{error:#}")));
        let loaded = match parsed {
            Ok(value) => {
                current.value.store(Arc::new(value));
                Ok(())
            }
            Err(error) => Err(error),
        };
        current.is_valid.store(loaded.is_ok(), Ordering::Relaxed);

        let path = self.path.display();
        match loaded {
            Ok(()) => tracing::info!(%path, "{}", self.messages.reloaded),
            Err(error) => tracing::warn!(%path, error, "{}", self.messages.refused),
        }
        self.seen = text;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn wait_until(condition: impl Fn() -> bool) {
        let start = Instant::now();
        while !condition() {
            assert!(start.elapsed() < Duration::from_secs(120));
            std::thread::park_timeout(Duration::from_millis(20));
        }
    }

    #[test]
    fn secret_that_only_looks_like_a_path_is_not_quoted() {
        for setting in ["file:swordfish", "file:swordfish.txt", "file:/swordfish", "file:/swordfish/a"] {
            let error = format!("{:#}", ReloadedValue::line(setting).unwrap_err());
            assert!(error.contains("cannot find the file") && !error.contains("swordfish"), "{error}");
        }
    }

    #[test]
    fn secret_follows_its_file_and_outlasts_a_bad_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        let setting = format!("file:{}", path.display());
        assert!(format!("{:#}", ReloadedValue::line(&setting).unwrap_err()).contains("No such file"));
        std::fs::write(&path, "\u{feff}old \r\n").unwrap();
        let secret = ReloadedValue::line(&setting).unwrap();
        assert_eq!(*secret.get(), "old ");
        std::fs::write(&path, "\n").unwrap();
        wait_until(|| !secret.is_valid());
        assert_eq!(*secret.get(), "old ");
        std::fs::write(&path, "new").unwrap();
        wait_until(|| secret.is_valid());
        assert_eq!(secret, ReloadedValue::line("new").unwrap());
        assert!(!format!("{secret:?}").contains("new"));
    }
}
