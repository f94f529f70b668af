//! State fingerprints, computed from normalized `Debug` output. The normalizer matches type and field names as strings,
//! so it must be updated when they are renamed.
//!
//! Times become distances from now, capped at the longest relevant timeout. Identifiers (nonces, versions, request ids)
//! are renumbered, because they are only compared for equality. Any new field of a state machine distinguishes states
//! automatically.

use std::fmt::{self, Debug, Write as _};

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::codec;
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::limits::{LEASE_SUCCESSOR, MOVED_HINT};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::time::Span;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_128};

/// The fingerprint of one part of a state.
#[derive(Clone, Debug)]
pub(super) struct StateFingerprint {
    text: u128,
    /// Hashed identifiers in order of first appearance; the text has only their indices. Other parts may share them.
    names: Vec<u64>,
}

impl StateFingerprint {
    /// Fingerprints `part`, with times relative to `now`.
    pub(super) fn of(now: MonotonicTime, part: &impl Debug) -> Self {
        let mut normalizer = DebugNormalizer { now, ..DebugNormalizer::default() };
        // Writing to a string cannot fail.
        let _ = write!(normalizer, "{part:?}");
        Self {
            text: xxh3_128(normalizer.text.as_bytes()),
            names: normalizer.names.iter().map(|name| xxh3_64(name.as_bytes())).collect(),
        }
    }

    /// Equal for equivalent states; other states collide with a probability of 2^-64.
    pub(super) fn digest<'a>(parts: impl Iterator<Item = &'a Self>) -> u128 {
        let mut digest = Xxh3::new();
        let mut names = Vec::new();
        for part in parts {
            digest.update(&part.text.to_le_bytes());
            for name in &part.names {
                let known = names.iter().position(|known| known == name).unwrap_or(names.len());
                if known == names.len() {
                    names.push(*name);
                }
                digest.update(&known.to_le_bytes());
            }
        }
        digest.digest128()
    }
}

/// Normalizes output piece by piece, as `derive(Debug)` writes it.
#[derive(Debug, Default)]
struct DebugNormalizer {
    now: MonotonicTime,
    text: String,
    names: Vec<String>,
    /// The field whose value is being printed.
    field: String,
    last: String,
    /// Kind and nesting depth of the value being captured.
    capturing: Option<(CaptureKind, usize)>,
    captured: String,
}

/// The kinds of values that are normalized.
#[derive(Clone, Copy, Debug)]
enum CaptureKind {
    Instant,
    Name,
    /// An identifier generator; omitted, because it always yields fresh identifiers.
    Source,
    /// A stored object; decoded and normalized in turn.
    Bytes,
}

impl DebugNormalizer {
    fn capture_kind(&self, piece: &str) -> Option<CaptureKind> {
        match (self.last.as_str(), piece) {
            ("MonotonicTime", "(") => Some(CaptureKind::Instant),
            ("Nonce" | "ObjectEtag", "(") | ("RequestId", " { ") => Some(CaptureKind::Name),
            ("NonceGenerator" | "RequestIdAllocator", " { ") => Some(CaptureKind::Source),
            (": ", "[") if matches!(self.field.as_str(), "body" | "bytes") => Some(CaptureKind::Bytes),
            (": ", "\"") if self.field == "name" => Some(CaptureKind::Name),
            _ => None,
        }
    }

    fn finish_capture(&mut self, kind: CaptureKind) -> fmt::Result {
        let captured = std::mem::take(&mut self.captured);
        match kind {
            CaptureKind::Instant => {
                let distance = self.distance(MonotonicTime(captured.parse().unwrap_or_default()));
                write!(self.text, "{distance}")
            }
            CaptureKind::Name => {
                let known = self.names.iter().position(|name| *name == captured).unwrap_or(self.names.len());
                if known == self.names.len() {
                    self.names.push(captured);
                }
                write!(self.text, "#{known}")
            }
            CaptureKind::Source => Ok(()),
            CaptureKind::Bytes => {
                let bytes: Vec<u8> = captured.split(", ").filter_map(|byte| byte.parse().ok()).collect();
                match (codec::decode::<Lease>(&bytes), codec::decode::<Manifest>(&bytes)) {
                    (Ok(lease), _) => write!(self, "{lease:?}"),
                    (_, Ok(manifest)) => write!(self, "{manifest:?}"),
                    _ => self.text.write_str(&captured),
                }
            }
        }
    }

