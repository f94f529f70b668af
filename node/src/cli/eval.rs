//! `featuregrid eval`: evaluates definitions on files and prints the rows. The values are those of a training set with
//! `--known as-happened`.

use std::io::{IsTerminal as _, stdout};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use featuregrid_actors::training::TrainingMode;
use featuregrid_base::remark;
use featuregrid_base::terminal::write_text;
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_training::spine::Spine;
use featuregrid_training::{evaluate, output};

use super::bucket_files::BucketFiles;
use super::event_files::EventFileArguments;
use super::output::print_warnings;
use super::selection::SelectionArguments;
use super::variables::VariableArguments;

/// `featuregrid eval`
#[derive(Debug, clap::Args)]
pub(super) struct EvalArguments {
    /// Definitions: files (YAML) or folders.
    #[arg(required = true)]
    definitions: Vec<PathBuf>,
    /// Events: a file (JSON, CSV or Parquet) or a folder, local or s3://BUCKET/KEY; with several sources SOURCE=FILE.
    /// May be repeated.
    #[arg(long, required = true)]
    events: Vec<String>,
    /// What to evaluate, in the same formats: join keys, `as_of` (RFC 3339, or seconds or milliseconds since 1970), and
    /// the request values of on-demand features.
    #[arg(long)]
    spine: PathBuf,
    #[command(flatten)]
    selection: SelectionArguments,
    #[command(flatten)]
    variables: VariableArguments,
    #[command(flatten)]
    files: EventFileArguments,
}

pub(super) fn run(arguments: &EvalArguments) -> anyhow::Result<ExitCode> {
    let plan = Arc::new(arguments.variables.input(arguments.definitions.clone()).plan()?);
    let options = arguments.files.options(&plan, TrainingMode::AsHappened)?;

    let set = BucketFiles::with(|files| {
        // The spine has the keys and times to evaluate. Cutoffs, which limit a row to the records that had arrived, do
        // not apply in this mode.
        let spine_path = files.download(&arguments.spine, "--spine")?;
        let mut spine = Spine::read_without_cutoffs(&spine_path, &plan, options.memory, &options.notation)?
            .select(&plan, arguments.selection.or_views(&[]))?;
        // `added` describes the feature columns that are added to the spine.
        spine.added.has_full_names = arguments.files.full_names;
        let events = arguments.events.iter().map(|given| files.download_events(given));
        let mut set = evaluate(&plan, spine, &events.collect::<Result<Vec<_>, _>>()?, options)?;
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
