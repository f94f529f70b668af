//! A temporary file of numbered chunks, in which imports and pushes hold their events until all input is checked.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;

#[derive(Debug)]
pub(crate) struct ChunkFile {
    file: File,
    /// The offset at which each chunk begins, followed by the end of the last chunk.
    bounds: Vec<u64>,
}

impl ChunkFile {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { file: tempfile::tempfile()?, bounds: vec![0] })
    }

    pub(crate) fn count(&self) -> usize {
        self.bounds.len() - 1
    }

    pub(crate) fn append(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.file.write_all(chunk)?;
        let end = self.bounds[self.count()] + chunk.len() as u64;
        self.bounds.push(end);
        Ok(())
    }

    pub(crate) fn read(&self, number: usize) -> io::Result<Vec<u8>> {
        let start = self.bounds[number];
        let mut chunk = vec![0; (self.bounds[number + 1] - start) as usize];
        self.file.read_exact_at(&mut chunk, start)?;
        Ok(chunk)
    }
}
