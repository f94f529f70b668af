//! Parses `keep_before`, which tells a loader whether to store the old row of each change, such as Debezium's `before`.

use super::{FieldDraft, FieldOrigin, field};
use crate::definition::shape::YamlSection;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::format_level::FormatLevel;
use crate::plan::{FieldPlan, PathStep};

const KEY: &str = "keep_before";

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeepBefore {
    Keep,
    Drop,
    /// Drop the old row wherever that is possible.
    Auto,
}

impl KeepBefore {
    fn name(self) -> &'static str {
        match self {
            Self::Keep => "true",
            Self::Drop => "false",
            Self::Auto => "auto",
        }
    }
}

/// `fields` is `None` if they could not be parsed.
pub(super) fn read(
    section: &YamlSection<'_>,
    fields: Option<&[FieldDraft]>,
    timestamp: Option<&FieldPlan>,
    errors: &mut ErrorCollector,
) -> bool {
    let settings = [KeepBefore::Keep, KeepBefore::Drop, KeepBefore::Auto];
    let Some(setting) = field::one_of(section, KEY, &settings, KeepBefore::name, errors) else { return true };
    errors.require_level(FormatLevel::FIVE, setting.at, quoted(KEY));
    let Some(fields) = fields.filter(|_| setting.value != KeepBefore::Keep) else { return true };

    let obstacles = obstacles(section, fields, timestamp);
    if setting.value == KeepBefore::Auto {
        return !obstacles.is_empty();
    }
    for obstacle in obstacles {
        errors.add(setting.at, format!("{} {obstacle}", section.label(KEY)));
    }
    false
}

/// Why the old rows cannot be dropped.
fn obstacles(section: &YamlSection<'_>, fields: &[FieldDraft], timestamp: Option<&FieldPlan>) -> Vec<String> {
    let with_paths = fields.iter().filter_map(|field| match &field.origin {
        FieldOrigin::Path(plan) => Some(plan),
        FieldOrigin::Computed(_) => None,
    });
    let fields = Vec::from_iter(with_paths.chain(timestamp));
    let images = Vec::from_iter(fields.iter().filter_map(|field| field.before_image()));

    let mut obstacles = Vec::new();
    if images.is_empty() || section.get("files").is_some() {
        obstacles.push("needs a change data capture topic, with paths such as `after.total`; remove it".to_owned());
    }
    for field in fields {
        if let Some(image) = images.iter().find(|image| field.reads(image)) {
            let [image, name] = [&PathStep::join(image), &field.name].map(|text| quoted(text));
            obstacles.push(format!("drops {image}, which {name} reads; remove one of the two"));
        }
    }
    obstacles
}
