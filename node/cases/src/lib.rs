//! Runs the test cases of feature definitions, for `featuregrid test`. Values are computed by the training set engine,
//! and the events behind a wrong value are listed by the `explain` engine.
//!
//! `document` parses a file. A `case` in it has `record`s, and `read`s with `expectation`s. `replay` decodes the
//! records and evaluates the reads, `evidence` lists the events behind a value, and `edit` writes values into the text.
//! `report` and `junit` put the results into words. Only `files`, which finds the cases, does I/O.

mod case;
mod document;
mod edit;
mod evidence;
mod expectation;
mod files;
mod junit;
mod read;
mod record;
mod replay;
mod report;

use std::sync::Arc;

use featuregrid_protocol::plan::Plan;

use self::case::TestCase;
pub use self::document::CaseMistake;
use self::edit::EditedText;
pub use self::files::{TestFiles, file_beside};
pub use self::junit::junit_xml;
pub use self::report::{CaseFailure, CaseReport, FileReport, TestTotals};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Runs all cases of a file.
///
/// # Errors
/// The first mistake in the file.
pub fn run(plan: &Arc<Plan>, text: &str) -> Result<Vec<CaseReport>, CaseMistake> {
    let body = text.trim_start_matches(BYTE_ORDER_MARK);
    let explained = |mistake: CaseMistake| mistake.with_lookalike(body);
    let root = document::parse(body).map_err(explained)?;
    TestCase::all(plan, &root).map_err(explained)?.iter().map(|case| case.run(plan).map_err(explained)).collect()
}

#[derive(Debug)]
pub struct UpdatedCases {
    pub text: String,
    /// The results of running the updated text.
    pub cases: Vec<CaseReport>,
}

/// Replaces the expected values that are blank or differ, and leaves the rest of the text as it is.
///
/// # Errors
/// As [`run`].
pub fn update(plan: &Arc<Plan>, text: &str) -> Result<UpdatedCases, CaseMistake> {
    let body = text.trim_start_matches(BYTE_ORDER_MARK);
    let explained = |mistake: CaseMistake| mistake.with_lookalike(body);
    let root = document::parse(body).map_err(explained)?;
    let mut edited = EditedText::new(body);
    for case in TestCase::all(plan, &root).map_err(explained)? {
        case.update(plan, &mut edited).map_err(explained)?;
    }

    let byte_order_mark = &text[..text.len() - body.len()];
    let updated = [byte_order_mark, &edited.finish()].concat();
    let cases = run(plan, &updated).map_err(|mistake| CaseMistake {
        message: "the values near this line cannot be replaced; write each as `NAME: VALUE`".to_owned(),
        ..mistake
    })?;
    Ok(UpdatedCases { text: updated, cases })
}

#[cfg(test)]
mod tests;
