//! The column `tokens` of a training set's input table: the evaluation time and the token (the next offset of each
//! partition) at which each view of a row was served. One token for the row would not suffice, because its entities may
//! be in different key ranges, which ingest at their own pace.

use anyhow::{Context, ensure};
use featuregrid_actors::training::VisibilityCutoff;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use serde_json::Value as Json;

use super::{OFFSET_BYTES, SpineRow, parse_token};

pub(super) const TOKENS: &str = "tokens";
const FORM: &str = r#"write it as {"VIEW": {"as_of": TIME, "offsets": {"SOURCE": {"PARTITION": NEXT_OFFSET}}}}"#;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedView {
    /// The read index: the number of the view, joined view or join in the plan.
    view: usize,
    as_of: Timestamp,
    cutoff: VisibilityCutoff,
}

impl SpineRow {
    /// The evaluation time and the visible events of a read index; `None` if the row's `tokens` lack it.
    #[must_use]
    pub fn query(&self, view: usize) -> Option<(Timestamp, &VisibilityCutoff)> {
        // Without `tokens`, the row's own time and cutoff apply to all views.
        if self.served.is_empty() {
            return Some((self.as_of, &self.knowledge));
        }
        self.served.iter().find(|served| served.view == view).map(|served| (served.as_of, &served.cutoff))
    }

    /// Makes the first `rows` imported rows of a source visible to all tokens of this spine row. An import acts as an
    /// extra partition, with row numbers as offsets.
    pub(crate) fn see_imported_rows(&mut self, source: SourceId, rows: Offset) {
        for cutoff in self.served.iter_mut().map(|served| &mut served.cutoff).chain([&mut self.knowledge]) {
            if let VisibilityCutoff::Token(token) = cutoff {
                token.0.insert(PartitionId::import(source), rows);
            }
        }
    }
}

/// Returns the views of a cell and their approximate memory use. A cell without `offsets` has no views: it is user data
/// that happens to be called `tokens`.
pub(super) fn parse(plan: &Plan, cell: Option<Json>) -> anyhow::Result<(Box<[ServedView]>, usize)> {
    let views = match cell {
        Some(Json::String(text)) if text.starts_with('{') && text.contains("\"offsets\"") => {
            serde_json::from_str(&text).context(FORM)?
        }
        Some(Json::Object(views)) if views.values().any(|view| view.get("offsets").is_some()) => views,
        _ => return Ok(Default::default()),
    };

    let mut served = Vec::new();
    let mut bytes = 0;
    for (name, position) in &views {
        let Some(view) = plan.reads().read_index(name) else { continue };
        let as_of = parse_timestamp(position.get("as_of").context(FORM)?)?;
        let token = parse_token(plan, position.get("offsets").context(FORM)?)?;
        bytes += size_of::<ServedView>() + token.0.len() * OFFSET_BYTES;
        served.push(ServedView { view, as_of, cutoff: VisibilityCutoff::Token(token) });
    }

    ensure!(!served.is_empty(), "the definitions have none of its views; use those that served the row");
    Ok((served.into(), bytes))
}

/// Parses a JSON timestamp: RFC 3339, or whole milliseconds since 1970.
fn parse_timestamp(given: &Json) -> anyhow::Result<Timestamp> {
    match given {
        Json::String(text) => Ok(Timestamp::parse(text)?),
        other => {
            let millis = other.as_i64().and_then(Timestamp::from_millis);
            millis.with_context(|| format!("{other} is not a time in milliseconds"))
        }
    }
}
