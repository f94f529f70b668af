//! A disk under redb that fails: it loses, tears and reorders what was not synced when the power goes, at any input or output,
//! also while the file is being opened again; or it refuses one of them. Knows no file format.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::StorageBackend;

use crate::testing::TestRng;

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The power goes: nothing is answered until [`SimDisk::restart`].
    Power,
    /// One call is refused.
    Refusal(io::ErrorKind),
}

/// One file on the disk. Clones are the same file.
#[derive(Clone, Debug)]
pub(crate) struct SimDisk(Arc<Mutex<Disk>>);

#[derive(Debug)]
struct Disk {
    random: TestRng,
    /// As it is read.
    now: Vec<u8>,
    /// As it is after a power cut, whatever becomes of the rest.
    synced: Vec<u8>,
    /// The rest.
    unsynced: Vec<Change>,
    /// After how many calls something goes wrong.
    fault: Option<(u64, Fault)>,
    is_dark: bool,
}

#[derive(Debug)]
enum Change {
    Write(usize, Vec<u8>),
    Length(usize),
}

impl Change {
    fn apply(&self, to: &mut Vec<u8>) {
        match self {
            Self::Length(length) => to.resize(*length, 0),
            Self::Write(at, bytes) => {
                if let Some(place) = to.get_mut(*at..) {
                    let fits = bytes.len().min(place.len());
                    place[..fits].copy_from_slice(&bytes[..fits]);
                }
            }
        }
    }
}

impl SimDisk {
    /// An empty file.
    pub(crate) fn new(seed: u64) -> Self {
        let (now, synced, unsynced) = Default::default();
        let random = TestRng::new(seed);
        Self(Arc::new(Mutex::new(Disk { random, now, synced, unsynced, fault: None, is_dark: false })))
    }

    /// After `calls` more calls, something goes wrong.
    pub(crate) fn fail_after(&self, calls: u64, fault: Fault) {
        self.disk().fault = Some((calls, fault));
    }

    /// Nothing goes wrong any more.
    pub(crate) fn heal(&self) {
        self.disk().fault = None;
    }

    /// The power is back, or was away for a moment: some of what was not synced is there, in pieces.
    pub(crate) fn restart(&self) {
        let mut disk = self.disk();
        let Disk { random, synced, unsynced, .. } = &mut *disk;
        // How long the file is, is told by one of its lengths; what was written is there in any order.
        let (lengths, mut writes): (Vec<_>, Vec<_>) =
            unsynced.drain(..).partition(|change| matches!(change, Change::Length(_)));
        if let Some(length) = lengths.get(random.below(lengths.len() as u64 + 1) as usize) {
            length.apply(synced);
        }
        while !writes.is_empty() {
            let at = random.below(writes.len() as u64) as usize;
            let Change::Write(at, mut bytes) = writes.swap_remove(at) else { continue };
            match random.below(4) {
                0 => continue,
                1 => bytes.truncate(random.below(bytes.len() as u64) as usize),
                _ => {}
            }
            Change::Write(at, bytes).apply(synced);
        }
        disk.now = disk.synced.clone();
        (disk.fault, disk.is_dark) = (None, false);
    }

    /// The file is replaced by an empty one.
    pub(crate) fn clear(&self) -> io::Result<()> {
        let mut disk = self.call()?;
        (disk.now, disk.synced, disk.unsynced) = Default::default();
        Ok(())
    }

    /// Some byte is another one, whatever is synced.
    pub(crate) fn rot(&self) {
        let mut disk = self.disk();
        let length = disk.now.len() as u64;
        let (at, bit) = (disk.random.below(length) as usize, disk.random.below(8));
        if let Some(byte) = disk.now.get_mut(at) {
            *byte ^= 1 << bit;
        }
        disk.synced = disk.now.clone();
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One call: the disk, unless something goes wrong.
    fn call(&self) -> io::Result<MutexGuard<'_, Disk>> {
        let mut disk = self.disk();
        match &mut disk.fault {
            Some((0, Fault::Refusal(kind))) => {
                let refused = io::Error::from(*kind);
                disk.fault = None;
                return Err(refused);
            }
            Some((0, Fault::Power)) => disk.is_dark = true,
            Some((calls, _)) => *calls -= 1,
            None => {}
        }
        if disk.is_dark { Err(io::Error::other("the power is gone")) } else { Ok(disk) }
    }

    fn change(&self, change: Change) -> io::Result<()> {
        let was_dark = self.disk().is_dark;
        let called = self.call().map(drop);
        let mut disk = self.disk();
        // Of what was under way when the power went, something may be there, too.
        if called.is_ok() || disk.is_dark && !was_dark {
            change.apply(&mut disk.now);
            disk.unsynced.push(change);
        }
        called
    }
}

impl StorageBackend for SimDisk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.call()?.now.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let disk = self.call()?;
        let bytes = disk.now.get(offset as usize..).and_then(|rest| rest.get(..out.len()));
        out.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(Change::Length(len as usize))
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut disk = self.call()?;
        let Disk { synced, unsynced, .. } = &mut *disk;
        unsynced.drain(..).for_each(|change| change.apply(synced));
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.change(Change::Write(offset as usize, data.to_vec()))
    }
}
