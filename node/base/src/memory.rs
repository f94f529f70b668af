//! The memory limit of this process, and how much of it is in use.
//!
//! Entity state has a budget of its own. Every other queue, buffer or cache takes a [`share`] of the limit as its
//! bound.

use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The smallest limit that a node supports.
pub const LIMIT_MIN: usize = 256 << 20;
/// Assumed where the system does not report its memory.
const LIMIT_UNKNOWN: usize = 8 << 30;

static LIMIT: OnceLock<usize> = OnceLock::new();
static USED: AtomicUsize = AtomicUsize::new(0);

/// Overrides the limit of the container or machine. Has no effect after the first call of [`limit`].
pub fn set_limit(bytes: usize) {
    LIMIT.get_or_init(|| bytes);
}

/// The memory limit in bytes: the configured limit, or else the limit of the container or machine.
#[must_use]
pub fn limit() -> usize {
    let of_system = || {
        let mut system = sysinfo::System::new().ok()?;
        system.refresh_memory();
        let of_groups = cgroup_limit(|path| std::fs::read_to_string(path).ok());
        usize::try_from(system.total_memory().min(of_groups.unwrap_or(u64::MAX))).ok()
    };
    *LIMIT.get_or_init(|| of_system().unwrap_or(LIMIT_UNKNOWN))
}

/// The lowest limit of the process's cgroup and its parents. Unlike `sysinfo`, it passes over groups without the file:
/// in v2 a parent need not delegate the controller, and in v1 a container sees its own group as the root.
fn cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    // Each line has the form `ID:CONTROLLERS:/GROUP`. The controllers are empty in cgroup v2.
    let of_hierarchy = |line: &str| {
        let (_id, rest) = line.split_once(':')?;
        let (controllers, group) = rest.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let limit = |ancestor| read(&Path::new(root).join(ancestor).join(file))?.trim().parse::<u64>().ok();
        Path::new(group).ancestors().filter_map(limit).min()
    };
    read(Path::new("/proc/self/cgroup"))?.lines().filter_map(of_hierarchy).min()
}

/// One `divisor`th of the limit, but no more than `most`. Below [`LIMIT_MIN`], shares shrink no further.
#[must_use]
pub fn share(divisor: usize, most: usize) -> usize {
    (limit().max(LIMIT_MIN) / divisor).min(most)
}

/// Measures the resident bytes of the process without mapped files, which the kernel can reclaim. Returns 0 on systems
/// other than Linux.
pub fn measure() -> usize {
    let bytes = status_bytes("RssAnon:");
    USED.store(bytes, Ordering::Relaxed);
    bytes
}

/// The peak resident bytes of the process, including mapped files. Returns 0 on systems other than Linux.
#[must_use]
pub fn resident_peak() -> usize {
    status_bytes("VmHWM:")
}

/// Like [`resident_peak`], less the mapped files that are resident now.
#[must_use]
pub fn peak_without_files() -> usize {
    resident_peak().saturating_sub(status_bytes("RssFile:"))
}

fn status_bytes(field: &str) -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next()?.parse().ok());
    kib.map_or(0, |kib: usize| kib << 10)
}

/// The last result of [`measure`].
#[must_use]
pub fn used() -> usize {
    USED.load(Ordering::Relaxed)
}

/// Whether [`used`] has reached this percentage of the limit.
#[must_use]
pub fn is_above(percent: usize) -> bool {
    used() >= limit() / 100 * percent
}

/// Parses a size such as `8GiB`, `512MiB`, or a number of bytes.
///
/// # Errors
/// The text is not a positive size. The message shows valid examples.
pub fn parse_size(text: &str) -> Result<usize, String> {
    let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("", 1)];
    let parsed = units.into_iter().find_map(|(unit, size)| Some((text.strip_suffix(unit)?.trim(), size)));
    let count = parsed.and_then(|(digits, size): (&str, usize)| digits.parse::<usize>().ok()?.checked_mul(size));
    count
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| format!("`{text}` is not a size; write, for example, 8GiB or 512MiB"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_the_lowest_of_the_own_cgroup_and_its_parents() {
        for (groups, wanted) in [
            ("0::/\n", None),
            ("0::/a.slice/small.service\n", Some(1000)),
            ("0::/a.slice/large.service/task\n", Some(2000)),
            ("5:cpu:/a.slice\n4:memory:/job:1/step\n0::/\n", Some(4000)),
            ("4:memory:/docker/c1\n", Some(5000)),
        ] {
            let files = [
                ("/proc/self/cgroup", groups),
                ("/sys/fs/cgroup/memory.max", "max\n"),
                ("/sys/fs/cgroup/a.slice/memory.max", "2000\n"),
                ("/sys/fs/cgroup/a.slice/small.service/memory.max", "1000\n"),
                ("/sys/fs/cgroup/a.slice/large.service/memory.max", "3000\n"),
                ("/sys/fs/cgroup/memory/job:1/memory.limit_in_bytes", "4000\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "5000\n"),
            ];
            let read = |path: &Path| Some(files.iter().find(|file| Path::new(file.0) == path)?.1.to_owned());
            assert_eq!(cgroup_limit(read), wanted, "{groups}");
        }
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(parse_size("2GiB"), Ok(2 << 30));
        assert_eq!(parse_size("1000"), Ok(1000));
        assert!(
            [parse_size("0"), parse_size("x"), parse_size("5GB"), parse_size("99999999999999999999GiB")]
                .iter()
                .all(Result::is_err)
        );
    }
}
