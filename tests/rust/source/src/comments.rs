//! A doc comment names its subject instead of beginning with a pronoun.

use crate::assert_none;
use crate::files::rust_files;

const PRONOUNS: [&str; 6] = ["It", "Its", "That", "Those", "They", "Their"];

/// The line numbers of the doc comments that begin with a pronoun.
fn leading_pronouns(text: &str) -> Vec<usize> {
    let mut found = Vec::new();
    let mut previous = "";
    for (number, line) in (1..).zip(text.lines().map(str::trim_start)) {
        let opens_comment =
            ["///", "//!"].into_iter().any(|mark| line.starts_with(mark) && !previous.starts_with(mark));
        if opens_comment && begins_with_pronoun(line.trim_start_matches(['/', '!', ' '])) {
            found.push(number);
        }
        previous = line;
    }
    found
}

fn begins_with_pronoun(sentence: &str) -> bool {
    sentence.split(|c: char| !c.is_alphanumeric()).next().is_some_and(|word| PRONOUNS.contains(&word))
}

#[test]
fn no_doc_comment_begins_with_a_pronoun() {
    let mut breaches = Vec::new();
    for file in rust_files() {
        breaches.extend(leading_pronouns(&file.text).iter().map(|line| format!("{}:{line}", file.path)));
    }
    assert_none("begin the comment with its subject", &breaches);
}

#[test]
fn pronoun_is_found_only_as_the_first_word_of_a_doc_comment() {
    let lines = [
        "//! It's a file.",
        "/// Those of a node.",
        "/// They continue.",
        "",
        "/// Items.",
        "// It is plain.",
        "    /// Its name.",
    ];
    assert_eq!(leading_pronouns(&lines.join("\n")), [1, 2, 7]);
}
