//! Each mutation of the record path must make the product differ from the reference implementation.
//!
//! A mutation holds for the whole process and would fail any test that runs beside it, so this program has one test.

use featuregrid_protocol::mutations::{Mutation, choose};
use featuregrid_simulations::windows::{compare_until, run_case};

const CAUGHT: &[Mutation] = &[
    Mutation::IdKeptTooShort,
    Mutation::IdKeptByArrival,
    Mutation::TailOffByOne,
    Mutation::ExactNotCut,
    Mutation::TFromWallClock,
    Mutation::LateMovesPrefix,
    Mutation::FoldWrongHop,
    Mutation::HeadInclusive,
    Mutation::CurrentIncluded,
    Mutation::RawByArrival,
    Mutation::RoundHalfUp,
    Mutation::TornSnapshot,
    Mutation::NullDecides,
    Mutation::QuotientTruncated,
    Mutation::ProductWraps,
    Mutation::ZoneForgotten,
    Mutation::ListsByArrival,
    Mutation::OtherForgotten,
    Mutation::StaleMergeCache,
    Mutation::TrainingSeesLater,
    Mutation::Q1NullLosesPlace,
    Mutation::Q2FieldsSeparated,
    Mutation::Q3TiesByTile,
    Mutation::Q4SharedLimit,
    Mutation::Q9KeylessIsNull,
];

#[test]
fn every_mutation_is_detected_by_a_reproducible_case() {
    for mutation in CAUGHT {
        choose(Some(*mutation));
        let report = compare_until(0, 300_000, 1);
        let Some(first) = report.differences.first() else { panic!("{} was not caught", mutation.name()) };
        println!("{} is caught by case {}", mutation.name(), first.case.number);
        assert!(run_case(first.case).differing > 0, "{}: {:?} does not differ alone", mutation.name(), first.case);
    }
}
