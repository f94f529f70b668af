//! The natural sort order that all listings use for the files below a folder.

/// A sort key for a relative path. Folders are compared one by one, and `part-2` precedes `part-10`.
pub(super) fn natural_order(path: &[u8]) -> impl Ord + use<> {
    // Runs of digits compare by length first, which orders numbers with equal padding, or with none, numerically.
    let of_name = |name: &[u8]| {
        let runs = name.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
        runs.map(|run| (if run[0].is_ascii_digit() { run.len() } else { 0 }, run.to_vec())).collect::<Vec<_>>()
    };
    path.split(|byte| *byte == b'/').map(of_name).collect::<Vec<_>>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_ascend_and_a_folder_stays_together() {
        assert!(["", "a/part-2", "a/part-10", "a-b/part-1"].is_sorted_by_key(|path| natural_order(path.as_bytes())));
    }
}
