//! The output of commands: lines, colours and number formatting. Control characters in a line never reach a terminal.
//! Colours are disabled for pipes, `NO_COLOR` and dumb terminals.

use std::io::{IsTerminal, Write};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// Prints a line to stdout. Exits silently if the pipe is closed, as with `| head`.
#[macro_export]
macro_rules! say {
    ($($text:tt)*) => { $crate::terminal::print_line(format_args!($($text)*)) };
}

/// Prints a line to stderr.
#[macro_export]
macro_rules! remark {
    ($($text:tt)*) => { $crate::terminal::print_remark(format_args!($($text)*)) };
}

/// The function behind [`remark!`](crate::remark).
pub fn print_remark(text: std::fmt::Arguments<'_>) {
    eprintln!("{}", escaped(&text.to_string()));
}

/// Replaces the last line of stderr, which must be a terminal.
pub fn redraw_line(text: &str) {
    eprint!("\r{}\x1b[K", escaped_line(text));
}

/// The function behind [`say!`](crate::say). A file or a pipe gets the text as it is.
pub fn print_line(text: std::fmt::Arguments<'_>) {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stdout().is_terminal());

    let text = text.to_string();
    print_styled(&if *IS_TERMINAL { escaped(&text) } else { text });
}

/// Lets `write` write text to `out`, which gets it [`escaped`] if it is a terminal.
pub fn write_text(
    mut out: impl Write,
    is_terminal: bool,
    write: impl FnOnce(&mut dyn Write) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    if !is_terminal {
        return write(&mut out);
    }
    let mut text = Vec::new();
    write(&mut text)?;
    Ok(out.write_all(escaped(&String::from_utf8_lossy(&text)).as_bytes())?)
}

/// Like [`say!`](crate::say), for a text with colours. The caller has escaped its parts.
pub fn print_styled(text: &str) {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => std::process::exit(0),
        Err(error) => {
            eprintln!("standard output: {error}");
            std::process::exit(1)
        }
        Ok(()) => {}
    }
}

/// Opens a page, if a person at a desktop runs the command.
pub fn open_browser(url: &str) {
    let has_display =
        ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    if has_display && std::io::stdout().is_terminal() {
        let mut command = Command::new("xdg-open");
        command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // The address is printed too, so a failure does not matter.
        #[expect(clippy::disallowed_methods, reason = "it only waits for the browser")]
        std::thread::spawn(move || command.status());
    }
}

/// The capabilities of standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminalStyle {
    pub colours: bool,
    /// Whether output can be redrawn in place.
    pub redraws: bool,
}

impl TerminalStyle {
    pub fn stdout() -> Self {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let capable = std::io::stdout().is_terminal() && variable("TERM").is_none_or(|term| term != "dumb");
        Self { colours: capable && variable("NO_COLOR").is_none(), redraws: capable }
    }

    pub fn bold(self, text: &str) -> String {
        self.wrap("1", text)
    }

    pub fn dim(self, text: &str) -> String {
        self.wrap("2", text)
    }

    pub fn green(self, text: &str) -> String {
        self.wrap("32", text)
    }

    pub fn red(self, text: &str) -> String {
        self.wrap("31", text)
    }

    fn wrap(self, code: &str, text: &str) -> String {
        if self.colours { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

/// Escapes control characters, so that untrusted text cannot send commands to a terminal. Escaped JSON keeps its
/// meaning.
pub fn escaped(text: &str) -> String {
    escape_all_but(&text.replace("\r\n", "\n"), &['\n', '\t'])
}

/// Like [`escaped`], for a text that must not begin another line or column.
pub fn escaped_line(text: &str) -> String {
    escape_all_but(text, &[])
}

fn escape_all_but(text: &str, allowed: &[char]) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !character.is_control() || allowed.contains(&character) => shown.push(character),
            '\n' | '\r' | '\t' => shown.extend(character.escape_default()),
            _ => shown += &format!("\\u{:04x}", u32::from(character)),
        }
    }
    shown
}

/// Formats `1234567` as `1,234,567`.
pub fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_grouped() {
        let shown: Vec<String> = [0, 999, 1000, 20_000, 1_234_567].into_iter().map(thousands).collect();
        assert_eq!(shown, ["0", "999", "1,000", "20,000", "1,234,567"]);
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let text = "a\x1b[2J\u{9b}\x7f\r\nü";
        assert_eq!(escaped_line(text), r"a\u001b[2J\u009b\u007f\r\nü");
        let json = escaped(&serde_json::to_string(text).unwrap());
        assert!(!json.contains(char::is_control));
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }

    #[test]
    fn a_pipe_gets_no_escapes() {
        let plain = TerminalStyle { colours: false, redraws: false };
        assert_eq!((plain.bold("x"), plain.dim("y")), ("x".to_owned(), "y".to_owned()));
        assert_eq!(TerminalStyle { colours: true, redraws: true }.bold("x"), "\x1b[1mx\x1b[0m");
    }
}
