//! Tells from the name of a key in Redis which entity a sink has stored under it.

use std::collections::BTreeSet;

use super::feast_layout;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct StoredEntity {
    /// The key of the hash in Feast's layout. In the plain layout, the text with which the entity's keys begin.
    pub(super) name: Vec<u8>,
    /// The names and values of its join keys. If the entity is ambiguous, all values that they can have.
    pub(super) join_keys: Vec<(String, String)>,
    /// Whether several entities have this name, because a value contains the separator of the plain layout.
    pub(super) is_ambiguous: bool,
}

impl StoredEntity {
    /// `None` unless `key` is the hash of an entity with exactly these join keys.
    pub(super) fn of_hash(key: &[u8], project: &str, key_names: &[&str]) -> Option<Self> {
        let join_keys = feast_layout::parse_entity_key(key.strip_suffix(project.as_bytes())?)?;
        let found = BTreeSet::from_iter(join_keys.iter().map(|(name, _)| name.as_str()));
        let is_match = found == key_names.iter().copied().collect();
        is_match.then(|| Self { name: key.to_vec(), join_keys, is_ambiguous: false })
    }

    /// `None` unless `key` is the guard with this name in the plain layout.
    pub(super) fn of_guard(key: &[u8], guard: &str, key_names: &[&str]) -> Option<Self> {
        let entity = str::from_utf8(key).ok()?.strip_suffix(guard)?.strip_suffix(':')?;
        let pieces = Vec::from_iter(entity.split(':'));
        // The number of separators that are part of a value.
        let spare = pieces.len().checked_sub(key_names.len())?;

        let mut join_keys = Vec::new();
        for (position, name) in key_names.iter().enumerate() {
            let latest_start = if position == 0 { 0 } else { position + spare };
            let is_last = position + 1 == key_names.len();
            for start in position..=latest_start {
                let earliest_end = if is_last { position + spare } else { start };
                let values = (earliest_end..=position + spare).map(|end| pieces[start..=end].join(":"));
                join_keys.extend(values.map(|value| ((*name).to_owned(), value)));
            }
        }
        Some(Self { name: entity.into(), is_ambiguous: join_keys.len() > key_names.len(), join_keys })
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::plan::sink::EntityKeyType;

    use super::*;

    fn describe(entity: Option<StoredEntity>) -> Option<(String, bool)> {
        let StoredEntity { join_keys, is_ambiguous, .. } = entity?;
        let pairs = Vec::from_iter(join_keys.iter().map(|(name, value)| format!("{name}={value}")));
        Some((pairs.join(" "), is_ambiguous))
    }

    #[test]
    fn guard_gives_every_possible_value() {
        let read = |key: &str, names: &[&str]| describe(StoredEntity::of_guard(key.as_bytes(), "_fg:s", names));
        assert_eq!(read("x:y:_fg:s", &["a"]), Some(("a=x:y".into(), false)));
        assert_eq!(read("x:y:_fg:s", &["a", "b"]), Some(("a=x b=y".into(), false)));
        assert_eq!(read("x:y:z:_fg:s", &["a", "b"]), Some(("a=x a=x:y b=y:z b=z".into(), true)));
        let of_three = "a=w a=w:x b=x b=x:y b=y c=y:z c=z";
        assert_eq!(read("w:x:y:z:_fg:s", &["a", "b", "c"]), Some((of_three.into(), true)));
        assert_eq!([read("x:_fg:s", &["a", "b"]), read("x:_fg:t", &["a"]), read("x_fg:s", &["a"])], [None, None, None]);
    }

    #[test]
    fn hash_gives_the_keys_that_were_written() {
        let types = [("b".to_owned(), EntityKeyType::Int64), ("c".to_owned(), EntityKeyType::Int32)].into();
        let entity = feast_layout::entity_key(&[("a", "é:1"), ("b", "-7"), ("c", "5")].into(), &types).unwrap();
        let key = [&entity[..], b"shop"].concat();
        let read = |key: &[u8], project, names: &[&str]| describe(StoredEntity::of_hash(key, project, names));
        assert_eq!(read(&key, "shop", &["c", "a", "b"]), Some(("a=é:1 b=-7 c=5".into(), false)));
        assert_eq!([read(&key, "op", &["a", "b", "c"]), read(&key, "shop", &["a", "b"])], [None, None]);
        assert!((0..entity.len()).all(|end| read(&entity[..end], "", &["a", "b", "c"]).is_none()));
    }
}
