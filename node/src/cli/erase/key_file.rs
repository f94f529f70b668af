//! Reads the keys to erase from a CSV, JSON or Parquet file. Empty and rounded values are rejected, because the
//! intended key would otherwise silently not be erased.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use featuregrid_files::input::cell::{TableCell, without_trailing_zeros};
use featuregrid_files::input::{self, ExpectedRows, FileRows, ParquetTypes, RowLocation, TableBatch, names};
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::limits::ERASURE_KEYS_MAX;

/// The warning for a CSV file that may be truncated. JSON needs none, because a truncated value does not parse.
const NO_LINE_END: &str =
    "the last line has no newline, so its value may be cut off and name another key; add one if the file is complete";

#[derive(Debug, Default)]
pub(super) struct KeyFile {
    pub(super) keys: BTreeSet<ErasureKey>,
    pub(super) warnings: Vec<String>,
}

struct KeyColumn<'k> {
    /// The index of the column in the file.
    at: usize,
    join_key: &'k str,
}

impl KeyFile {
    /// Reads the columns that are named like one of `join_keys`, such as `user_id`, and ignores all others.
    pub(super) fn read(path: &Path, join_keys: &[String]) -> anyhow::Result<Self> {
        let shown = path.display();
        ensure!(path != Path::new("-"), "--file does not take `-`; for a pipe, write --file /dev/stdin");
        ensure!(!path.is_dir(), "{shown} is a folder; name one file with the keys");

        let mut file = Self::default();
        // The Parquet library panics on some damaged files.
        catch_unwind(AssertUnwindSafe(|| file.add_rows(path, join_keys)))
            .map_err(|_| anyhow!("{shown}: the file is damaged; export it again"))??;
        ensure!(!file.keys.is_empty(), "{shown} has no keys; write one in each row, below the name of their join key");

        let columns = BTreeSet::from_iter(file.keys.iter().map(|key| key.join_key.as_str()));
        if columns.len() > 1 {
            let names = Vec::from_iter(columns).join("` and `");
            file.warnings.push(format!(
                "{shown}: each value of `{names}` is a key of its own, with all its events; remove the columns that you do not want erased"
            ));
        }

        let padded = file.keys.iter().filter(|key| key.value.trim() != key.value).count();
        if padded > 0 {
            file.warnings
                .push(format!("{shown}: leading or trailing spaces are part of the key in {padded} of the values"));
        }
        Ok(file)
    }

    fn add_rows(&mut self, path: &Path, join_keys: &[String]) -> anyhow::Result<()> {
        let shown = || path.display().to_string();
        match input::open(path, &ExpectedRows { columns: join_keys, types: ParquetTypes::Plain, plain_lines: false })? {
            FileRows::Json(rows) => {
                for row in rows {
                    let (line, text) = row?;
                    self.add_object(&text, join_keys).with_context(|| RowLocation::Line(path, line).to_string())?;
                }
                Ok(())
            }
            FileRows::Csv(mut table) => {
                let columns = key_columns(table.names.iter(), join_keys).with_context(shown)?;
                table.try_for_each(|batch| self.add_batch(&batch?, &columns, |line| RowLocation::Line(path, line)))?;
                // `signs` are the observations that the CSV reader has made about the raw text.
                ensure!(!table.signs.has_nul.get(), "{}: the text has NUL characters; export it again", shown());

                if let Some(warning) = table.warning() {
                    self.warnings.push(format!("{}: {warning}", shown()));
                }
                if table.signs.has_line_end.get() == Some(false) {
                    self.warnings.push(format!("{}: {NO_LINE_END}", shown()));
                }
                Ok(())
            }
            FileRows::Parquet(table) => {
                let schema = table.schema();
                let columns =
                    key_columns(schema.fields().iter().map(|field| field.name()), join_keys).with_context(shown)?;
                let mut batches = table.batches(path, (0..schema.fields().len()).collect())?;
                batches.try_for_each(|batch| self.add_batch(&batch?, &columns, |row| RowLocation::Row(path, row)))
            }
        }
    }

    fn add_object(&mut self, text: &str, join_keys: &[String]) -> anyhow::Result<()> {
        let members = input::members(text)?;
        let values = Vec::from_iter(members.values());
        for column in key_columns(members.keys(), join_keys)? {
            self.add(column.join_key, TableCell::of_json(values[column.at].get()))?;
        }
        Ok(())
    }

