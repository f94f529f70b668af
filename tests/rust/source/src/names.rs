//! Names that a search finds, and the standard terms instead of those in `words.txt`.

use std::collections::{BTreeMap, BTreeSet};

use crate::assert_none;
use crate::files::{SourceFile, rust_files, text_files};

/// The entries of a section of `words.txt`.
fn listed(section: &str) -> Vec<&'static str> {
    let (_, rest) = include_str!("../words.txt").split_once(&format!("[{section}]\n")).unwrap();
    let lines = rest.lines().take_while(|line| !line.is_empty()).filter(|line| !line.starts_with('#'));
    lines.flat_map(|line| line.split("; ")).collect()
}

/// The words of a file, with one space around each: a phrase is found across line breaks and comment marks.
fn words(file: &SourceFile) -> String {
    let text = listed("exceptions").iter().fold(file.text.clone(), |text, exception| text.replace(exception, " _ "));
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    format!(" {} ", words.collect::<Vec<_>>().join(" "))
}

fn occurrences(path: &str, words: &str, section: &str) -> Vec<String> {
    let found = listed(section).into_iter().filter(|entry| words.contains(&format!(" {entry} ")));
    found.map(|entry| format!("{path}: {entry}")).collect()
}

/// The files that declare a public type, by crate and name.
fn public_types() -> BTreeMap<(String, String), Vec<String>> {
    let mut types: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for file in rust_files() {
        let Some((package, _)) = file.module() else { continue };
        for name in &file.summary().names.public_types {
            types.entry((package.to_owned(), name.clone())).or_default().push(file.path.clone());
        }
    }
    types
}

/// The terms in the first column of the glossary.
fn glossary() -> BTreeSet<&'static str> {
    let rows = include_str!("../../../../docs/concepts/glossary.md").lines();
    rows.filter_map(|row| row.split('|').nth(1)).flat_map(|terms| terms.split([',', ';'])).map(str::trim).collect()
}

#[test]
fn replaced_type_names_are_gone() {
    let found = rust_files().flat_map(|file| occurrences(&file.path, &words(file), "replaced type names"));
    assert_none("use the name of the glossary", &found.collect::<Vec<_>>());
}

#[test]
fn replaced_words_name_nothing() {
    let found = rust_files().flat_map(|file| {
        let names = format!(" {} ", file.summary().names.lower_case.join(" "));
        occurrences(&file.path, &names, "replaced words")
    });
    assert_none("use the standard term", &found.collect::<Vec<_>>());
}

#[test]
fn replaced_phrases_are_gone() {
    let files = text_files().filter(|file| file.path != "tests/rust/source/words.txt");
    let found = files.flat_map(|file| occurrences(&file.path, &words(file).to_lowercase(), "replaced phrases"));
    assert_none("use the standard term", &found.collect::<Vec<_>>());
}

#[test]
fn public_type_names_are_unique() {
    let shared = public_types().into_iter().filter(|(_, paths)| paths.len() > 1);
    let breaches: Vec<_> = shared.map(|((_, name), paths)| format!("{name}: {}", paths.join(", "))).collect();
    assert_none("give each public type of a crate its own name", &breaches);
}

#[test]
fn one_word_type_names_are_in_the_glossary() {
    let glossary = glossary();
    let standard = listed("standard library");
    let mut breaches = Vec::new();
    for ((_, name), paths) in public_types() {
        let is_one_word = name.matches(char::is_uppercase).count() == 1;
        if is_one_word && !glossary.contains(name.to_lowercase().as_str()) && !standard.contains(&name.as_str()) {
            breaches.push(format!("{name}: {}", paths.join(", ")));
        }
    }
    assert_none("use a name that can be understood without its path", &breaches);
}
