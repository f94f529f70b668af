//! Explains errors that are caused by misleading characters: typographic or invisible ones pasted from web pages and
//! word processors, and a `#` that starts a YAML comment inside the quotes of an expression.

/// Describes the first such character of a line, outside its comment.
pub(super) fn describe(number: usize, line: &str) -> Option<String> {
    (1..)
        .zip(line.chars().take_while(|c| *c != '#'))
        .find_map(|(column, c)| {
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
        .or_else(|| comment_in_quotes(number, line))
}

/// Detects a ` #` inside quotes that YAML still reads as a comment, because the quotes do not enclose the whole value.
fn comment_in_quotes(number: usize, line: &str) -> Option<String> {
    let (before, _) = line.split_once(" #")?;
    let (quote, other) =
        [('"', '\''), ('\'', '"')].into_iter().find(|(quote, _)| before.matches(*quote).count() % 2 == 1)?;
    let start = before[..before.rfind(quote)?].trim_end();
    let advice = format!("put the whole value in {other}...{other}");
    (!start.ends_with(':') && !start.contains(other))
        .then(|| format!("in line {number}, ` #` begins a YAML comment, also inside these quotes: {advice}"))
}
