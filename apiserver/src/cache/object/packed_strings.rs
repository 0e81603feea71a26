//! Several short strings in one allocation: there is one of these for each cached object.

use kontiki_api::selector;

/// Separates strings. Validation allows it in no label and no selectable field.
const SEPARATOR: char = '\0';

/// Strings by position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PackedStrings(Box<str>);

impl PackedStrings {
    /// Packs strings.
    pub fn pack<'a>(texts: impl Iterator<Item = &'a str>) -> PackedStrings {
        let mut packed = String::with_capacity(128);
        for text in texts {
            match text.contains(SEPARATOR) {
                true => packed.push_str(&text.replace(SEPARATOR, "")),
                false => packed.push_str(text),
            }
            packed.push(SEPARATOR);
        }
        PackedStrings(packed.as_str().into())
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split_terminator(SEPARATOR)
    }

    /// The string at a position.
    pub fn get(&self, place: usize) -> Option<&str> {
        self.iter().nth(place)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels(PackedStrings);

impl Labels {
    /// Packs keys with their values.
    pub fn pack<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Labels {
        Labels(PackedStrings::pack(pairs.flat_map(|(key, value)| [key, value])))
    }

    /// All keys with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut texts = self.0.iter();
        std::iter::from_fn(move || Some((texts.next()?, texts.next()?)))
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.0.is_empty()
    }
}

impl selector::Labels for Labels {
    fn label(&self, key: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == key).map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use selector::Labels as _;

    use super::*;

    #[test]
    fn packed_strings_round_trip() {
        let texts = ["", "a", "", "bc", ""];
        let packed = PackedStrings::pack(texts.into_iter());
        assert_eq!(packed.iter().collect::<Vec<_>>(), texts);
        assert_eq!((packed.get(3), packed.get(4), packed.get(5)), (Some("bc"), Some(""), None));
        assert_eq!(PackedStrings::default().get(0), None);
        assert_eq!(PackedStrings::pack(["a\0b", "c"].into_iter()).get(1), Some("c"));
    }

    #[test]
    fn labels_are_found_by_key() {
        let labels = Labels::pack([("a", "b"), ("b", ""), ("c", "a")].into_iter());
        let found = ["a", "b", "c", ""].map(|key| labels.label(key));
        assert_eq!(found, [Some("b"), Some(""), Some("a"), None]);
        assert!(!labels.is_empty());
        assert!(Labels::pack([].into_iter()).is_empty());
    }
}
