//! Collects the entity keys for `erase` and `erase verify` from the command line and from `--file`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::wire::v1::JoinKeyValue;

use super::key_file::KeyFile;
use super::status;
use crate::cli::output::print_warnings;

#[derive(Debug, clap::Args)]
pub(super) struct KeyArguments {
    /// A join key and its value, such as user_id=u1. Multiple arguments are treated as separate keys, not as one
    /// composite key.
    #[arg(value_name = "NAME=VALUE")]
    values: Vec<String>,
    /// A CSV, JSON or Parquet file of keys. Name each column after a join key, such as user_id. Every value in these
    /// columns is treated as a separate key.
    #[arg(long)]
    file: Option<PathBuf>,
}

impl KeyArguments {
    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty() && self.file.is_none()
    }

    /// Reads all keys. For a file, asks the node at `address` which column names are join keys.
    pub(super) async fn read(&self, address: &str) -> anyhow::Result<BTreeSet<ErasureKey>> {
        let mut keys = BTreeSet::new();
        for (number, argument) in (1..).zip(&self.values) {
            keys.insert(parse(argument).with_context(|| format!("key {number}"))?);
        }
        if let Some(path) = &self.file {
            let file = KeyFile::read(path, &status::fetch(address).await?.join_keys)?;
            print_warnings(&file.warnings);
            keys.extend(file.keys);
        }

        ensure!(!keys.is_empty(), "there are no keys; name them as NAME=VALUE, such as user_id=u1, or with --file");
        Ok(keys)
    }
}

fn parse(argument: &str) -> anyhow::Result<ErasureKey> {
    let advice = "write it as NAME=VALUE, such as user_id=u1; the subcommands `status` and `verify` come before keys";
    let (join_key, value) = argument.split_once('=').context(advice)?;
    ensure!(!value.is_empty(), "the value is empty; write {join_key}=VALUE");
    Ok(ErasureKey { join_key: join_key.to_owned(), value: value.to_owned() })
}

pub(super) fn to_wire(keys: &BTreeSet<ErasureKey>) -> Vec<JoinKeyValue> {
    keys.iter().cloned().map(|ErasureKey { join_key, value }| JoinKeyValue { join_key, value }).collect()
}

/// Describes how many values each join key has, so that an unintended column stands out.
pub(super) fn counts(keys: &BTreeSet<ErasureKey>) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for key in keys {
        *counts.entry(&key.join_key).or_default() += 1;
    }

    let noun = |count| if count == 1 { "value" } else { "values" };
    Vec::from_iter(counts.into_iter().map(|(name, count)| format!("{count} {} of `{name}`", noun(count)))).join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_values_are_counted_by_join_key() {
        let keys = ["user=a=b", "shop=1", "user=a", "user=a"].map(|argument| parse(argument).unwrap());
        assert_eq!(counts(&keys.into()), "1 value of `shop` and 2 values of `user`");
        assert!(parse("user=").is_err() && parse("a").is_err());
    }
}
