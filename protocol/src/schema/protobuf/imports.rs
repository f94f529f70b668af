//! Supplies the Protobuf compiler with a schema, its references and the files that registries take for granted.

use prost_reflect::FileDescriptor;
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

use super::implied::{implied, implied_from_level_three};
use crate::limits::RECORD_DEPTH_MAX;
use crate::schema::SchemaDocument;

/// The file name of the schema in error messages.
const MAIN: &str = "schema";

const NO_EDITIONS: &str = "Protobuf editions are not supported; write the schema as proto2 or proto3";

pub(super) struct CompiledFile {
    pub(super) file: FileDescriptor,
    /// Whether the schema is `.proto` text rather than an encoded descriptor.
    pub(super) is_text: bool,
    /// Whether the schema needs a built-in file that older releases lack: one of [`implied_from_level_three`].
    pub(super) has_new_import: bool,
}

pub(super) fn compile(document: &SchemaDocument) -> Result<CompiledFile, String> {
    // The compiler can panic on a malformed descriptor, and the registry's data is not trusted.
    let outcome = std::panic::catch_unwind(|| {
        let mut compiler = Compiler::with_file_resolver(DocumentFiles(document.clone()));
        // Only the debug form has line and column.
        compiler.open_file(MAIN).map_err(|error| format!("{error:?}"))?;
        Ok(compiler.descriptor_pool().get_file_by_name(MAIN))
    });
    let compiled = outcome.unwrap_or_else(|_| Err("it is not a valid descriptor".to_owned()))?;
    let file = compiled.filter(|file| file.messages().len() > 0).ok_or("it defines no message")?;

    let is_referenced = |name: &str| document.references.iter().any(|(reference, _)| reference == name);
    let is_new = |name: &str| implied_from_level_three(name).is_some() && !is_referenced(name);
    let has_new_import = file.parent_pool().files().any(|file| is_new(file.name()));
    let is_text = from_text(MAIN, &document.content).is_ok();
    Ok(CompiledFile { file, is_text, has_new_import })
}

/// Limits the nesting of brackets outside comments and strings, because the recursive parser has no limit of its own.
fn check_depth(text: &str) -> Result<(), Error> {
    let mut depth = 0_usize;
    let mut rest = text;
    while let Some(at) = rest.find(['{', '<', '[', '}', '>', ']', '"', '\'', '/']) {
        let (mark, after) = rest[at..].split_at(1);
        rest = match mark {
            "{" | "<" | "[" if depth == RECORD_DEPTH_MAX => {
                return Err(Error::new(format!("it is nested more than {RECORD_DEPTH_MAX} levels deep")));
            }
            "{" | "<" | "[" => {
                depth += 1;
                after
            }
            // Skip a comment. An unterminated one extends to the end of the text.
            "/" if after.starts_with('/') => after.split_once('\n').unwrap_or_default().1,
            "/" if after.starts_with('*') => after[1..].split_once("*/").unwrap_or_default().1,
            "/" => after,
            "\"" | "'" => after_quoted(after, mark),
            // A closing bracket.
            _ => {
                depth = depth.saturating_sub(1);
                after
            }
        };
    }
    Ok(())
}

/// What follows the end of a quoted text, which is its closing quote or the end of the line.
fn after_quoted<'t>(mut text: &'t str, quote: &str) -> &'t str {
    while let Some(at) = text.find(|c| c == '\\' || c == '\n' || quote.starts_with(c)) {
        let after = &text[at + 1..];
        if !text[at..].starts_with('\\') {
            return after;
        }
        // An escaped quote or backslash has no special meaning.
        text = after.strip_prefix(['\\', '"', '\'']).unwrap_or(after);
    }
    ""
}

struct DocumentFiles(SchemaDocument);

impl FileResolver for DocumentFiles {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if name == MAIN {
            return text_or_descriptor(name, &self.0.content);
        }
        GoogleFileResolver::new().open_file(name).or_else(|not_found| {
            match self.0.references.iter().find(|(reference, _)| reference == name) {
                Some((_, content)) => text_or_descriptor(name, content),
                // `implied` has the files that are built into the registry, without their `syntax` line.
                None => File::from_source(name, &format!("syntax = 'proto3'; {}", implied(name).ok_or(not_found)?)),
            }
        })
    }
}

fn from_text(name: &str, content: &[u8]) -> Result<File, Error> {
    let text = String::from_utf8_lossy(content);
    check_depth(&text)?;
    let is_edition =
        |line: &str| line.trim_start().strip_prefix("edition").is_some_and(|rest| rest.trim_start().starts_with('='));
    File::from_source(name, &text)
        .map_err(|error| if text.lines().any(is_edition) { Error::new(NO_EDITIONS) } else { error })
}

fn text_or_descriptor(name: &str, content: &[u8]) -> Result<File, Error> {
    from_text(name, content).or_else(|error| {
        let Ok(file) = File::decode_file_descriptor_proto(content) else { return Err(error) };
        let mut descriptor = file.file_descriptor_proto().clone();
        if !matches!(descriptor.syntax.as_deref(), None | Some("proto2" | "proto3")) {
            return Err(Error::new(NO_EDITIONS));
        }
        descriptor.name = Some(name.to_owned());
        Ok(File::from_file_descriptor_proto(descriptor))
    })
}
