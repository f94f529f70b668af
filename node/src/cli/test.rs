//! `featuregrid test`: runs the test cases in the `*.test.yaml` files next to the definitions.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::anyhow;
use featuregrid_base::{output_file, remark, say, text_file};
use featuregrid_cases::{CaseReport, FileReport, TestFiles, TestTotals};
use featuregrid_protocol::plan::Plan;
use featuregrid_training::output::check_is_no_input;

use super::exit_code;
use super::training_set::definition_files;
use super::variables::VariableArguments;

/// `featuregrid test`
#[derive(Debug, clap::Args)]
pub(super) struct TestArguments {
    /// Definitions: YAML files, or folders of them.
    ///
    /// For a folder, all its `*.test.yaml` files are run. For NAME.yaml, NAME.test.yaml is run. If you also name test
    /// files, only those are run.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    variables: VariableArguments,
    /// Update the test cases with the computed values, filling in blank expectations and overwriting those that differ.
    #[arg(long)]
    update: bool,
    /// Also write the results to this file, as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

pub(super) fn run(arguments: &TestArguments) -> anyhow::Result<ExitCode> {
    let TestFiles { definitions, cases } = TestFiles::find(&arguments.paths)?;
    let input = arguments.variables.input(definitions);
    if let Some(junit) = &arguments.junit {
        check_is_no_input(junit, definition_files(&input)?.iter().chain(&cases).map(PathBuf::as_path))?;
    }

    let reports: Vec<FileReport> = match input.plan().map(Arc::new) {
        Ok(plan) => cases.iter().map(|path| FileReport::new(path, run_file(&plan, path, arguments.update))).collect(),
        Err(mistakes) => vec![FileReport::new(&input.paths[0], Err(mistakes))],
    };
    for report in &reports {
        match &report.cases {
            Ok(cases) => {
                for case in cases {
                    say!("{}", case.text(&report.file));
                }
            }
            Err(mistake) => remark!("{mistake}"),
        }
    }

    let totals = TestTotals::of(&reports);
    say!("{totals}");
    if let Some(junit) = &arguments.junit {
        write(junit, &featuregrid_cases::junit_xml(&reports))?;
    }
    Ok(exit_code(totals.is_success()))
}

fn run_file(plan: &Arc<Plan>, path: &Path, updates: bool) -> anyhow::Result<Vec<CaseReport>> {
    let text = text_file::read(path)?;
    let located = |mistake| anyhow!("{}:{mistake}", path.display());
    if !updates {
        return featuregrid_cases::run(plan, &text).map_err(located);
    }

    let updated = featuregrid_cases::update(plan, &text).map_err(located)?;
    if updated.text != text {
        write(path, &updated.text)?;
        remark!("updated {}; review the change", path.display());
    }
    Ok(updated.cases)
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    output_file::write(path, |mut file| Ok(file.write_all(text.as_bytes())?))
}
