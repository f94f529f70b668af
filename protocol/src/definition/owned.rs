//! Implements `apply --only`: replaces the objects of one owner (a team) in the definitions of a cluster, and leaves
//! all other objects unchanged.
//!
//! An object is a named entry of a top-level section, such as a source or a view. The namesake of an object is the
//! object with the same name in another YAML tree.

use super::merge::MergedFiles;
use super::shape::reject;
use super::{metadata, objects};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::yaml::YamlNode;

/// The name of the cluster's text in messages.
pub(super) const CLUSTER_FILE: &str = "definitions of the cluster";

/// The owner that all objects of the files must have.
pub(super) fn sole_owner(files: &MergedFiles, errors: &mut ErrorCollector) -> Option<String> {
    let mut owners = files.owners.clone();
    for object in objects::all(&files.root) {
        match object.owner() {
            "" => errors.add(
                object.name.at,
                format!(
                    "{} has no owner, which --only needs; add `owner`, or leave out the objects that the cluster already has",
                    object.label()
                ),
            ),
            owner => owners.push(LocatedText { at: object.name.at, value: owner.to_owned() }),
        }
    }
    if owners.is_empty() && errors.is_empty() {
        return reject(errors, TextLocation::START, "the files have no owner, which --only needs; add `owner: NAME`");
    }

    let first = owners.first()?;
    if let Some(other) = owners.iter().find(|other| other.value != first.value) {
        let [one, another] = [first, other].map(|owner| quoted(&owner.value));
        let place = errors.line_name(first.at);
        errors.add(
            other.at,
            format!(
                "--only takes the files of one owner, but it is {another} here and {one} in {place}; apply them separately"
            ),
        );
    }
    Some(first.value.clone())
}

/// Whether `cluster` already has the settings of `files`, and exactly their objects for `owner`.
pub(super) fn is_in(files: &YamlNode, owner: &str, cluster: &YamlNode) -> bool {
    let mut settings = files.members().filter(|(key, _)| objects::section(key).is_none());
    settings.all(|(key, value)| cluster.member(key).is_some_and(|stored| stored.text() == value.text()))
        && objects::all(files).all(|object| object.is_unchanged_in(cluster))
        && objects::all(cluster).filter(|object| object.owner() == owner).count() == objects::all(files).count()
}

/// Merges the owner's `files` with the objects of all other owners from `cluster`. All errors are located in `files`.
pub(super) fn replace(
    files: &MergedFiles,
    owner: &str,
    cluster_text: &str,
    errors: &mut ErrorCollector,
) -> MergedFiles {
    let mut merged = files.clone();
    let Some(cluster) = merged.parse(CLUSTER_FILE, cluster_text, errors) else { return merged };

    check_names(files, owner, &cluster, errors);

    let others = objects::select(&cluster, |object| object.owner() != owner && object.namesake(&files.root).is_none());
    merged.root = others.clone();
    merged.add(&files.root, errors);
    keep_order(&mut merged.root, &cluster);

    check_used_objects_remain(&others, &merged, &cluster, errors);
    merged
}

/// The owner must not take the names of others, but may adopt an object without an owner if only its metadata changes.
/// `parts` describes an object without its metadata.
fn check_names(files: &MergedFiles, owner: &str, cluster: &YamlNode, errors: &mut ErrorCollector) {
    for object in objects::all(&files.root) {
        let problem = match object.namesake(cluster).filter(|other| other.owner() != owner) {
            Some(other) if !other.owner().is_empty() => "belongs to another owner; choose another name",
            Some(other) if metadata::parts(other) != metadata::parts(object) => {
                "exists without an owner, and differs; choose another name, or first apply it unchanged with your `owner`"
            }
            _ => continue,
        };
        errors.add(object.name.at, format!("{} {problem}", object.label()));
    }
}

/// The owner must not remove an object that the objects of `others` still use.
fn check_used_objects_remain(others: &YamlNode, merged: &MergedFiles, cluster: &YamlNode, errors: &mut ErrorCollector) {
    for dependent in objects::all(others) {
        let references = dependent.references(&[cluster]).into_iter();
        let mut dangling = references.filter(|reference| objects::find(&merged.root, *reference).is_none());
        if let Some(removed) = dangling.find_map(|reference| objects::find(cluster, reference)) {
            let [removed, dependent] = [removed, dependent].map(|object| object.label());
            errors.add(
                TextLocation::START,
                format!(
                    "{removed} is missing, but {dependent} of another owner uses it; keep it until that object no longer uses it"
                ),
            );
        }
    }
}

/// Orders the objects as in `earlier`, with new ones last, so that the two texts differ only where something changed.
fn keep_order(root: &mut YamlNode, earlier: &YamlNode) {
    for (key, section) in root.entries_mut().into_iter().flatten() {
        let (Some(objects), Some(earlier_section)) = (section.entries_mut(), earlier.member(&key.value)) else {
            continue;
        };
        objects.sort_by_cached_key(|(name, _)| {
            earlier_section.members().position(|(known, _)| known == name.value).unwrap_or(usize::MAX)
        });
    }
}
