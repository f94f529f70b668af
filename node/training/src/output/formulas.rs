//! Finds the texts in CSV that a spreadsheet would run as formulas.

use std::borrow::Cow;

use featuregrid_base::terminal::thousands;

pub(super) struct FormulaGuard {
    escapes: bool,
    unescaped: u64,
}

impl FormulaGuard {
    pub(super) fn new(escapes: bool) -> Self {
        Self { escapes, unescaped: 0 }
    }

    /// Returns the cell to write for `text`. A formula is either escaped, or counted for the warning.
    pub(super) fn cell<'t>(&mut self, text: &'t str) -> Cow<'t, str> {
        if is_formula(text) {
            if self.escapes {
                return format!("'{text}").into();
            }
            self.unescaped += 1;
        }
        text.into()
    }

    pub(super) fn warning(&self) -> Option<String> {
        let cells = match self.unescaped {
            0 => return None,
            1 => "1 cell".to_owned(),
            cells => format!("{} cells", thousands(cells)),
        };
        Some(format!(
            "a spreadsheet would run {cells} of the output as a formula, because of a leading =, +, - or @; to open the file in one, add --escape-formulas"
        ))
    }
}

/// A signed number is not a formula. Numbers get here because the columns of a CSV spine are copied as text, possibly
/// with a decimal comma.
fn is_formula(text: &str) -> bool {
    let text = text.trim();
    let is_number = || text.replace([',', '.'], "").parse().is_ok_and(f64::is_finite);
    text.starts_with(['=', '+', '-', '@']) && text.len() > 1 && !is_number()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signs_begin_a_formula_unless_a_number_follows() {
        assert!(["=1+1", "+A1", "-2+3", "@SUM(1)", "\t=1", "\r\n =1", "-inf"].into_iter().all(is_formula));
        assert!(
            !["", "-", "-5", "+49301234", "-1.234,5", "-1e-3", "a=b", "ann@example.org"].into_iter().any(is_formula)
        );
    }
}
