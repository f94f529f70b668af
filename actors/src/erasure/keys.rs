//! Validates and normalizes the keys of an erasure request. A key such as `user_id=7` consists of a *join key* (the
//! name that identifies an entity) and a value. No error or warning contains the value of a key.

use std::collections::BTreeSet;

use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::limits::{ERASED_KEYS_MAX, ERASURE_KEYS_MAX};
use featuregrid_protocol::plan::Plan;
use thiserror::Error;

#[derive(Debug, PartialEq, Eq, Error)]
pub enum ErasureKeyError {
    #[error("there are no keys; name at least one, as JOIN_KEY=VALUE")]
    NoKeys,
    #[error("`{name:.100}` is not a join key of any source or table; use one of these: {known}")]
    NoJoinKey { name: String, known: String },
    #[error("a value of `{0}` is empty; write the value, or leave it out")]
    EmptyValue(String),
    #[error("there are {0} keys, and the limit is {ERASURE_KEYS_MAX}; divide them among several commands")]
    TooMany(usize),
    #[error("the cluster has erased {0} keys, and the limit is {ERASED_KEYS_MAX}; to erase more, start a new cluster")]
    ClusterLimit(usize),
}

#[derive(Debug)]
pub struct CheckedKeys {
    /// The distinct keys, spelled as the sources spell them.
    pub keys: Vec<ErasureKey>,
    pub warnings: Vec<String>,
}

impl CheckedKeys {
    pub fn to_erase(plan: &Plan, requested: &[ErasureKey]) -> Result<Self, ErasureKeyError> {
        let checked = Self::new(plan, requested, plan.sources.erasable_keys())?;
        let erased = plan.erasures.key_count();
        if erased + checked.keys.len() > ERASED_KEYS_MAX {
            return Err(ErasureKeyError::ClusterLimit(erased));
        }
        Ok(checked)
    }

    /// Validates keys to search for. The join keys of earlier erasures are accepted too, even if the definitions no
    /// longer have them.
    pub fn to_search(plan: &Plan, requested: &[ErasureKey]) -> Result<Self, ErasureKeyError> {
        let mut known = plan.sources.erasable_keys();
        known.extend(plan.erasures.join_keys().iter().map(String::as_str));
        Self::new(plan, requested, known)
    }

    #[must_use]
    pub fn join_keys(&self) -> BTreeSet<String> {
        self.keys.iter().map(|key| key.join_key.clone()).collect()
    }

    fn new(plan: &Plan, requested: &[ErasureKey], known: BTreeSet<&str>) -> Result<Self, ErasureKeyError> {
        let mut keys = BTreeSet::new();
        let mut ambiguous = BTreeSet::new();
        for key in requested {
            let join_key = key.join_key.clone();
            if !known.contains(join_key.as_str()) {
                return Err(ErasureKeyError::NoJoinKey { name: join_key, known: Vec::from_iter(known).join(", ") });
            }
            if key.value.is_empty() {
                return Err(ErasureKeyError::EmptyValue(join_key));
            }

            // A numeric field normalizes `7.0` to `7`, but a text field does not. If the sources disagree, use the
            // value as written.
            let spellings = plan.sources.spellings(key);
            if spellings.len() > 1 {
                ambiguous.insert(key.join_key.as_str());
            }
            let value = match spellings.first() {
                Some(spelling) if spellings.len() == 1 => spelling.to_string(),
                _ => key.value.clone(),
            };
            keys.insert(ErasureKey { join_key, value });
        }

        let warnings = ambiguous.into_iter().map(spelling_warning).collect();
        match keys.len() {
            0 => Err(ErasureKeyError::NoKeys),
            1..=ERASURE_KEYS_MAX => Ok(Self { keys: Vec::from_iter(keys), warnings }),
            count => Err(ErasureKeyError::TooMany(count)),
        }
    }
}

fn spelling_warning(join_key: &str) -> String {
    format!(
        "the sources spell a value of `{join_key}` differently, as text and as a number, so it is matched only \
        exactly as written; if the shortest spelling of the number is the same person, name that too"
    )
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    const SHOP: &str = "project: shop
entities: { user: { join_keys: [id] } }
sources:
  a: { kafka: { topic: a }, format: json, reading: 2, fields: { id: id }, event_timestamp: ts }
  b: { kafka: { topic: b }, format: json, reading: 2, fields: { id: { path: id, type: int } }, event_timestamp: ts }
feature_views:
  seen: { entity: user, source: a, features: { n: { count: true, window: 1h } } }
";

    fn check(name: &str, values: impl IntoIterator<Item: ToString>) -> Result<CheckedKeys, ErasureKeyError> {
        let plan = definition::compile(SHOP, "shop.yaml", None, ControlIndex(0)).unwrap();
        let keys = values.into_iter().map(|value| ErasureKey { join_key: name.into(), value: value.to_string() });
        CheckedKeys::to_erase(&plan, &Vec::from_iter(keys))
    }

    #[test]
    fn a_value_changes_only_if_all_sources_spell_it_alike() {
        for (values, spelled, warnings) in [(["7.0", "7"], "7", 0), (["007", "007"], "007", 1)] {
            let checked = check("id", values).unwrap();
            assert_eq!(Vec::from_iter(checked.keys.iter().map(|key| &*key.value)), [spelled]);
            assert_eq!(checked.warnings.len(), warnings);
        }
    }

    #[test]
    fn bad_requests_are_refused() {
        assert_eq!(check("id", [""; 0]).unwrap_err(), ErasureKeyError::NoKeys);
        assert_eq!(check("id", ["7", ""]).unwrap_err(), ErasureKeyError::EmptyValue("id".into()));
        assert_eq!(check("ts", [7]).unwrap_err(), ErasureKeyError::NoJoinKey { name: "ts".into(), known: "id".into() });
        assert_eq!(check("id", 0..=ERASURE_KEYS_MAX).unwrap_err(), ErasureKeyError::TooMany(ERASURE_KEYS_MAX + 1));
        assert!(check("id", 0..ERASURE_KEYS_MAX).is_ok());
    }
}
