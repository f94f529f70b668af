//! Reads the files of a table for a training set. The rows are converted and validated as by a cluster's table loader,
//! so files that a cluster would refuse are refused here too.

use std::path::Path;

use featuregrid_actors::tables::{CheckedSource, LoadError, RecordSort as _, SourceCheck};
use featuregrid_files::event_files::{EventFeed, EventFile, PayloadSender};
use featuregrid_files::import::DiskSort;
use featuregrid_files::input::{self, InputFile, InputFolder};
use featuregrid_protocol::ids::SourceId;
use featuregrid_tables::rows::RowConverter;

pub(super) fn read(table: SourceId, path: &Path, feed: &mut EventFeed<'_, '_>) -> anyhow::Result<()> {
    let plan = feed.plan;
    let notation = feed.notation;
    let mut check = SourceCheck::new(plan, table, DiskSort::new()?);
    let InputFolder { files, incompleteness } = input::list_folder(path)?;
    // `incompleteness` is a sign that an export has not finished. Only an undated table, whose rows have no timestamps,
    // needs a complete export.
    let is_undated = plan.sources[table].table().is_some_and(|table_plan| table_plan.dated.is_none());
    let mut pending_warning = if is_undated { incompleteness } else { None };

    for input in files {
        let file = EventFile::new(plan, table, input.clone());
        let mut rows = file.open()?;
        // A file of log records is a copy of the table's history, which a loader has already validated.
        if file.has_log_records(&mut rows)? {
            file.read_table_log(rows, feed)?;
            continue;
        }

        if let Some(why) = pending_warning.take() {
            feed.warn(path, format!("it may not be complete, so a cluster would not load it; {why}"))?;
        }

        // Each converted row goes both to the training set (`sender`) and to the validation (`check_row`).
        let mut sender = PayloadSender::new(file, feed)?;
        check.read(input.path.display().to_string(), |check_row| {
            RowConverter::new(&input, &plan.sources[table]).read(rows, notation, &mut |line, record| {
                sender.push(line, record.payload.as_deref().unwrap_or_default(), feed)?;
                Ok(check_row(record)?)
            })
        })?;
        sender.flush(feed)?;
    }

    let CheckedSource { warnings, earlier_winners } = check.finish(DiskSort::new)?;
    for warning in warnings {
        // A warning begins with its file, which may be the whole source.
        feed.warn(path, warning.strip_prefix(&format!("{}: ", path.display())).unwrap_or(&warning).to_owned())?;
    }

    // Among rows with the same key, a training set uses the last one, whereas a loader may choose an earlier one. Send
    // these `earlier_winners` again, so that they come last.
    let folder = InputFile { path: path.to_owned(), ..InputFile::default() };
    let mut sender = PayloadSender::new(EventFile::new(plan, table, folder), feed)?;
    earlier_winners.finish(|_, payload| sender.push(0, payload, feed).map_err(|_| LoadError::Interrupted))?;
    sender.flush(feed)
}
