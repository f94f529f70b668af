//! Repairs the common deviations from JSON that a source accepts with the lenient setting `reading: 2`.

/// The JSON string that replaces a bare `NaN`: `"NaN"` with its first character escaped. No serializer writes that
/// spelling, so the decoder can distinguish the number from the ordinary text `"NaN"`.
pub const BARE_NAN: &str = r#""\u004eaN""#;
/// Each bare word and its replacement.
const NON_FINITE: [(&str, &str); 3] = [("NaN", BARE_NAN), ("-Infinity", "\"-Infinity\""), ("Infinity", "\"Infinity\"")];

/// The payload without a byte order mark, or without the zero byte and schema id of a registry's serializer.
#[must_use]
pub fn without_prefix(payload: &[u8]) -> &[u8] {
    match payload {
        // The UTF-8 byte order mark.
        [0xef, 0xbb, 0xbf, rest @ ..] => rest,
        // A zero byte and an 8-byte id, which is recognized by its five leading zero bytes.
        [0, 0, 0, 0, 0, 0, _, _, _, rest @ ..] => rest,
        // A zero byte and a 4-byte id.
        [0, _, _, _, _, rest @ ..] => rest,
        _ => payload,
    }
}

/// Puts quotes around the bare `NaN` and `Infinity` that Python writes. Returns `None` if the text contains neither.
#[must_use]
pub fn quote_non_finite(text: &str) -> Option<String> {
    let mut repaired = String::new();
    let mut copied_until = 0;
    let mut at = 0;
    let mut is_quoted = false;
    while let Some(byte) = text.as_bytes().get(at) {
        match byte {
            b'"' => is_quoted = !is_quoted,
            // Skip the escaped character, which may be a quote.
            b'\\' => at += 1,
            b'N' | b'I' | b'-' if !is_quoted => {
                if let Some((bare, quoted)) = NON_FINITE.iter().find(|(bare, _)| text[at..].starts_with(bare)) {
                    repaired.extend([&text[copied_until..at], quoted]);
                    at += bare.len();
                    copied_until = at;
                    continue;
                }
            }
            _ => {}
        }
        at += 1;
    }
    (copied_until > 0).then(|| repaired + &text[copied_until..])
}
