//! One statement per line.

use crate::assert_none;
use crate::files::rust_files;

#[test]
fn no_let_binds_a_tuple_literal() {
    let mut breaches = Vec::new();
    for file in rust_files() {
        let count = file.summary().tuple_lets;
        if count > 0 {
            breaches.push(format!("{}: {count}", file.path));
        }
    }
    assert_none("write one `let` for each value", &breaches);
}
