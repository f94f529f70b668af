//! Finds a column by a name that a warehouse or a spreadsheet may have spelled differently.

use anyhow::bail;
use featuregrid_protocol::plan::folded_name;

/// Whether two names differ at most in letter case, in outer spaces, and in spaces or hyphens for underscores.
pub fn are_alike(a: &str, b: &str) -> bool {
    folded_name(a).eq(folded_name(b))
}

/// The index of `wanted`, or else of the only name that is like it.
pub fn find(names: impl Iterator<Item = impl AsRef<str>> + Clone, wanted: &str) -> Option<usize> {
    names.clone().position(|name| name.as_ref() == wanted).or_else(|| {
        let mut alike = names.enumerate().filter(|(_, name)| are_alike(name.as_ref(), wanted));
        let (first, _) = alike.next()?;
        alike.next().is_none().then_some(first)
    })
}

/// The key `wanted`, or else the only similar key. Fails if several keys fit equally well.
pub(crate) fn find_member<'k>(keys: impl Iterator<Item = &'k str>, wanted: &str) -> anyhow::Result<Option<&'k str>> {
    let alike: Vec<&str> = keys.filter(|key| are_alike(key, wanted)).collect();
    match find(alike.iter(), wanted) {
        Some(position) => Ok(Some(alike[position])),
        None if alike.is_empty() => Ok(None),
        None => bail!("several members could be `{wanted}`: {}; keep only one", listed(alike.iter())),
    }
}

/// The first names, with invisible characters escaped, for messages.
pub fn listed(names: impl Iterator<Item = impl AsRef<str>>) -> String {
    const SHOWN: usize = 20;
    let quoted = names.take(SHOWN + 1).map(|name| format!("`{:.60}`", name.as_ref().escape_debug().to_string()));
    let mut quoted: Vec<String> = quoted.collect();
    if let Some(last) = quoted.get_mut(SHOWN) {
        *last = "...".to_owned();
    }
    if quoted.is_empty() { "none".to_owned() } else { quoted.join(", ") }
}
