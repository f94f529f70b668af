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
        let follow = |counts_implied: bool| {
            // Format level 2, the behaviour of older releases, never counts map entries.
            let is_counted = |nested: &&usize| match self.is_level_two {
                true => !self.is_map_entry(**nested),
                false => counts_implied || !self.messages[**nested].is_implied,
            };
            let step =
                |parent: usize, at: &usize| self.messages[parent].nested.iter().filter(is_counted).nth(*at).copied();
            inner.iter().try_fold(*self.top_level.get(*outermost)?, step).filter(|found| !self.is_map_entry(*found))
        };

        MessageChoice::among([follow(false), follow(true)].into_iter().flatten(), declared)
    }

    /// The message with this name, which may lack the package and the enclosing messages.
    #[must_use]
    pub fn message_named(&self, name: &str, declared: Option<usize>) -> Option<MessageChoice> {
        let is_named = |message: &usize| {
            let scope = self.messages[*message].full_name.strip_suffix(name);
            scope.is_some_and(|scope| scope.is_empty() || scope.ends_with('.'))
        };
        // `own` excludes imported messages. Format level 2 finds no message by name.
        MessageChoice::among(self.own.iter().copied().filter(is_named), declared).filter(|_| !self.is_level_two)
    }
}
