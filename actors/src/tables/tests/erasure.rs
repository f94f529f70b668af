//! Tables of files after an erasure of `u1`.

use super::rig::TableRig;
use super::{DATED, row};
use crate::tables::LoadMode::{Compare, Prune, Requested};

#[test]
fn an_older_file_brings_back_neither_a_row_nor_a_dead_letter() {
    for settings in ["", DATED] {
        let mut rig = TableRig::new(&format!("max_missing: 0, max_rejected: 1, {settings}"));
        rig.write("a", [row("u1", -2, 1), row("u1", -1, "wrong"), row("u2", -2, 2)]);
        rig.load(Requested).unwrap();
        rig.erase("u1");
        let records = rig.records();
        for mode in [Requested, Compare, Prune] {
            assert_eq!(rig.load(mode).unwrap().erasure_warning(), None);
        }
        assert_eq!((rig.read("u1", 1), rig.read("u2", 1), rig.records()), (None, Some(2), records));
    }
}

#[test]
fn the_same_file_written_again_has_a_warning_until_its_key_is_erased_again() {
    for settings in ["", DATED] {
        let mut rig = TableRig::new(settings);
        let rows = [row("u1", -2, 1), row("u2", -2, 2)];
        rig.write("a", rows.clone());
        rig.load(Requested).unwrap();
        rig.erase("u1");
        rig.write("a", rows);
        let outcome = |rig: &TableRig| (rig.load(Requested).unwrap().erasure_warning().is_some(), rig.read("u1", 1));
        assert_eq!(outcome(&rig), (true, Some(1)));
        rig.erase("u2");
        assert_eq!(outcome(&rig), (true, Some(1)));
        rig.erase("u1");
        assert_eq!(outcome(&rig), (false, None));
    }
}

#[test]
fn erased_versions_are_neither_stale_nor_withdrawn() {
    let mut rig = TableRig::new(DATED);
    for (name, at) in [("a", -72), ("b", -48), ("c", -24)] {
        rig.write(name, [row("u1", at, 1), row("u2", at, 2)]);
    }
    rig.load(Requested).unwrap();
    rig.files.remove("a");
    assert_eq!(rig.load(Requested).unwrap().stale_rows, 2);
    rig.erase("u1");
    assert_eq!(rig.load(Requested).unwrap().stale_rows, 1);
    rig.files.remove("b");
    assert_eq!(rig.load(Requested).unwrap().stale_rows, 2);
    assert_eq!(rig.load(Prune).unwrap().report.unwrap().deleted, 2);
}
