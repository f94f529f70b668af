//! Finds the message that a record names: Confluent's serializers write its position, and Apicurio's its name.

use super::ProtobufSchema;

/// The message that a record names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageChoice {
    One(usize),
    /// The record matches several messages; these are two of them.
    Ambiguous(usize, usize),
}

impl MessageChoice {
    #[must_use]
    pub fn one(self) -> Option<usize> {
        if let Self::One(message) = self { Some(message) } else { None }
    }

    /// Chooses among the matching messages. `declared`, the message that the definitions name, resolves an ambiguity.
    fn among(mut candidates: impl Iterator<Item = usize> + Clone, declared: Option<usize>) -> Option<Self> {
        if let Some(declared) = declared
            && candidates.clone().any(|candidate| candidate == declared)
        {
            return Some(Self::One(declared));
        }

        let first = candidates.next()?;
        let other = candidates.find(|other| *other != first);
        Some(other.map_or(Self::One(first), |other| Self::Ambiguous(first, other)))
    }
}

impl ProtobufSchema {
    /// The message at these positions, outermost first.
    ///
    /// A map declares a hidden message for its entries, which shifts the positions of later messages. All writers count
    /// it if the registered schema spells it out. If the schema has `map<...>` (`is_implied`), Java does not count it,
    /// and Python, Go and .NET do. Both ways of counting are therefore tried.
    #[must_use]
    pub fn message_at(&self, indexes: &[usize], declared: Option<usize>) -> Option<MessageChoice> {
        // No positions mean the first message.
        let [outermost, inner @ ..] = indexes else { return self.message(None).map(MessageChoice::One) };
        let top_level = *self.top_level.get(*outermost)?;
        let candidates = [false, true].map(|counts_implied| self.nested_at(top_level, inner, counts_implied));
        MessageChoice::among(candidates.into_iter().flatten(), declared)
    }

    /// Descends from `message` through the nested messages at `positions`. A map entry is never the result.
    fn nested_at(&self, mut message: usize, positions: &[usize], counts_implied: bool) -> Option<usize> {
        let is_counted = |nested: &usize| {
            if self.is_level_two {
                // Older releases (format level 2) never count map entries.
                !self.is_map_entry(*nested)
            } else {
                counts_implied || !self.messages[*nested].is_implied
            }
        };

        for position in positions {
            message = self.messages[message].nested.iter().copied().filter(is_counted).nth(*position)?;
        }
        if self.is_map_entry(message) { None } else { Some(message) }
    }

    /// The message with this name, which may lack the package and the enclosing messages.
    #[must_use]
    pub fn message_named(&self, name: &str, declared: Option<usize>) -> Option<MessageChoice> {
        // Older releases find no message by name.
        if self.is_level_two {
            return None;
        }

        let is_named = |message: &usize| {
            let scope = self.messages[*message].full_name.strip_suffix(name);
            scope.is_some_and(|scope| scope.is_empty() || scope.ends_with('.'))
        };
        // `own` excludes imported messages.
        MessageChoice::among(self.own.iter().copied().filter(is_named), declared)
    }
}
