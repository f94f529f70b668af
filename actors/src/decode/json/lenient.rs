//! Repairs the common deviations from JSON that `reading: 2` accepts. Only a payload that failed to parse gets here.

/// Replaces a bare `NaN`. No serializer escapes an ASCII capital, so it stays distinct from the text `"NaN"`, which
/// is a valid key.
pub(super) const BARE_NAN: &str = r#""\u004eaN""#;
const NON_FINITE: [(&str, &str); 3] = [("NaN", BARE_NAN), ("-Infinity", "\"-Infinity\""), ("Infinity", "\"Infinity\"")];

/// The payload without a byte order mark, or without the zero byte and schema id of a registry's serializer.
#[must_use]
pub fn without_prefix(payload: &[u8]) -> &[u8] {
    match payload {
        [0xef, 0xbb, 0xbf, rest @ ..] | [0, 0, 0, 0, 0, 0, _, _, _, rest @ ..] | [0, _, _, _, _, rest @ ..] => rest,
        _ => payload,
    }
}

/// Puts quotes around the bare `NaN` and `Infinity` that Python writes. Returns `None` if the text contains neither.
#[must_use]
pub fn quote_non_finite(text: &str) -> Option<String> {
    let mut repaired = String::new();
    let mut copied = 0;
    let mut at = 0;
    let mut is_quoted = false;
    while let Some(byte) = text.as_bytes().get(at) {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' => at += 1,
            b'N' | b'I' | b'-' if !is_quoted => {
                if let Some((bare, quoted)) = NON_FINITE.iter().find(|(bare, _)| text[at..].starts_with(bare)) {
                    repaired.extend([&text[copied..at], quoted]);
                    copied = at + bare.len();
                    at = copied - 1;
                }
            }
            _ => {}
        }
        at += 1;
    }
    (copied > 0).then(|| repaired + &text[copied..])
}
