//! Sets a member of a JSON payload to null, and leaves all other bytes as they are.
//!
//! The scan only follows strings and brackets. So it accepts all that the decoder does, including a bare `NaN`, and
//! finds every occurrence of a repeated key.

use featuregrid_protocol::plan::PathStep;

use super::lenient::without_prefix;

/// Returns `None` if the payload has no value at `path`.
#[must_use]
pub fn blank_member(payload: &[u8], path: &[PathStep]) -> Option<Vec<u8>> {
    let value = without_prefix(payload).trim_ascii_start();
    Some([&payload[..payload.len() - value.len()], &blank(value, path)?].concat())
}

fn blank(value: &[u8], path: &[PathStep]) -> Option<Vec<u8>> {
    let Some((step, rest)) = path.split_first() else { return (value != b"null").then(|| b"null".to_vec()) };
    match value.first()? {
        b'{' => blank_in_object(value, step.name()?, rest),
        // With `reading: 2`, a path continues in the JSON inside a string.
        b'"' => {
            let text: String = serde_json::from_slice(value).ok()?;
            serde_json::to_vec(str::from_utf8(&blank(text.trim_ascii().as_bytes(), path)?).ok()?).ok()
        }
        _ => None,
    }
}

fn blank_in_object(object: &[u8], name: &str, rest: &[PathStep]) -> Option<Vec<u8>> {
    let mut blanked = Vec::new();
    let mut copied_until = 0;
    // The position of the brace or the comma before the next member.
    let mut at = 0;
    while matches!(object[at], b'{' | b',') {
        let colon = next_separator(object, at + 1).filter(|colon| object[*colon] == b':')?;
        let end = next_separator(object, colon + 1)?;
        if serde_json::from_slice::<String>(&object[at + 1..colon]).ok()? == name
            && let Some(value) = blank(object[colon + 1..end].trim_ascii(), rest)
        {
            blanked.extend_from_slice(&object[copied_until..=colon]);
            blanked.extend(value);
            copied_until = end;
        }
        at = end;
    }
    (copied_until > 0).then(|| [&blanked, &object[copied_until..]].concat())
}

/// The position of the colon, comma or closing bracket after the key or value that begins at `at`.
fn next_separator(json: &[u8], mut at: usize) -> Option<usize> {
    let mut depth = 0_usize;
    let mut is_quoted = false;
    loop {
        match json.get(at)? {
            b'"' => is_quoted = !is_quoted,
            b'\\' => at += 1,
            _ if is_quoted => {}
            b':' | b',' | b'}' | b']' if depth == 0 => return Some(at),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn blanked(payload: &str, path: &str) -> Option<String> {
        let path = Vec::from_iter(path.split('.').map(|name| PathStep::Name(name.to_owned())));
        blank_member(payload.as_bytes(), &path).map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn only_the_member_changes() {
        for (payload, path, expected) in [
            (r#" {"b": {"x":"}\",\\"} , "a":{"b":1.10}}"#, "b", r#" {"b":null, "a":{"b":1.10}}"#),
            (r#"{"b":[1,NaN],"\u0062":"{}"}"#, "b", r#"{"b":null,"\u0062":null}"#),
            ("\0\0\0\0{{\"p\":{\"b\":1},\"b\":2}", "p.b", "\0\0\0\0{{\"p\":{\"b\":null},\"b\":2}"),
            (r#""{\"b\":1}""#, "b", r#""{\"b\":null}""#),
        ] {
            assert_eq!(blanked(payload, path).as_deref(), Some(expected));
            assert_eq!(blanked(expected, path), None);
        }
    }

    proptest! {
        #[test]
        fn malformed_payload_causes_no_panic(payload in r#"\{("b":|[{}\[\],:"\\1 ]){0,12}"#) {
            blanked(&payload, "b.b");
        }
    }
}
