//! Reads a file of definitions that a command names.

use std::path::Path;

use featuregrid_base::text_file;
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;

/// The text of a definitions file.
///
/// # Errors
/// When it cannot be read, or is too large.
pub fn text(path: &Path) -> anyhow::Result<String> {
    text_file::read(path)
}

/// Compiles a definitions file as the first plan of a cluster.
///
/// # Errors
/// The file cannot be read or is invalid.
pub fn plan(path: &Path) -> anyhow::Result<Plan> {
    text_and_plan(path).map(|(_, plan)| plan)
}

/// Like [`plan`], but also returns the text.
pub fn text_and_plan(path: &Path) -> anyhow::Result<(String, Plan)> {
    let text = text(path)?;
    let plan = definition::compile(&text, &path.display().to_string(), None, ControlIndex(0))?;
    Ok((text, plan))
}
