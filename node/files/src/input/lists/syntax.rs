//! Parses a list as Python, DuckDB or PostgreSQL prints it.

/// The deepest nesting of lists and records. The limit bounds the recursion.
const DEPTH_MAX: usize = 16;
/// DuckDB quotes a text that contains one of these.
const DUCKDB_SPECIALS: [char; 11] = ['[', ']', '{', '}', '(', ')', ',', '\'', '"', '=', ':'];
/// The classes that Python prints around a plain value, as in `Decimal('1.50')`, apart from those of NumPy.
const PYTHON_WRAPPERS: [&str; 3] = ["Decimal", "Timestamp", "UUID"];
const PYTHON_NULLS: [&str; 5] = ["None", "nan", "NaN", "NaT", "<NA>"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ListDialect {
    /// The lists and the NumPy arrays in a column of pandas.
    Python,
    DuckDb,
    Postgres,
}

#[derive(Debug, PartialEq)]
pub(super) enum ListItem<'a> {
    Null,
    /// A value without quotes.
    Bare(&'a str),
    Quoted(String),
    /// The `...` in place of the middle of a long array.
    Elision,
    List(Vec<Self>),
    Record(Vec<(String, Self)>),
}

impl ListDialect {
    pub(super) const ALL: [Self; 3] = [Self::Python, Self::DuckDb, Self::Postgres];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Python => "pandas or NumPy",
            Self::DuckDb => "DuckDB",
            Self::Postgres => "PostgreSQL",
        }
    }

    /// Returns `None` unless the whole cell is a list or a record in this dialect.
    pub(super) fn parse(self, cell: &str) -> Option<ListItem<'_>> {
        let mut parser = ListParser { dialect: self, rest: cell };
        let item = parser.item(0)?;
        (parser.rest.is_empty() && matches!(item, ListItem::List(_) | ListItem::Record(_))).then_some(item)
    }
}

impl ListItem<'_> {
    /// Whether a value is quoted although DuckDB would have written it bare.
    pub(super) fn has_needless_quotes(&self) -> bool {
        match self {
            Self::Quoted(text) => {
                let is_special = text.contains(DUCKDB_SPECIALS) || text.contains('\\') || text.trim() != text;
                !is_special && !text.is_empty() && !text.eq_ignore_ascii_case("null")
            }
            Self::List(items) => items.iter().any(Self::has_needless_quotes),
            Self::Record(members) => members.iter().any(|(_, member)| member.has_needless_quotes()),
            Self::Null | Self::Bare(_) | Self::Elision => false,
        }
    }
}

struct ListParser<'a> {
    dialect: ListDialect,
    rest: &'a str,
}

