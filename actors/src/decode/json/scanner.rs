//! The fast path for JSON objects: validates the text and follows the declared names in one pass. Strings are searched
//! 16 bytes at a time.
//!
//! The scanner gives up on anything invalid or unusual, and the caller falls back to [`PathVisitor`]. So the scanner
//! only has to be right about what it accepts.
//!
//! A `PathNode` is a node in the tree of declared paths. The node's `leaves` are the *slots* (indexes into `fields`)
//! that receive its whole value.

use wide::u8x16;

use super::visitor::{ParseMode, PathVisitor};
use super::{PathNode, surrogates};
use crate::decode::field::DecodedField;

/// Bounds the recursion.
const DEPTH_MAX: u8 = 64;
const LANES: usize = 16;

/// A recursive-descent scanner. Each method takes the index at which a JSON value begins, and returns the index after
/// it, or `None` to give up.
pub(super) struct JsonScanner<'f, 'a> {
    text: &'a str,
    fields: &'f mut [DecodedField<'a>],
    /// The parse settings. `has_escapes` covers only the text scanned so far.
    mode: ParseMode,
}

impl<'f, 'a> JsonScanner<'f, 'a> {
    /// Fills the slots below `root`. Returns `false` if the scanner gave up, in which case the caller must clear the
    /// slots.
    pub(super) fn read(root: &PathNode, text: &'a str, fields: &'f mut [DecodedField<'a>], mode: ParseMode) -> bool {
        let mut scanner = Self { text, fields, mode: ParseMode { has_escapes: false, ..mode } };
        // A path that selects the whole document is left to the fallback.
        if !root.leaves.is_empty() {
            return false;
        }
        let Some((at, b'{')) = scanner.token(0) else { return false };
        scanner.object(at, &root.children, DEPTH_MAX).is_some_and(|end| scanner.token(end).is_none())
    }

    fn object(&mut self, at: usize, children: &[(String, PathNode)], depth_left: u8) -> Option<usize> {
        let depth_left = depth_left.checked_sub(1)?;
        let (mut at, mut byte) = self.token(at + 1)?;
        if byte == b'}' {
            return Some(at + 1);
        }

        while byte == b'"' {
            let name_end = self.string(at)?;
            let name = &self.text.as_bytes()[at + 1..name_end - 1];
            // An escaped name might equal a declared one after unescaping, which only the fallback does.
            if self.mode.has_escapes && !children.is_empty() && name.contains(&b'\\') {
                return None;
            }

            let (colon, b':') = self.token(name_end)? else { return None };
            let (start, first_byte) = self.token(colon + 1)?;
            let end = match children.iter().find(|(known, _)| known.as_bytes() == name) {
                Some((_, node)) => self.member(start, first_byte, node, depth_left)?,
                None => self.value(start, first_byte, depth_left)?,
            };

            match self.token(end)? {
                (comma, b',') => (at, byte) = self.token(comma + 1)?,
                (brace, b'}') => return Some(brace + 1),
                _ => break,
            }
        }
        None
    }

    /// Scans and extracts a value that lies on a declared path.
    #[inline]
    fn member(&mut self, at: usize, first_byte: u8, node: &PathNode, depth_left: u8) -> Option<usize> {
        // If a name is repeated, the last value wins.
        node.clear_below(self.fields);
        if first_byte == b'{' && node.leaves.is_empty() {
            return self.object(at, &node.children, depth_left);
        }
        let end = self.value(at, first_byte, depth_left)?;
        PathVisitor { node, fields: self.fields, mode: self.mode }.take(&self.text[at..end]).ok()?;
        Some(end)
    }

    #[inline(always)]
    fn value(&mut self, at: usize, first_byte: u8, depth_left: u8) -> Option<usize> {
        let word = |word: &[u8]| self.text.as_bytes()[at..].starts_with(word).then_some(at + word.len());
        match first_byte {
            b'"' => self.string(at),
            b'{' => self.object(at, &[], depth_left),
            b'[' => self.list(at, depth_left),
            b't' => word(b"true"),
            b'f' => word(b"false"),
            b'n' => word(b"null"),
            _ => number(self.text.as_bytes(), at),
        }
    }

    fn list(&mut self, at: usize, depth_left: u8) -> Option<usize> {
        let depth_left = depth_left.checked_sub(1)?;
        let (mut at, mut first_byte) = self.token(at + 1)?;
        if first_byte == b']' {
            return Some(at + 1);
        }

        loop {
            let end = self.value(at, first_byte, depth_left)?;
            match self.token(end)? {
                (comma, b',') => (at, first_byte) = self.token(comma + 1)?,
                (bracket, b']') => return Some(bracket + 1),
                _ => return None,
            }
        }
    }

    #[inline(always)]
    fn string(&mut self, mut at: usize) -> Option<usize> {
        let bytes = self.text.as_bytes();
        at += 1;
        loop {
            at = next_special(bytes, at)?;
            if bytes[at] == b'"' {
                return Some(at + 1);
            }
            self.mode.has_escapes = true;
            at = escape(bytes, at)?;
        }
    }

    /// The index and value of the next byte that is not white space.
    #[inline(always)]
    fn token(&self, mut at: usize) -> Option<(usize, u8)> {
        loop {
            let byte = *self.text.as_bytes().get(at)?;
            // The first comparison is a shortcut for the common case.
            if byte > b' ' || !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some((at, byte));
            }
            at += 1;
        }
    }
}

/// The index of the next quote, backslash or control character.
#[inline(always)]
fn next_special(bytes: &[u8], mut at: usize) -> Option<usize> {
    while let Some(chunk) = bytes.get(at..)?.first_chunk::<LANES>() {
        let chunk = u8x16::from_array(*chunk);
        let is = |byte| chunk.simd_eq(u8x16::splat(byte));
        // `min(byte, 0x1f) == byte` tests for `byte <= 0x1f`.
        let is_control = chunk.min(u8x16::splat(0x1f)).simd_eq(chunk);
        let found = (is(b'"') | is(b'\\') | is_control).to_bitmask();
        if found != 0 {
            return Some(at + found.trailing_zeros() as usize);
        }
        at += LANES;
    }
    Some(at + bytes[at..].iter().position(|byte| matches!(byte, b'"' | b'\\' | ..0x20))?)
}

/// Skips an escape sequence. Returns `None` for an invalid one or a raw control character.
#[cold]
fn escape(bytes: &[u8], at: usize) -> Option<usize> {
    if let [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] = bytes[at..] {
        return Some(at + 2);
    }
    surrogates::end_of_character(bytes, at)
}

fn number(bytes: &[u8], mut at: usize) -> Option<usize> {
    let digits = |from: usize| {
        let count = bytes.get(from..)?.iter().take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then_some(from + count)
    };

    at += usize::from(bytes[at] == b'-');
    at = if *bytes.get(at)? == b'0' { at + 1 } else { digits(at)? };
    if bytes.get(at) == Some(&b'.') {
        at = digits(at + 1)?;
    }
    if let Some(b'e' | b'E') = bytes.get(at) {
        let has_sign = matches!(bytes.get(at + 1)?, b'+' | b'-');
        at = digits(at + 1 + usize::from(has_sign))?;
    }
    Some(at)
}

#[cfg(test)]
mod tests;
