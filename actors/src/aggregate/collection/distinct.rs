//! Distinct counting: an exact set of hashes up to a limit, then a HyperLogLog.
//!
//! A HyperLogLog has a fixed number of one-byte *registers*. Each hash selects a register and has a *rank*, and the
//! register remembers the highest rank. High ranks are rare, so they indicate many distinct values.
//!
//! Registers and estimate: Ertl, New cardinality estimation algorithms for HyperLogLog sketches (arXiv:1702.01284),
//! algorithm 6 with the functions sigma and tau; it needs no correction for small or large counts.

use super::{merge_sorted, mix};
use featuregrid_protocol::varint::{ByteReader, CorruptState, put};

/// Bits of a hash that choose a register.
const INDEX_BITS: u32 = 10;
const REGISTERS: usize = 1 << INDEX_BITS;
/// Bits of a hash that are left for the rank, which is the number of their leading zeros plus one.
const RANK_BITS: u32 = u64::BITS - INDEX_BITS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DistinctSketch {
    /// The maximum number of values that are counted exactly.
    limit: u32,
    form: SketchForm,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum SketchForm {
    /// All hashes, ascending.
    Exact(Vec<u64>),
    /// Above the limit: the largest rank per register.
    Registers(Box<[u8; REGISTERS]>),
}

impl DistinctSketch {
    pub(super) fn new(limit: u32) -> Self {
        Self { limit, form: SketchForm::Exact(Vec::new()) }
    }

    pub(super) fn add(&mut self, word: i64) {
        let hash = mix(word);
        match &mut self.form {
            SketchForm::Exact(hashes) => {
                let Err(at) = hashes.binary_search(&hash) else { return };
                if hashes.len() < self.limit as usize {
                    hashes.insert(at, hash);
                    // A growing vector doubles its capacity, but room beyond the limit would never be used.
                    hashes.shrink_to(self.limit as usize);
                } else {
                    self.form = Self::approximate(hashes.iter().chain([&hash]));
                }
            }
            SketchForm::Registers(registers) => raise(registers, hash),
        }
    }

    fn approximate<'h>(hashes: impl Iterator<Item = &'h u64>) -> SketchForm {
        let mut registers = Box::new([0; REGISTERS]);
        for hash in hashes {
            raise(&mut registers, *hash);
        }
        SketchForm::Registers(registers)
    }

    pub(super) fn merge(&mut self, other: &Self) {
        match (&mut self.form, &other.form) {
            // Merging the smaller set into a copy of the larger one is cheaper.
            (SketchForm::Exact(hashes), SketchForm::Exact(others)) if 2 * hashes.len() < others.len() => {
                let smaller = std::mem::replace(self, other.clone());
                self.merge(&smaller);
            }
            (SketchForm::Exact(hashes), SketchForm::Exact(others)) => {
                add_hashes(hashes, others);
                if hashes.len() > self.limit as usize {
                    self.form = Self::approximate(hashes.iter());
                } else {
                    hashes.shrink_to(self.limit as usize);
                }
            }
            (SketchForm::Registers(registers), SketchForm::Exact(hashes)) => {
                for hash in hashes {
                    raise(registers, *hash);
                }
            }
            (SketchForm::Registers(registers), SketchForm::Registers(others)) => {
                for (rank, other) in registers.iter_mut().zip(others.iter()) {
                    *rank = (*rank).max(*other);
                }
            }
            (SketchForm::Exact(hashes), SketchForm::Registers(others)) => {
                let mut registers = others.clone();
                for hash in hashes.iter() {
                    raise(&mut registers, *hash);
                }
                self.form = SketchForm::Registers(registers);
            }
        }
    }

    /// The exact count, or the rounded estimate.
    pub(crate) fn count(&self) -> u64 {
        match &self.form {
            SketchForm::Exact(hashes) => hashes.len() as u64,
            SketchForm::Registers(registers) => estimate(registers).round() as u64,
        }
    }

    /// Whether this sketch can result from `n` rows.
    pub(super) fn is_valid_for_count(&self, n: u64) -> bool {
        match &self.form {
            SketchForm::Exact(hashes) if n == 0 => hashes.is_empty(),
            SketchForm::Exact(hashes) => (1..=n).contains(&(hashes.len() as u64)),
            SketchForm::Registers(_) => n > self.limit.into(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match &self.form {
            SketchForm::Exact(hashes) => hashes.capacity() * size_of::<u64>(),
            SketchForm::Registers(_) => REGISTERS,
        }
    }

    /// Format: 0, count, hashes (u64); or 1, registers.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        match &self.form {
            SketchForm::Exact(hashes) => {
                out.push(0);
                put(out, hashes.len() as u128);
                for hash in hashes {
                    out.extend_from_slice(&hash.to_le_bytes());
                }
            }
            SketchForm::Registers(registers) => {
                out.push(1);
                out.extend_from_slice(&registers[..]);
            }
        }
    }

    /// Decodes the format that `put` writes.
    pub(super) fn take(limit: u32, input: &mut ByteReader<'_>) -> Result<Self, CorruptState> {
        match input.take(1)? {
            [0] => {
                let count = input.count()?;
                if count > limit as usize {
                    return Err(CorruptState("there are too many distinct values"));
                }
                let hashes =
                    (0..count).map(|_| input.array().map(u64::from_le_bytes)).collect::<Result<Vec<_>, _>>()?;
                if !hashes.is_sorted_by(|left, right| left < right) {
                    return Err(CorruptState("hashes are not sorted"));
                }
                Ok(Self { limit, form: SketchForm::Exact(hashes) })
            }
            [1] => {
                let registers = Box::new(input.array()?);
                let max_rank = RANK_BITS as u8 + 1;
                let are_ranks_valid = registers.iter().all(|rank| *rank <= max_rank);
                if are_ranks_valid {
                    Ok(Self { limit, form: SketchForm::Registers(registers) })
                } else {
                    Err(CorruptState("a register is out of range"))
                }
            }
            _ => Err(CorruptState("a flag is not 0 or 1")),
        }
    }
}

