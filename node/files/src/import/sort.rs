//! A stable sort of rows by time that needs little memory: sorted runs in a temporary file, and one merge.
//!
//! In the file, each row is a frame: its time (i64), its length (u32) and its bytes.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use featuregrid_protocol::time::Timestamp;

use crate::event_files::write_frame;

/// The minimum and maximum size of each run's read buffer during the merge.
const BUFFER_BYTES: (usize, usize) = (512, 1 << 20);

pub(crate) struct RowSorter {
    /// The approximate memory limit in bytes.
    memory: usize,
    bytes: Vec<u8>,
    /// The rows of the open run, with their places in `bytes`.
    rows: Vec<(Timestamp, Range<usize>)>,
    file: File,
    /// The byte range of each finished run in `file`.
    runs: Vec<Range<u64>>,
}

/// Reads the remaining byte range of one run.
struct RunReader<'f>(&'f File, Range<u64>);

impl Read for RunReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(file, rest) = self;
        let length = buffer.len().min((rest.end - rest.start) as usize);
        let read = file.read_at(&mut buffer[..length], rest.start)?;
        rest.start += read as u64;
        Ok(read)
    }
}

impl RowSorter {
    pub(crate) fn new(memory: usize) -> io::Result<Self> {
        Ok(Self { memory, bytes: Vec::new(), rows: Vec::new(), file: tempfile::tempfile()?, runs: Vec::new() })
    }

    pub(crate) fn push(&mut self, time: Timestamp, row: &[u8]) -> io::Result<()> {
        self.rows.push((time, self.bytes.len()..self.bytes.len() + row.len()));
        self.bytes.extend_from_slice(row);
        // A vector may have twice the capacity that it uses.
        if 2 * (self.bytes.len() + size_of_val(&self.rows[..])) >= self.memory { self.end_run() } else { Ok(()) }
    }

    fn end_run(&mut self) -> io::Result<()> {
        self.rows.sort_unstable_by_key(|(time, place)| (*time, place.start));

        let start = self.file.stream_position()?;
        let mut out = BufWriter::new(&self.file);
        for (time, place) in self.rows.drain(..) {
            write_frame(&mut out, time, &self.bytes[place])?;
        }
        out.flush()?;

        self.runs.push(start..out.stream_position()?);
        self.bytes.clear();
        Ok(())
    }

    /// Passes the rows to `take` in order of time. Rows with equal times keep their insertion order.
    pub(crate) fn finish(mut self, mut take: impl FnMut(Timestamp, &[u8]) -> io::Result<()>) -> io::Result<()> {
        self.end_run()?;
        drop((self.bytes, self.rows));

        let capacity = (self.memory / self.runs.len()).clamp(BUFFER_BYTES.0, BUFFER_BYTES.1);
        let open = |run| BufReader::with_capacity(capacity, RunReader(&self.file, run));
        let mut runs: Vec<_> = self.runs.into_iter().map(open).collect();
        // A min-heap with the time of each run's next row. The run's reader is positioned just after that time.
        let mut heads = BinaryHeap::new();
        for (number, run) in runs.iter_mut().enumerate() {
            if let Some(time) = next_time(run)? {
                heads.push(Reverse((time, number)));
            }
        }

        let mut row = Vec::new();
        while let Some(Reverse((time, number))) = heads.pop() {
            let run = &mut runs[number];
            row.resize(u32::from_le_bytes(read_array(run)?) as usize, 0);
            run.read_exact(&mut row)?;
            take(time, &row)?;
            if let Some(next) = next_time(run)? {
                heads.push(Reverse((next, number)));
            }
        }
        Ok(())
    }
}

fn next_time(run: &mut impl BufRead) -> io::Result<Option<Timestamp>> {
    if run.fill_buf()?.is_empty() { Ok(None) } else { Ok(Some(Timestamp(i64::from_le_bytes(read_array(run)?)))) }
}

fn read_array<const N: usize>(run: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    run.read_exact(&mut bytes).map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn equals_a_stable_sort_with_any_memory(
            mut rows in vec((-5..5_i64, vec(any::<u8>(), 1..700)), 0..60),
            memory in 1..20_000_usize,
        ) {
            let mut sorter = RowSorter::new(memory).unwrap();
            rows.iter().for_each(|(time, row)| sorter.push(Timestamp(*time), row).unwrap());
            let mut sorted = Vec::new();
            let take = |time: Timestamp, row: &[u8]| {
                sorted.push((time.0, row.to_vec()));
                Ok(())
            };
            sorter.finish(take).unwrap();
            rows.sort_by_key(|(time, _)| *time);
            prop_assert_eq!(sorted, rows);
        }
    }
}
