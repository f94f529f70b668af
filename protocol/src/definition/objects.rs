//! Finds the objects (entities, sources, views and so on) in the YAML tree of definitions, and the references between
//! them. This works before compilation, so the tree may be invalid or incomplete.

use super::document;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::plan::{DataPlace, ObjectKind, ObjectScope};
use crate::yaml::{self, YamlNode, YamlValue};

/// A top-level key of the definitions that contains named objects.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ObjectSection {
    pub(super) key: &'static str,
    noun: &'static str,
    /// The namespaces that the objects' names belong to. A table is both a view and a source.
    pub(super) kinds: &'static [ObjectKind],
}

const SECTIONS: [ObjectSection; 7] = [
    ObjectSection { key: "entities", noun: "entity", kinds: &[ObjectKind::Entity] },
    ObjectSection { key: "sources", noun: "source", kinds: &[ObjectKind::Source] },
    ObjectSection { key: "tables", noun: "table", kinds: &[ObjectKind::View, ObjectKind::Source] },
    ObjectSection { key: "feature_views", noun: "feature view", kinds: &[ObjectKind::View] },
    ObjectSection { key: "joined_views", noun: "joined view", kinds: &[ObjectKind::View] },
    ObjectSection { key: "feature_services", noun: "feature service", kinds: &[ObjectKind::Service] },
    ObjectSection { key: "sinks", noun: "sink", kinds: &[ObjectKind::Sink] },
];

/// An object as it is written in the YAML tree.
#[derive(Clone, Copy, Debug)]
pub(super) struct WrittenObject<'n> {
    pub(super) section: &'static ObjectSection,
    pub(super) name: &'n LocatedText,
    pub(super) node: &'n YamlNode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ObjectReference<'n> {
    pub(super) kind: ObjectKind,
    pub(super) name: &'n str,
}

/// Parses definitions and ignores errors. Invalid YAML yields an empty tree.
pub(super) fn tree(text: &str) -> YamlNode {
    document::parse(text.trim_start_matches('\u{feff}'), &mut ErrorCollector::default()).unwrap_or_else(empty_tree)
}

pub(super) fn empty_tree() -> YamlNode {
    YamlNode { at: TextLocation::START, value: YamlValue::Map(Vec::new()) }
}

pub(super) fn section(key: &str) -> Option<&'static ObjectSection> {
    SECTIONS.iter().find(|section| section.key == key)
}

/// The sort key of a top-level key in a merged file. `project` has `None`, and so comes first.
pub(super) fn rank(key: &str) -> Option<usize> {
    SECTIONS.iter().position(|section| section.key == key)
}

pub(super) fn all(root: &YamlNode) -> impl Iterator<Item = WrittenObject<'_>> {
    SECTIONS.iter().flat_map(|section| {
        let entries = root.member(section.key).into_iter().flat_map(YamlNode::entries);
        entries.map(move |(name, node)| WrittenObject { section, name, node })
    })
}

pub(super) fn find<'n>(root: &'n YamlNode, reference: ObjectReference<'_>) -> Option<WrittenObject<'n>> {
    all(root).find(|object| object.is(reference.kind) && object.name.value == reference.name)
}

/// A copy with only some objects, and without empty sections.
pub(super) fn select(root: &YamlNode, is_kept: impl Fn(WrittenObject<'_>) -> bool) -> YamlNode {
    let mut entries = Vec::new();
    for (key, mut value) in root.entries().iter().cloned() {
        if let Some(section) = section(&key.value)
            && let Some(objects) = value.entries_mut()
        {
            objects.retain(|(name, node)| is_kept(WrittenObject { section, name, node }));
            if objects.is_empty() {
                continue;
            }
        }
        entries.push((key, value));
    }
    YamlNode { at: root.at, value: YamlValue::Map(entries) }
}

impl<'n> WrittenObject<'n> {
    pub(super) fn is(self, kind: ObjectKind) -> bool {
        self.section.kinds.contains(&kind)
    }

    pub(super) fn is_derived_source(self) -> bool {
        self.section.key == "sources" && self.node.member("from").is_some()
    }

    /// The object's kind and name, for messages.
    pub(super) fn label(self) -> String {
        format!("{} {}", self.section.noun, quoted(&self.name.value))
    }

    /// The declared owner; empty if there is none.
    pub(super) fn owner(self) -> &'n str {
        self.node.member("owner").filter(|owner| !owner.is_empty()).and_then(YamlNode::text).unwrap_or_default()
    }

    pub(super) fn place(self) -> Option<DataPlace> {
        let text = |section, key| self.node.member(section)?.member(key)?.text();
        match text("files", "connection") {
            Some(connection) => {
                Some(DataPlace::files(&format!("{connection}/{}", text("files", "path").unwrap_or_default())))
            }
            None => text("kafka", "topic").map(|topic| DataPlace::Topic(topic.to_owned())),
        }
    }

    /// Whether the `scope` of an access right includes this object, by its owner or by its name.
    pub(super) fn is_covered(self, scope: &ObjectScope) -> bool {
        scope.owners.contains(self.owner())
            || self.section.kinds.iter().any(|kind| scope.lists(*kind, &self.name.value))
    }

    /// The object in the tree `root` that has the same name in the same namespace.
    pub(super) fn namesake(self, root: &YamlNode) -> Option<WrittenObject<'_>> {
        self.section.kinds.iter().find_map(|&kind| find(root, ObjectReference { kind, name: &self.name.value }))
    }

    pub(super) fn is_unchanged_in(self, root: &YamlNode) -> bool {
        self.namesake(root)
            .is_some_and(|other| other.section == self.section && yaml::write(other.node) == yaml::write(self.node))
    }

    /// The objects that this object refers to. A name in a sink's `features` refers to a service if one of `roots` has
    /// such a service, and otherwise to a view.
    pub(super) fn references(self, roots: &[&YamlNode]) -> Vec<ObjectReference<'n>> {
        let node = self.node;
        // `from` names the parent of a derived source, or the sink that another sink inherits from.
        let parent = if self.is_derived_source() { ObjectKind::Source } else { ObjectKind::Sink };
        let keys = [
            ("entity", ObjectKind::Entity),
            ("source", ObjectKind::Source),
            ("service", ObjectKind::Service),
            ("from", parent),
        ];
        let mut references: Vec<_> = keys
            .into_iter()
            .filter_map(|(key, kind)| Some(ObjectReference { kind, name: node.member(key)?.text()? }))
            .collect();

        // A join or a lookup (`with`) is written as `NAME: VIEW` or as `NAME: { view: VIEW }`.
        let joins = ["joins", "with"].into_iter().filter_map(|key| node.member(key)).flat_map(YamlNode::members);
        let joined = joins.map(|(_, join)| join.member("view").unwrap_or(join));
        // Services and sinks list `VIEW` or `VIEW:FEATURE` under `features`. A service may also be the list itself.
        let listed = node.member("features").unwrap_or(node).items();

        for name in joined.chain(listed).filter_map(YamlNode::text) {
            let service = ObjectReference { kind: ObjectKind::Service, name };
            if self.is(ObjectKind::Sink) && roots.iter().any(|root| find(root, service).is_some()) {
                references.push(service);
            } else {
                let view = name.split(':').next().unwrap_or(name);
                references.push(ObjectReference { kind: ObjectKind::View, name: view });
            }
        }
        references
    }
}
