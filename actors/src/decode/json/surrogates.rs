//! Checks that escaped UTF-16 surrogates in JSON text are paired.

/// Whether every `\ud800` to `\udbff` is followed by one of `\udc00` to `\udfff`, and none of the latter occurs alone.
/// The result is unspecified for invalid JSON.
pub(super) fn are_paired(json: &str) -> bool {
    let bytes = json.as_bytes();
    let mut at = 0;
    while let Some(step) = bytes[at..].iter().position(|byte| *byte == b'\\') {
        at += step;
        let end = if unit(bytes, at).is_some() { end_of_character(bytes, at) } else { Some(at + 2) };
        let Some(end) = end else { return false };
        at = end.min(bytes.len());
    }
    true
}

/// The index after the character that one or two `\u` escapes at `at` encode, or `None` if the escapes are invalid.
pub(super) fn end_of_character(bytes: &[u8], at: usize) -> Option<usize> {
    match unit(bytes, at)? {
        0xd800..0xdc00 => matches!(unit(bytes, at + 6)?, 0xdc00..0xe000).then_some(at + 12),
        0xdc00..0xe000 => None,
        _ => Some(at + 6),
    }
}

/// The code unit escaped at `at`.
fn unit(bytes: &[u8], at: usize) -> Option<u32> {
    let digits = bytes.get(at..at + 6)?.strip_prefix(b"\\u")?;
    digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?))
}
