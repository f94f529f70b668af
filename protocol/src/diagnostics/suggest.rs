//! "Did you mean" suggestions for misspelled names.

use super::errors::quoted;
use crate::time::zone;

/// Maximum number of candidates compared.
const COMPARED_MAX: usize = 256;
/// Maximum number of names listed when none is similar.
const LISTED_MAX: usize = 12;
/// Only this prefix of a name is compared, to bound the cost.
const COMPARED_CHARS_MAX: usize = 64;

/// "did you mean ...", or the available names if none is similar.
pub fn advice<'k>(given: &str, known: impl IntoIterator<Item = &'k str>) -> String {
    let known: Vec<&str> = known.into_iter().take(COMPARED_MAX).collect();
    match closest(given, known.iter().copied()) {
        Some(name) => format!("did you mean {}?", quoted(name)),
        None if !known.is_empty() => {
            let listed: Vec<String> = known.iter().take(LISTED_MAX).map(|name| quoted(name)).collect();
            let more = if known.len() > LISTED_MAX { ", ..." } else { "" };
            format!("available: {}{more}", listed.join(", "))
        }
        None => "none are defined".to_owned(),
    }
}

/// Advice for an unknown time zone.
pub(crate) fn zone(given: &str) -> String {
    match closest(given, zone::names().iter().map(String::as_str)) {
        Some(name) => format!("did you mean {}?", quoted(name)),
        None => "write a name from the IANA database, for example Europe/Berlin".to_owned(),
    }
}

/// The closest known name, if it is similar enough.
#[must_use]
pub fn closest<'k>(given: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    let tolerated = (given.chars().count() / 3).clamp(1, 3);
    let nearest = known.into_iter().map(|name| (distance(given, name), name)).min_by_key(|(distance, _)| *distance);
    nearest.filter(|(distance, _)| *distance <= tolerated).map(|(_, name)| name)
}

/// Case-insensitive edit distance: insertions, deletions, substitutions and adjacent transpositions.
fn distance(left: &str, right: &str) -> usize {
    let folded = |text: &str| text.chars().take(COMPARED_CHARS_MAX).flat_map(char::to_lowercase).collect::<String>();
    strsim::osa_distance(&folded(left), &folded(right))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_names_are_suggested() {
        assert_eq!(advice("jsonn", ["json"]), "did you mean `json`?");
        assert_eq!(advice("usr", ["card", "user"]), "did you mean `user`?");
        assert_eq!(advice("amuont", ["count", "amount"]), "did you mean `amount`?");
        assert_eq!(advice("xyz", ["card", "user"]), "available: `card`, `user`");
        assert_eq!(advice("xyz", []), "none are defined");
        assert_eq!(zone("Europe/Berlni"), "did you mean `Europe/Berlin`?");
        assert_eq!(zone("Mars"), "write a name from the IANA database, for example Europe/Berlin");
    }
}
