//! `featuregrid eval`: evaluates definitions on files and prints the rows. The values are those of a training set with
//! `--known as-happened`.

use std::io::{IsTerminal as _, stdout};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context as _;
use featuregrid_actors::training::TrainingMode;
use featuregrid_base::remark;
use featuregrid_base::terminal::write_text;
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_training::checks::HistoryChecks;
use featuregrid_training::labels::LabelJob;
use featuregrid_training::progress::TrainingProgress;
use featuregrid_training::spine::Spine;
use featuregrid_training::{evaluate, output};

use super::bucket_files::BucketFiles;
use super::event_files::EventFileArguments;
use super::output::print_warnings;
use super::selection::SelectionArguments;
use super::spine_flags::SpineArguments;
use super::variables::VariableArguments;

/// `featuregrid eval`
#[derive(Debug, clap::Args)]
pub(super) struct EvalArguments {
    /// Definitions: YAML files, or folders of them.
    #[arg(required = true)]
    definitions: Vec<PathBuf>,
    /// Event file (JSON, CSV or Parquet) or folder, either local or in a bucket (s3://, gs://, az://); may be repeated.
    /// If there are several sources, write SOURCE=FILE.
    #[arg(long, required = true)]
    events: Vec<String>,
    #[command(flatten)]
    rows: SpineArguments,
    #[command(flatten)]
    selection: SelectionArguments,
    #[command(flatten)]
    variables: VariableArguments,
    #[command(flatten)]
    files: EventFileArguments,
}

pub(super) fn run(arguments: &EvalArguments) -> anyhow::Result<ExitCode> {
    let definitions = arguments.variables.input(arguments.definitions.clone()).read()?;
    let plan = Arc::new(definitions.plan()?);
    let options = arguments.files.options(&plan, TrainingMode::AsHappened)?;
    let labels = &arguments.rows.labels(&definitions, &plan, &options)?;

    let set = BucketFiles::with(|files| {
        let selection = arguments.selection.or_views(&[]);
        // Cutoffs, which limit a row to the records that had arrived, do not apply in this mode.
        let read_file = |path: &PathBuf| {
            let path = files.download(path, "--spine")?;
            Spine::read_without_cutoffs(&path, &plan, options.memory, &options.notation)?.select(&plan, selection)
        };
        let from_file = arguments.rows.spine.as_ref().map(read_file).transpose()?;
        let events =
            &arguments.events.iter().map(|given| files.download_events(given)).collect::<Result<Vec<_>, _>>()?;

        let progress = &TrainingProgress::default();
        let mut spine =
            match arguments.rows.of_events(selection, Some(options.known), HistoryChecks::default(), &options)? {
                Some(rows) => rows.read(&plan, events, &options, progress)?.0,
                None => from_file.context("add --spine or --spine-from")?,
            };
        // `added` describes the feature columns that are added to the spine.
        spine.added.has_full_names = arguments.files.full_names;

        let until = arguments.rows.labels_until(&options)?;
        let labels = LabelJob { labels, until, events, checks: HistoryChecks::default(), options: &options, progress };
        labels.check(&plan, &spine)?;
        let mut set = evaluate(&plan, spine, events, options.clone())?;
        labels.add_to(&mut set)?;
        files.restore_urls(&mut set.report.warnings);
        Ok(set)
    })?;

    write_text(stdout().lock(), stdout().is_terminal(), |out| output::print(&plan, &set, out))?;
    print_warnings(&set.report.warnings);

    // Print the accounting of all records and rows.
    let PartitionCounters { records, late, dead_lettered, tombstones, unmatched, routed, views } = set.report.counters;
    remark!(
        "records {records} = late {late} + dead_lettered {dead_lettered} + tombstones {tombstones} + unmatched \
         {unmatched} + routed {routed}"
    );
    let rows: u64 = views.values().map(|view| view.rows).sum();
    let rejected: u64 = views.values().map(|view| view.rejected).sum();
    let applied = rows - set.report.duplicate - rejected;
    remark!("rows {rows} = applied {applied} + duplicate {} + rejected {rejected}", set.report.duplicate);
    Ok(ExitCode::SUCCESS)
}
