//! Decides which parts of a configuration may be printed. A typo can put a secret into any name or value, so the
//! decision depends on the shape of the text.

use std::path::Path;

/// Local paths and AWS identifiers use punctuation freely, and have no place for credentials.
const HARMLESS_PREFIXES: &[&str] = &["/", "./", "../", "file:///", "arn:", "aws:"];

/// Whether `value` has punctuation that can attach a secret: `@`, `?`, `=`, or a colon that is not part of an address.
/// PEM text counts too, because it may be a private key.
#[must_use]
pub fn may_contain_secret(value: &str) -> bool {
    if value.contains('=') || contains_pem(value) {
        return true;
    }
    let is_harmless = HARMLESS_PREFIXES.iter().any(|prefix| value.starts_with(*prefix));
    // Unlike credentials in a URL, an email address or a Kerberos principal has no colon.
    let has_login = value.contains('@') && value.contains(':');
    !is_harmless && (has_login || value.contains('?') || value.split(['[', ']']).any(has_stray_colon))
}

/// Whether `text` has the beginning of a certificate or key in the PEM format.
#[must_use]
pub fn contains_pem(text: &str) -> bool {
    text.contains("-----BEGIN")
}

/// Hides PEM text from its first private key on. A key that is given in place of a path would be quoted as that path.
#[must_use]
pub fn without_private_keys(message: &str) -> String {
    match message.split_once("PRIVATE KEY-----") {
        Some((start, _)) => format!("{start}PRIVATE KEY...: this is the content of a file; write the file's path"),
        None => message.to_owned(),
    }
}

/// Whether a colon outside an IPv6 address is followed by anything but a port or a slash.
fn has_stray_colon(text: &str) -> bool {
    if text.parse::<std::net::Ipv6Addr>().is_ok() {
        return false;
    }
    text.split(':').skip(1).any(|rest| {
        let port = rest.trim_start().split(['/', ',', ' ', '\n', '"', '\'']).next().unwrap_or_default();
        !port.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Whether the value of a setting for a secret's file is certainly a path, and not the secret itself.
#[must_use]
pub fn is_printable_path(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let has_extension = path.extension().is_some_and(|extension| extension.len() <= 4);
    let looks_like_path = has_extension || ["/", "./", "../", "~/"].iter().any(|prefix| text.starts_with(prefix));
    path.exists() || (looks_like_path && !may_contain_secret(&text))
}

/// Whether an error may quote the path of a secret's file. A secret can look like a path, as `hunter.2` and `/9j4AAQ`
/// do, so a missing file is quoted only if the path names an existing folder other than the root.
#[must_use]
pub fn is_known_path(path: &Path) -> bool {
    path.exists() || path.parent().is_some_and(|folder| folder.parent().is_some() && folder.is_dir())
}

/// Cuts `name` at the first character that no setting's name has, because the rest may be the setting's value.
#[must_use]
pub fn printable_name(name: &str) -> String {
    match name.split_once(|character: char| !character.is_alphanumeric() && !matches!(character, '.' | '_' | '-')) {
        Some((start, _)) => format!("{start}..."),
        None => name.to_owned(),
    }
}