    /// The distance from now, capped where it no longer affects behaviour.
    fn distance(&self, at: MonotonicTime) -> i64 {
        let longest = match self.field.as_str() {
            _ if [i64::MIN, i64::MAX].contains(&at.0) => return at.0,
            "due" | "claim_due" | "resend" => Span(0),
            "since" => MOVED_HINT,
            _ => LEASE_SUCCESSOR,
        };
        (at - self.now).0.max(-longest.0)
    }
}

impl fmt::Write for DebugNormalizer {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        if let Some((kind, depth)) = self.capturing {
            let depth = match piece {
                "(" | "[" | "{" | " { " => depth + 1,
                ")" | "]" | "}" | " }" => depth - 1,
                "\"" if self.field == "name" => depth - 1,
                _ => depth,
            };
            self.capturing = (depth > 0).then_some((kind, depth));
            if depth == 0 {
                self.last.clear();
                return self.finish_capture(kind);
            }
            self.captured.push_str(piece);
            return Ok(());
        }
        self.capturing = self.capture_kind(piece).map(|kind| (kind, 1));
        if self.capturing.is_some() {
            return Ok(());
        }
        if piece == ": " {
            std::mem::swap(&mut self.field, &mut self.last);
        }
        // Counters of renewals and of state machines do not affect behaviour.
        let counts = self.last == ": " && matches!(self.field.as_str(), "sequence" | "last_machine_id");
        self.last.clear();
        self.last.push_str(piece);
        if !counts {
            self.text.push_str(piece);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ports::{NonceGenerator, ObjectEtag, RequestIdAllocator};

    use super::*;

    fn digest(now: i64, part: &impl Debug) -> u128 {
        StateFingerprint::digest([StateFingerprint::of(MonotonicTime(now), part)].iter())
    }

    #[test]
    fn digest_ignores_absolute_times_and_identifiers() {
        let [a, b, c] = ["a", "b", "c"].map(|name| ObjectEtag(name.to_owned()));
        assert_eq!(digest(0, &(&a, &b, &a)), digest(0, &(&b, &c, &b)));
        assert_ne!(digest(0, &(&a, &b, &a)), digest(0, &(&a, &b, &b)));
        assert_eq!(digest(5, &MonotonicTime(7)), digest(6, &MonotonicTime(8)));
        assert_ne!(digest(5, &MonotonicTime(7)), digest(5, &MonotonicTime(8)));
        assert_eq!(digest(0, &NonceGenerator::new(1)), digest(0, &NonceGenerator::new(2)));
        assert_eq!(digest(0, &(RequestIdAllocator::new(1, 2), 3)), digest(0, &(RequestIdAllocator::new(3, 4), 3)));
        assert_ne!(digest(0, &(RequestIdAllocator::new(1, 2), 3)), digest(0, &(RequestIdAllocator::new(1, 2), 4)));
    }

    #[test]
    fn parts_may_share_names() {
        let [a, b] = ["a", "b"].map(|name| StateFingerprint::of(MonotonicTime(0), &ObjectEtag(name.to_owned())));
        assert_eq!(StateFingerprint::digest([&a, &a].into_iter()), StateFingerprint::digest([&b, &b].into_iter()));
        assert_ne!(StateFingerprint::digest([&a, &a].into_iter()), StateFingerprint::digest([&a, &b].into_iter()));
    }
}
