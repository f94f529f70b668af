//! Parses `keep_before`, which tells a loader whether to store the old row of each change, such as Debezium's `before`.

use super::{FieldDraft, FieldOrigin, field};
use crate::definition::shape::YamlSection;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::format_level::FormatLevel;
use crate::plan::{FieldPlan, PathStep};

const KEY: &str = "keep_before";

/// `fields` is `None` if they could not be parsed.
pub(super) fn read(
    section: &YamlSection<'_>,
    fields: Option<&[FieldDraft]>,
    timestamp: Option<&FieldPlan>,
    errors: &mut ErrorCollector,
) -> bool {
    let name = |keeps| if keeps { "true" } else { "false" };
    let Some(setting) = field::one_of(section, KEY, &[true, false], name, errors) else { return true };
    errors.require_level(FormatLevel::FIVE, setting.at, quoted(KEY));
    let Some(fields) = fields.filter(|_| !setting.value) else { return true };

    let with_paths = fields.iter().filter_map(|field| match &field.origin {
        FieldOrigin::Path(plan) => Some(plan),
        FieldOrigin::Computed(_) => None,
    });
    let fields = Vec::from_iter(with_paths.chain(timestamp));
    let images = Vec::from_iter(fields.iter().filter_map(|field| field.before_image()));
    let label = section.label(KEY);
    if images.is_empty() || section.get("files").is_some() {
        errors
            .add(setting.at, format!("{label} needs a topic of changes, with paths such as `after.total`; remove it"));
    }
    for field in fields {
        if let Some(image) = images.iter().find(|image| field.reads(image)) {
            let [image, name] = [&PathStep::join(image), &field.name].map(|text| quoted(text));
            errors.add(setting.at, format!("{label} drops {image}, which {name} reads; remove one of the two"));
        }
    }
    false
}
