//! Names characters that come with text from web pages and word processors, and that look like plain ones.

/// Describes the first such character of a line, outside its comment.
pub(super) fn describe(number: usize, line: &str) -> Option<String> {
    (1..).zip(line.chars().take_while(|c| *c != '#')).find_map(|(column, c)| {
        let (name, advice) = match c {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "write a plain space"),
            '“' | '”' | '„' | '«' | '»' => ("a typographic quote", "write \""),
            '‘' | '’' | '‚' => ("a typographic quote", "write '"),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "write -"),
            '\u{ff01}'..='\u{ff5e}' => ("a full-width character", "write it in ASCII"),
            '\u{feff}' if number == 1 && column == 1 => return None,
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => ("an invisible character", "remove it"),
            _ if c.is_whitespace() && !c.is_ascii() => ("a typographic space", "write a plain space"),
            _ => return None,
        };
        Some(format!("line {number} has {name} (U+{:04X}) in column {column}: {advice}", u32::from(c)))
    })
}