impl<'a> ListParser<'a> {
    fn item(&mut self, depth: usize) -> Option<ListItem<'a>> {
        if depth > DEPTH_MAX {
            return None;
        }
        let inner = |parser: &mut Self| parser.item(depth + 1);
        match (self.dialect, self.rest.chars().next()?) {
            (ListDialect::Postgres, '{') => self.sequence('}', inner).map(ListItem::List),
            (ListDialect::Postgres | ListDialect::Python, '"') => self.quoted('"').map(ListItem::Quoted),
            (ListDialect::Postgres, _) => self.postgres_word(),
            (_, '[') => self.sequence(']', inner).map(ListItem::List),
            (_, '{') => self.sequence('}', |parser| parser.member(depth + 1)).map(ListItem::Record),
            (_, '\'') => self.quoted('\'').map(ListItem::Quoted),
            (ListDialect::Python, _) => self.python_word(depth),
            (ListDialect::DuckDb, _) => self.duckdb_word(),
        }
    }

    /// Parses the elements from an opening bracket to `close`.
    fn sequence<T>(&mut self, close: char, element: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.rest = &self.rest[1..];
        self.skip_spaces();

        let mut elements = Vec::new();
        let mut has_commas = None;
        while !self.take(close) {
            elements.push(element(self)?);
            let has_space = self.skip_gap();
            if self.take(close) {
                break;
            }
            // NumPy separates all items by spaces. A mixture, as in `[1,5 2,5]`, is not a known notation.
            let has_comma = self.take(',');
            let is_separated = has_comma || (has_space && self.dialect == ListDialect::Python);
            if !is_separated || *has_commas.get_or_insert(has_comma) != has_comma {
                return None;
            }
            self.skip_gap();
        }
        Some(elements)
    }

    fn member(&mut self, depth: usize) -> Option<(String, ListItem<'a>)> {
        let ListItem::Quoted(name) = self.item(depth)? else { return None };
        self.take(':').then_some(())?;
        self.skip_spaces();
        Some((name, self.item(depth)?))
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        let mut chars = self.rest[1..].chars();
        loop {
            let escaped = match chars.next()? {
                '\\' => chars.next()?,
                end if end == quote => break,
                plain => {
                    text.push(plain);
                    continue;
                }
            };
            let mut code = |digits: usize| {
                let hex: String = chars.by_ref().take(digits).collect();
                char::from_u32(u32::from_str_radix(&hex, 16).ok()?)
            };
            text.push(match (self.dialect, escaped) {
                (_, '\\' | '\'' | '"') => escaped,
                (ListDialect::Python, 'n') => '\n',
                (ListDialect::Python, 'r') => '\r',
                (ListDialect::Python, 't') => '\t',
                (ListDialect::Python, 'x') => code(2)?,
                (ListDialect::Python, 'u') => code(4)?,
                (ListDialect::Python, 'U') => code(8)?,
                _ => return None,
            });
        }
        self.rest = chars.as_str();
        Some(text)
    }

    fn python_word(&mut self, depth: usize) -> Option<ListItem<'a>> {
        let word = self.word(|next| next.is_whitespace() || matches!(next, ',' | ']' | '}' | '(' | ')'))?;
        if self.take('(') {
            (word.starts_with("np.") || PYTHON_WRAPPERS.contains(&word)).then_some(())?;
            let wrapped = self.item(depth + 1)?;
            // The text of a timestamp has its offset, so the argument `tz` adds nothing.
            if self.rest.starts_with(", tz='") {
                self.word(|next| next == ')')?;
            }
            return self.take(')').then_some(wrapped);
        }

        match word {
            "..." => Some(ListItem::Elision),
            "True" | "np.True_" => Some(ListItem::Bare("True")),
            "False" | "np.False_" => Some(ListItem::Bare("False")),
            _ if PYTHON_NULLS.contains(&word) => Some(ListItem::Null),
            _ => word.parse::<f64>().is_ok().then_some(ListItem::Bare(word)),
        }
    }

    fn duckdb_word(&mut self) -> Option<ListItem<'a>> {
        // Older releases quote nothing, so their times are bare, with colons.
        let word = self.word(|next| DUCKDB_SPECIALS.contains(&next) && !matches!(next, ':' | '='))?.trim_ascii_end();
        Some(if word == "NULL" { ListItem::Null } else { ListItem::Bare(word) })
    }

    fn postgres_word(&mut self) -> Option<ListItem<'a>> {
        let word = self.word(|next| next.is_ascii_whitespace() || matches!(next, '{' | '}' | ',' | '"' | '\\'))?;
        Some(if word == "NULL" { ListItem::Null } else { ListItem::Bare(word) })
    }

    /// Takes the text before the first character for which `is_end` holds. Returns `None` if that text is empty.
    fn word(&mut self, is_end: impl Fn(char) -> bool) -> Option<&'a str> {
        let (word, rest) = self.rest.split_at(self.rest.find(is_end)?);
        self.rest = rest;
        (!word.is_empty()).then_some(word)
    }

    fn take(&mut self, wanted: char) -> bool {
        let Some(rest) = self.rest.strip_prefix(wanted) else { return false };
        self.rest = rest;
        true
    }

    /// Skips the spaces between two items. Text that was pasted from a web page has a no-break space there.
    fn skip_gap(&mut self) -> bool {
        self.skip_spaces() || (self.dialect != ListDialect::Postgres && self.take('\u{a0}'))
    }

    /// Returns whether there was a space. PostgreSQL writes none, unlike Python in a set, which has no order.
    fn skip_spaces(&mut self) -> bool {
        let length = self.rest.len();
        if self.dialect != ListDialect::Postgres {
            self.rest = self.rest.trim_ascii_start();
        }
        self.rest.len() < length
    }
}
