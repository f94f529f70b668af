//! Writes the files that commands produce. Each appears complete or not at all.

use std::fs::{self, File};
use std::path::Path;

use anyhow::Context as _;

/// Lets `fill` write a hidden file next to `path`, and then renames it. A pipe or a device is written directly.
pub fn write(path: &Path, fill: impl FnOnce(&File) -> anyhow::Result<()>) -> anyhow::Result<()> {
    replace(path, fill).with_context(|| path.display().to_string())
}

fn replace(path: &Path, fill: impl FnOnce(&File) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let earlier = fs::metadata(path).ok();
    // These paths refer to an open file descriptor, which a rename would not replace.
    let is_descriptor = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"].iter().any(|name| path.starts_with(name));
    if is_descriptor || earlier.as_ref().is_some_and(|earlier| !earlier.is_file()) {
        return fill(&File::create(path)?);
    }

    // Resolve symbolic links, so that the rename replaces the target and not the link.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let part = path.with_file_name(format!(".featuregrid-{:016x}.part", crate::entropy::number()));
    let file = File::create_new(&part)?;
    let written = (|| {
        if let Some(earlier) = earlier {
            file.set_permissions(earlier.permissions())?;
        }
        fill(&file)?;
        file.sync_all()?;
        Ok(fs::rename(&part, &path)?)
    })();
    if written.is_err() {
        let _ = fs::remove_file(&part);
    }
    written
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_failed_write_leaves_the_earlier_file_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("table.csv");
        let link = folder.path().join("latest.csv");
        write(&path, |mut file| Ok(file.write_all(b"first")?)).unwrap();
        let failed = write(&path, |mut file| {
            file.write_all(b"half")?;
            anyhow::bail!("the disk is full")
        });
        assert!(format!("{:#}", failed.unwrap_err()).ends_with("table.csv: the disk is full"));
        assert_eq!((fs::read(&path).unwrap(), folder.path().read_dir().unwrap().count()), (b"first".to_vec(), 1));

        std::os::unix::fs::symlink(&path, &link).unwrap();
        write(&link, |mut file| Ok(file.write_all(b"second")?)).unwrap();
        assert!(link.is_symlink() && fs::read(&path).unwrap() == b"second");
    }
}
