//! Locates the *before image* of a change: the old row that change data capture sends beside the new one. If a field has
//! the path `after.total`, the image is at `before`, and the field's old value at `before.total`.

use super::{FieldPlan, PathStep, RecordPart, SourcePlan};

/// The members with the new and the old row, in the envelopes of Debezium and Maxwell.
const MEMBERS: [(&str, &str); 2] = [("after", "before"), ("data", "old")];

/// The path of the before image, if `path` leads into the new row of an envelope.
fn image_beside(path: &[PathStep]) -> Option<Vec<PathStep>> {
    let (_, parents) = path.split_last()?;
    MEMBERS.iter().find_map(|(new, old)| {
        let depth = parents.iter().map_while(PathStep::name).position(|name| name == *new)?;
        Some([&parents[..depth], &[PathStep::Name((*old).to_owned())]].concat())
    })
}

fn move_into_image(path: &mut [PathStep]) {
    if let Some(image) = image_beside(path) {
        path[..image.len()].clone_from_slice(&image);
    }
}

impl FieldPlan {
    /// The path of the before image, if the field is in the new row of an envelope.
    #[must_use]
    pub fn before_image(&self) -> Option<Vec<PathStep>> {
        if self.from == RecordPart::Payload { image_beside(&self.path) } else { None }
    }

    /// Whether the field's value depends on what the payload has at `path`.
    #[must_use]
    pub fn reads(&self, path: &[PathStep]) -> bool {
        matches!(self.from, RecordPart::Payload | RecordPart::Schema)
            && (self.path.starts_with(path) || path.starts_with(&self.path))
    }
}

impl SourcePlan {
    /// The paths of the before images. A source has several only if its envelope has moved.
    #[must_use]
    pub fn before_images(&self) -> Vec<Vec<PathStep>> {
        let mut images = Vec::new();
        for image in self.extracted_fields().filter_map(FieldPlan::before_image) {
            if !images.contains(&image) {
                images.push(image);
            }
        }
        images
    }

    /// Whether the source reads rows in the envelope of Maxwell or AWS DMS. These publish no tombstones, and no delete
    /// when an update changes a row's key.
    #[must_use]
    pub fn has_implied_deletes(&self) -> bool {
        let is_old = |image: &Vec<PathStep>| matches!(&image[..], [PathStep::Name(name)] if name == "old");
        self.has_row_topic() && self.before_images().iter().any(is_old)
    }

    /// The fields whose values would change if the before image were removed.
    pub fn before_readers(&self) -> impl Iterator<Item = &FieldPlan> {
        let images = self.before_images();
        self.slots().filter(move |field| images.iter().any(|image| field.reads(image)))
    }

    /// A source that reads each slot from the old row instead of the new one. The images themselves follow, as further
    /// slots.
    #[must_use]
    pub fn reading_before(&self) -> Self {
        let mut source = self.clone();
        let fields = source.fields.iter_mut().chain(&mut source.past.keys.former_fields);
        for field in fields.filter(|field| field.from == RecordPart::Payload) {
            move_into_image(&mut field.path);
        }
        if let Some(list) = &mut source.explode {
            move_into_image(list);
        }

        let images = self.before_images().into_iter().map(|path| FieldPlan { path, ..FieldPlan::default() });
        source.past.keys.former_fields.extend(images);
        source
    }
}
