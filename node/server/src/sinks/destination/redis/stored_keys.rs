//! Tells from the name of a key in Redis which entity a sink has stored under it.

use std::collections::BTreeSet;

use super::feast_layout::{self, KeyValue};

/// The most digits of an integer key that is written with leading zeros.
const PADDED_DIGITS_MAX: usize = 20;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StoredEntity {
    /// The key of the hash in Feast's layout. In the plain layout, the text with which the entity's keys begin.
    pub(super) name: Vec<u8>,
    /// The names and values of its join keys, as far as they are certain.
    pub(super) join_keys: Vec<(String, String)>,
    /// The join keys of other entities that would have the same name.
    pub(super) possible_keys: Vec<(String, String)>,
}

impl StoredEntity {
    /// `None` unless `key` is the hash of an entity with exactly these join keys.
    pub(super) fn of_hash(key: &[u8], project: &str, key_names: &[&str]) -> Option<Self> {
        let parts = feast_layout::parse_entity_key(key.strip_suffix(project.as_bytes())?)?;
        if BTreeSet::from_iter(parts.iter().map(|(name, _)| name.as_str())) != key_names.iter().copied().collect() {
            return None;
        }

        let mut entity = Self { name: key.to_vec(), ..Self::default() };
        for (name, value) in parts {
            let text = match value {
                KeyValue::Text(text) => text,
                KeyValue::Int(int) => {
                    entity.possible_keys.extend(other_spellings(int).map(|text| (name.clone(), text)));
                    int.to_string()
                }
            };
            entity.join_keys.push((name, text));
        }
        Some(entity)
    }

    /// `None` unless `key` is the guard with this name in the plain layout.
    pub(super) fn of_guard(key: &[u8], guard: &[u8], key_names: &[&str]) -> Option<Self> {
        let entity = str::from_utf8(key.strip_suffix(guard)?).ok()?.strip_suffix(':')?;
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
        let name = entity.into();
        Some(match join_keys.len() == key_names.len() {
            true => Self { name, join_keys, possible_keys: Vec::new() },
            false => Self { name, join_keys: Vec::new(), possible_keys: join_keys },
        })
    }
}

/// The texts that a sink with `entity_types` writes as this integer too, such as `007` and `+7`.
fn other_spellings(int: i64) -> impl Iterator<Item = String> {
    let signs: &[&str] = match int {
        ..0 => &["-"],
        0 => &["", "+", "-"],
        1.. => &["", "+"],
    };
    let usual = int.to_string();
    let digits = int.unsigned_abs();
    let widths = digits.to_string().len()..=PADDED_DIGITS_MAX;
    let all = widths.flat_map(move |width| signs.iter().map(move |sign| format!("{sign}{digits:0width$}")));
    all.filter(move |text| *text != usual)
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::plan::sink::EntityKeyType;

    use super::*;

    fn describe(entity: Option<StoredEntity>) -> Option<(String, bool)> {
        let StoredEntity { join_keys, possible_keys, .. } = entity?;
        let is_ambiguous = join_keys.is_empty();
        let keys = if is_ambiguous { possible_keys } else { join_keys };
        Some((Vec::from_iter(keys.iter().map(|(name, value)| format!("{name}={value}"))).join(" "), is_ambiguous))
    }

    #[test]
    fn guard_gives_every_possible_value() {
        let read = |key: &str, names: &[&str]| describe(StoredEntity::of_guard(key.as_bytes(), b"_fg:s", names));
        assert_eq!(read("x:y:_fg:s", &["a"]), Some(("a=x:y".into(), false)));
        assert_eq!(read("x:y:_fg:s", &["a", "b"]), Some(("a=x b=y".into(), false)));
        assert_eq!(read("x:y:z:_fg:s", &["a", "b"]), Some(("a=x a=x:y b=y:z b=z".into(), true)));
        let of_three = "a=w a=w:x b=x b=x:y b=y c=y:z c=z";
        assert_eq!(read("w:x:y:z:_fg:s", &["a", "b", "c"]), Some((of_three.into(), true)));
        assert_eq!([read("x:_fg:s", &["a", "b"]), read("x:_fg:t", &["a"]), read("x_fg:s", &["a"])], [None, None, None]);
    }

    #[test]
    fn other_spellings_are_read_as_the_same_integer() {
        for (int, spelling) in [(7, "007"), (7, "+7"), (-7, "-07"), (0, "-0"), (i64::MIN, "-09223372036854775808")] {
            let all = Vec::from_iter(other_spellings(int));
            assert!(all.iter().any(|text| text == spelling) && !all.contains(&int.to_string()));
            assert!(all.iter().all(|text| text.parse() == Ok(int)));
        }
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
