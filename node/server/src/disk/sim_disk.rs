//! A simulated disk for redb tests. A power cut at any I/O call, even during reopening, loses, tears and reorders
//! unsynced writes. Single calls can also fail.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use redb::StorageBackend;

use crate::testing::TestRng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskFault {
    /// A power cut: every call fails until [`SimDisk::restart`].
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
    /// The content that reads see.
    now: Vec<u8>,
    /// The content that survives any power cut.
    synced: Vec<u8>,
    /// Changes since the last sync.
    unsynced: Vec<Change>,
    /// The pending fault, and the number of calls before it.
    fault: Option<(u64, DiskFault)>,
    is_powered_off: bool,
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
        Self(Arc::new(Mutex::new(Disk { random, now, synced, unsynced, fault: None, is_powered_off: false })))
    }

    /// Injects a fault after `calls` more calls.
    pub(crate) fn fail_after(&self, calls: u64, fault: DiskFault) {
        self.disk().fault = Some((calls, fault));
    }

    /// Cancels the pending fault.
    pub(crate) fn heal(&self) {
        self.disk().fault = None;
    }

    /// Simulates a restart after a power cut: a random subset of unsynced writes survives, possibly torn.
    pub(crate) fn restart(&self) {
        let mut disk = self.disk();
        let Disk { random, synced, unsynced, .. } = &mut *disk;
        // The file gets any one of its lengths, and writes are applied in random order.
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
        (disk.fault, disk.is_powered_off) = (None, false);
    }

    /// The file is replaced by an empty one.
    pub(crate) fn clear(&self) -> io::Result<()> {
        let mut disk = self.call()?;
        (disk.now, disk.synced, disk.unsynced) = Default::default();
        Ok(())
    }

    /// Flips a random bit, durably.
    pub(crate) fn rot(&self) {
        let mut disk = self.disk();
        let length = disk.now.len() as u64;
        let at = disk.random.below(length) as usize;
        let bit = disk.random.below(8);
        if let Some(byte) = disk.now.get_mut(at) {
            *byte ^= 1 << bit;
        }
        disk.synced = disk.now.clone();
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.0.lock()
    }

    /// Counts an I/O call and fails it if a fault is due.
    fn call(&self) -> io::Result<MutexGuard<'_, Disk>> {
        let mut disk = self.disk();
        match &mut disk.fault {
            Some((0, DiskFault::Refusal(kind))) => {
                let refused = io::Error::from(*kind);
                disk.fault = None;
                return Err(refused);
            }
            Some((0, DiskFault::Power)) => disk.is_powered_off = true,
            Some((calls, _)) => *calls -= 1,
            None => {}
        }
        if disk.is_powered_off { Err(io::Error::other("the power is gone")) } else { Ok(disk) }
    }

    fn change(&self, change: Change) -> io::Result<()> {
        let was_powered_off = self.disk().is_powered_off;
        let called = self.call().map(drop);
        let mut disk = self.disk();
        // A write in progress during the power cut may also survive.
        if called.is_ok() || disk.is_powered_off && !was_powered_off {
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
