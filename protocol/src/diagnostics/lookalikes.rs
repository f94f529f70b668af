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
                // A byte order mark is valid at the start of the file.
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
/// Example: `where: tag == "a #1"`.
fn comment_in_quotes(number: usize, line: &str) -> Option<String> {
    let (before_hash, _) = line.split_once(" #")?;
    let is_unclosed = |quote: &char| before_hash.matches(*quote).count() % 2 == 1;
    let quote = ['"', '\''].into_iter().find(is_unclosed)?;
    let other = if quote == '"' { '\'' } else { '"' };

    // YAML respects a quote that opens the value, or that may be nested in quotes of the other kind.
    let before_quote = before_hash[..before_hash.rfind(quote)?].trim_end();
    if before_quote.ends_with(':') || before_quote.contains(other) {
        return None;
    }

    let advice = format!("put the whole value in {other}...{other}");
    Some(format!("in line {number}, ` #` begins a YAML comment, even inside these quotes: {advice}"))
}