/// Makes `hashes` the union of two ascending sets.
#[inline]
fn add_hashes(hashes: &mut Vec<u64>, others: &[u64]) {
    // `merge_sorted` merges key-value pairs. A hash is a key without a value.
    let pairs = others.iter().map(|hash| (*hash, ()));
    let key_of = |hash: &u64| *hash;
    let new_item = |hash: u64, (): ()| hash;
    let ignore_duplicate = |_: &mut u64, (): ()| {};
    merge_sorted(hashes, pairs, key_of, new_item, ignore_duplicate);
}

/// Adds a hash to the HyperLogLog: raises the register that the hash selects to at least the hash's rank.
fn raise(registers: &mut [u8; REGISTERS], hash: u64) {
    let register = &mut registers[(hash >> RANK_BITS) as usize];
    let rank = ((hash << INDEX_BITS).leading_zeros().min(RANK_BITS) + 1) as u8;
    *register = (*register).max(rank);
}

/// Estimates the number of distinct values with Ertl's algorithm 6.
fn estimate(registers: &[u8; REGISTERS]) -> f64 {
    /// 1 / (2 ln 2)
    const ALPHA: f64 = 0.721_347_520_444_481_7;

    // The number of registers with each rank, from 0 (empty) to `RANK_BITS + 1` (saturated).
    let mut counts = [0u32; RANK_BITS as usize + 2];
    for rank in registers {
        counts[usize::from(*rank)] += 1;
    }

    let register_count = REGISTERS as f64;
    let mut sum = register_count * tau(1.0 - f64::from(counts[RANK_BITS as usize + 1]) / register_count);
    for count in counts[1..=RANK_BITS as usize].iter().rev() {
        sum = 0.5 * (sum + f64::from(*count));
    }
    sum += register_count * sigma(f64::from(counts[0]) / register_count);
    ALPHA * register_count * register_count / sum
}

/// Ertl's correction for the share `x` of empty registers. Sums the series until it stops changing.
fn sigma(mut x: f64) -> f64 {
    if x >= 1.0 {
        return f64::INFINITY;
    }
    let mut y = 1.0;
    let mut sum = x;
    loop {
        x *= x;
        let before = sum;
        sum += x * y;
        y += y;
        if sum <= before {
            return sum;
        }
    }
}

/// Ertl's correction for saturated registers, where `x` is the share of the others.
fn tau(mut x: f64) -> f64 {
    if x <= 0.0 || x >= 1.0 {
        return 0.0;
    }
    let mut y = 1.0;
    let mut sum = 1.0 - x;
    loop {
        x = x.sqrt();
        let before = sum;
        y *= 0.5;
        sum -= (1.0 - x) * (1.0 - x) * y;
        if sum >= before {
            return sum / 3.0;
        }
    }
}
