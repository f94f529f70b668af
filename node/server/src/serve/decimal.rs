//! Writes decimals for gRPC and Feast replies, without the overhead of `fmt`.

/// How a decimal without a fraction is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WholeDecimal {
    /// `42`, as a formatted `Value::Decimal`.
    Plain,
    /// `42.0`, for clients that infer the type from JSON.
    WithPoint,
}

/// Passes the text of a decimal to `write`, in pieces and without trailing zeros.
/// For example, `unscaled` 50 with `scale` 3 is `0.05`.
#[inline]
pub(super) fn write_decimal(unscaled: i64, scale: usize, style: WholeDecimal, mut write: impl FnMut(&str)) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(unscaled.unsigned_abs());
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));

    if unscaled < 0 {
        write("-");
    }
    write(if whole.is_empty() { "0" } else { whole });

    let significant = fraction.trim_end_matches('0');
    if !significant.is_empty() {
        write(".");
        for _ in fraction.len()..scale {
            write("0");
        }
        write(significant);
    } else if style == WholeDecimal::WithPoint {
        write(".0");
    }
}
