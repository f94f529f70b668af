//! Reads lines of text, with a limit on their length.

use std::fs::File;
use std::io::{BufRead, BufReader, Read as _};
use std::path::Path;

use anyhow::{Context, bail};
use featuregrid_protocol::limits::FILE_LINE_BYTES_MAX;

/// The non-empty lines of a file, with line numbers starting at 1.
///
/// # Errors
/// The file cannot be opened. An item is an error if its line cannot be read, is too long or is not UTF-8.
pub fn lines(path: &Path) -> anyhow::Result<impl Iterator<Item = anyhow::Result<(usize, String)>>> {
    let name = path.display().to_string();
    let mut file = BufReader::new(File::open(path).with_context(|| name.clone())?);
    let mut number = 0;
    let lines = std::iter::from_fn(move || {
        number += 1;
        match line(&mut file) {
            Ok(Some(text)) => Some(Ok((number, text))),
            Ok(None) => None,
            Err(error) => Some(Err(error.context(format!("{name}:{number}")))),
        }
    });
    Ok(lines.filter(|line| !matches!(line, Ok((_, text)) if text.trim().is_empty())))
}

/// The next line without its terminator; `None` at the end of the file.
pub(super) fn line(file: &mut impl BufRead) -> anyhow::Result<Option<String>> {
    let mut line = Vec::new();
    let bytes_read = file.take(FILE_LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line)?;
    if bytes_read == 0 {
        return Ok(None);
    }
    if line.len() > FILE_LINE_BYTES_MAX {
        bail!("the line has more than {FILE_LINE_BYTES_MAX} bytes; write one JSON object per line");
    }

    let mut line = String::from_utf8(line).context("it is not UTF-8 text")?;
    line.truncate(line.trim_end_matches(['\r', '\n']).len());
    Ok(Some(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_numbered_and_bounded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lines");
        std::fs::write(&path, "a\r\n\n \nb").unwrap();
        let read: Vec<_> = lines(&path).unwrap().map(Result::unwrap).collect();
        assert_eq!(read, [(1, "a".to_owned()), (4, "b".to_owned())]);
        std::fs::write(&path, b"a\n\xff\n").unwrap();
        let error = lines(&path).unwrap().nth(1).unwrap().unwrap_err();
        assert!(format!("{error:#}").contains("lines:2: it is not UTF-8 text"), "{error:#}");
        std::fs::write(&path, vec![b'x'; FILE_LINE_BYTES_MAX + 1]).unwrap();
        let error = lines(&path).unwrap().next().unwrap().unwrap_err();
        assert!(format!("{error:#}").contains("lines:1: the line has more than"), "{error:#}");
    }
}