    fn add_batch<'p>(
        &mut self,
        batch: &TableBatch,
        columns: &[KeyColumn<'_>],
        locate: impl Fn(usize) -> RowLocation<'p>,
    ) -> anyhow::Result<()> {
        // `row` is the index in the batch, and `number` is the line or row number in the file.
        for (row, number) in batch.numbers.iter().enumerate() {
            for column in columns {
                let cell = TableCell::of(&batch.columns[column.at], row);
                self.add(column.join_key, cell).with_context(|| locate(*number).to_string())?;
            }
        }
        Ok(())
    }

    fn add(&mut self, join_key: &str, cell: TableCell<'_>) -> anyhow::Result<()> {
        let value = key_text(cell).with_context(|| format!("column `{join_key}`"))?;
        self.keys.insert(ErasureKey { join_key: join_key.to_owned(), value });
        ensure!(
            self.keys.len() <= ERASURE_KEYS_MAX,
            "the limit is {ERASURE_KEYS_MAX} keys in a command; split the file"
        );
        Ok(())
    }
}

fn key_columns<'n, 'k>(
    columns: impl Iterator<Item = &'n String>,
    join_keys: &'k [String],
) -> anyhow::Result<Vec<KeyColumn<'k>>> {
    let mut found = Vec::new();
    for (at, name) in columns.enumerate() {
        if let Some(key_index) = names::find(join_keys.iter(), name) {
            found.push(KeyColumn { at, join_key: &join_keys[key_index] });
        }
    }

    // The error does not list the file's column names: if the header is missing, these are the keys themselves.
    let wanted = || names::listed(join_keys.iter());
    ensure!(!found.is_empty(), "no column is named like a join key; rename the key column to one of {}", wanted());
    Ok(found)
}

fn key_text(cell: TableCell<'_>) -> anyhow::Result<String> {
    // Floats that exactly represent an integer are converted first, so only doubtful ones remain as `Float`.
    let text = match cell.with_whole_floats() {
        TableCell::Float(_) => bail!("the float may have lost digits of the key; export keys as text or integers"),
        TableCell::Nested(_) => bail!("a list or an object is not a valid key; write one value in each row"),
        TableCell::Number(digits) if digits.contains(['e', 'E']) => bail!("write the key without an exponent"),
        TableCell::Number(digits) => without_trailing_zeros(&digits).to_owned(),
        other => other.into_text().into_owned(),
    };

    ensure!(!text.trim().is_empty(), "the value is empty; fill it in, or remove the row");
    ensure!(
        !is_rounded_number(text.trim()),
        "a spreadsheet seems to have rounded the key; export it as text, or write NAME=VALUE if it is right"
    );
    Ok(text)
}

/// Whether `text` is in a spreadsheet's scientific notation, such as `1.23457E+18`. Without the plus sign, it could be
/// a hexadecimal key.
fn is_rounded_number(text: &str) -> bool {
    (text.contains("E+") || text.contains("e+")) && text.replace(',', ".").parse::<f64>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let read = KeyFile::read(file.path(), &["shop".into(), "user_id".into()]).map_err(|it| format!("{it:#}"))?;
        Ok(Vec::from_iter(read.keys.iter().map(|key| format!("{}={}", key.join_key, key.value))).join(" "))
    }

    #[test]
    fn exports_keep_the_spelling_of_their_texts() {
        for text in [
            "user_id\n007\n\n7\n7",
            "\u{feff}Note;User ID\r\na,b;007\r\n;\r\n;7\r\n",
            "{\"USER_ID\": \"007\", \"note\": null}\n\n{\"user_id\": 7.0}\n",
        ] {
            assert_eq!(read(text).unwrap(), "user_id=007 user_id=7", "{text}");
        }
        assert_eq!(read("user_id\tshop\na\tb\n").unwrap(), "shop=b user_id=a");
    }

    #[test]
    fn a_refusal_says_where() {
        for (text, expected) in [
            ("user_id,note\na,b\n,c\n", ":3: column `user_id`: the value is empty"),
            ("{\"user_id\": 1}\n{\"user\": 2}\n", ":2: no column is named like a join key"),
            ("u1\nu2\n", "one of `shop`, `user_id`"),
            ("user_id\n", "has no keys"),
            ("user_id\n12e45\njoe+1\n1.23457E+18\n", ":4: column `user_id`: a spreadsheet"),
            ("user_id;note\n1,2E+18;a\n", ":2: column `user_id`: a spreadsheet"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn only_an_exact_float_is_a_key() {
        assert_eq!(key_text(TableCell::Float(7.0)).unwrap(), "7");
        assert!([7.5, 1e17, f64::NAN].into_iter().all(|float| key_text(TableCell::Float(float)).is_err()));
    }
}
