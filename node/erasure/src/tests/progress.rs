//! Tests passes that are repeated, are interrupted, or meet damage or another writer.

use std::cell::RefCell;
use std::sync::atomic::Ordering;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_archive::PastError;

use super::rig::{ErasureRig, payment, user};
use crate::store::{ObjectReport, PassStore};
use crate::{ErasureFindings, PassCheckpoints};

/// Stores enough files for a checkpoint, each with one row of `u1`, and erases that key.
fn erase_from_many_files(rig: &mut ErasureRig) -> Vec<ObjectKey> {
    let files = (0..130).map(|number| rig.put_sink_file(number, &["u1", "u2"])).collect();
    rig.erase(user("u1"), 260);
    files
}

#[test]
fn a_repeated_pass_changes_nothing() {
    let mut rig = ErasureRig::new();
    let files = [rig.put_history(0, &[payment("u1", "m1"), payment("u2", "m1")]), rig.put_sink_file(0, &["u1", "u2"])];
    rig.erase(user("u1"), 2);
    assert_eq!(rig.rewrite(), 2);
    let rewritten = files.each_ref().map(|file| rig.get(file));

    assert_eq!(rig.rewrite(), 0);
    assert_eq!(files.each_ref().map(|file| rig.get(file)), rewritten);
}

#[test]
fn a_pass_that_is_cancelled_at_a_checkpoint_resumes_without_missing_a_record() {
    let mut rig = ErasureRig::new();
    erase_from_many_files(&mut rig);
    let done = RefCell::new(String::new());
    let cancelling = PassCheckpoints {
        done: "",
        save: &|path| {
            done.replace(path);
            rig.is_cancelled.store(true, Ordering::Relaxed);
            Ok(())
        },
        on_erased: &|_| {},
    };
    assert!(matches!(rig.pass().rewrite(rig.plan(), &cancelling), Err(PastError::Cancelled)));

    rig.is_cancelled.store(false, Ordering::Relaxed);
    assert!(rig.rewrite_after(&done.take()).erased > 0);
    assert_eq!(rig.pass().search(&[user("u1")]).unwrap(), ErasureFindings::default());
}

#[test]
fn a_resumed_pass_skips_the_files_up_to_its_checkpoint() {
    let mut rig = ErasureRig::new();
    let files = [0, 60, 61, 120].map(|number| rig.put_sink_file(number, &["u1", "u2"]));
    rig.erase(user("u1"), 8);

    assert_eq!(rig.rewrite_after(&files[1].path()).erased, 2);
    assert_eq!(files.map(|file| rig.column(&file, "user_id").len()), [2, 2, 1, 1]);
}

#[test]
fn a_damaged_file_is_reported_and_blocks_checkpoints_but_not_other_files() {
    let mut rig = ErasureRig::new();
    let files = erase_from_many_files(&mut rig);
    let backup = rig.get(&files[0]).bytes;
    rig.put(&files[0], &backup[..backup.len() / 2]);

    let outcome = rig.rewrite_after("");
    assert_eq!(outcome.erased, files.len() as u64 - 1);
    assert!(matches!(&outcome.problems[..], [problem] if problem.contains(&files[0].path())), "{:?}", outcome.problems);
    assert!(outcome.checkpoints.is_empty());

    rig.put(&files[0], &backup);
    assert_eq!(rig.rewrite(), 1);
}

#[test]
fn an_object_that_changes_during_an_update_is_examined_again() {
    let rig = ErasureRig::new();
    let file = rig.put_sink_file(0, &["u1"]);
    let pass = rig.pass();
    let store = PassStore { objects: &**pass.objects, runtime: pass.runtime, is_cancelled: pass.is_cancelled };

    let mut concurrent_write = Some(b"newer");
    let updated = store.update(&file, |content| {
        if let Some(newer) = concurrent_write.take() {
            rig.put(&file, newer);
        }
        Ok(ObjectReport { replacement: Some(content.to_ascii_uppercase()), ..ObjectReport::default() })
    });

    updated.unwrap();
    assert_eq!(&rig.get(&file).bytes[..], b"NEWER");
}
