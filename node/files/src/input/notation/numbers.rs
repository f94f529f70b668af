//! Numbers with a decimal comma or with separators between thousands.

use std::borrow::Cow;

/// Thousands separators, including the spaces of French and the apostrophes of Swiss numbers.
const GROUP_SEPARATORS: [char; 7] = ['.', ',', ' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// Converts a number with this decimal `mark` to one with a decimal point and no thousands separators. Returns `None`
/// if the cell is not such a number.
pub(super) fn read(cell: &str, mark: char) -> Option<Cow<'_, str>> {
    let text = cell.trim();
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let sign = &text[..text.len() - unsigned.len()];
    let (digits, exponent) = unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
    let (whole, fraction) = digits.split_once(mark).unwrap_or((digits, ""));

    let is_exponent_valid = exponent.is_empty() || exponent.get(1..).is_some_and(|power| power.parse::<i16>().is_ok());
    if !is_digits(fraction) || whole.len() + fraction.len() == 0 || !is_exponent_valid {
        return None;
    }

    // A number that is already in standard notation is not copied.
    let has_no_mark = whole == digits;
    if is_digits(whole) && (mark == '.' || has_no_mark) {
        return Some(cell.into());
    }

    let point = if fraction.is_empty() { "" } else { "." };
    let whole = if is_digits(whole) { whole.to_owned() } else { ungrouped(whole)? };
    // `0>1` writes an empty whole part as `0`.
    Some(format!("{sign}{whole:0>1}{point}{fraction}{exponent}").into())
}

/// Removes valid thousands separators. Groups have three digits (`1,234,567`); in Indian notation, all but the last
/// have two (`12,34,567`).
fn ungrouped(whole: &str) -> Option<String> {
    let separator = whole.chars().find(|character| GROUP_SEPARATORS.contains(character))?;
    let groups: Vec<&str> = whole.split(separator).collect();
    let [first, middle @ .., last] = &groups[..] else { return None };
    let has_size = |size| first.len() <= size && middle.iter().all(|group| group.len() == size);
    let is_grouped = first.starts_with(|digit| digit != '0') && last.len() == 3 && (has_size(3) || has_size(2));
    Some(groups.concat()).filter(|digits| is_grouped && is_digits(digits))
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_has_one_or_two_readings() {
        for (text, with_point, with_comma) in [
            ("1250", "1250", "1250"),
            ("12.50", "12.50", ""),
            ("-12,50", "", "-12.50"),
            ("1.250", "1.250", "1250"),
            ("0.250", "0.250", ""),
            ("1,250", "1250", "1.250"),
            ("1234,567", "", "1234.567"),
            ("1,250.5", "1250.5", ""),
            ("1.250.000", "", "1250000"),
            ("1\u{a0}250,5", "", "1250.5"),
            ("1'250", "1250", "1250"),
            ("12,34,567.5", "1234567.5", ""),
            ("1,5E+10", "", "1.5E+10"),
            (",5", "", "0.5"),
            ("15.03.2026", "", ""),
            ("1,2,3", "", ""),
            ("-", "", ""),
            ("12 eggs", "", ""),
        ] {
            assert_eq!(['.', ','].map(|mark| read(text, mark).unwrap_or_default()), [with_point, with_comma], "{text}");
        }
    }
}
