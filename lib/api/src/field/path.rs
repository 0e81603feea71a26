//! The path of a field, e.g. `spec.containers[0].ports[1].name`.

use std::fmt;

use arrayvec::ArrayString;

/// The longest path that needs no allocation. Validation makes a path for every field that it reads.
const INLINE_BYTES_MAX: usize = 56;

/// The path of a field.
#[derive(Clone, PartialEq, Eq)]
pub struct Path(Text);

#[derive(Clone, PartialEq, Eq)]
enum Text {
    Inline(ArrayString<INLINE_BYTES_MAX>),
    /// Only for what does not fit inline.
    Allocated(String),
}

impl Path {
    #[inline]
    pub fn new(name: &str) -> Path {
        Path::root().followed_by(["", name, ""])
    }

    /// The path of the whole object.
    #[inline]
    pub fn root() -> Path {
        Path(Text::Inline(ArrayString::new()))
    }

    /// The path of a field in this one.
    #[must_use]
    #[inline]
    pub fn child(&self, name: &str) -> Path {
        if self.as_str().is_empty() { Path::new(name) } else { self.followed_by([".", name, ""]) }
    }

    /// The path of a list item in this one.
    #[must_use]
    pub fn index(&self, index: usize) -> Path {
        self.key(itoa::Buffer::new().format(index))
    }

    /// The path of a map entry in this one.
    #[must_use]
    pub fn key(&self, key: &str) -> Path {
        self.followed_by(["[", key, "]"])
    }

    #[inline]
    fn followed_by(&self, [before, name, after]: [&str; 3]) -> Path {
        if let Text::Inline(mut text) = self.0
            && text.try_push_str(before).is_ok()
            && text.try_push_str(name).is_ok()
            && text.try_push_str(after).is_ok()
        {
            return Path(Text::Inline(text));
        }
        Path(Text::Allocated([self.as_str(), before, name, after].concat()))
    }

    /// The path as text.
    #[inline]
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Text::Inline(text) => text,
            Text::Allocated(text) => text,
        }
    }
}

impl Default for Path {
    fn default() -> Path {
        Path::root()
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Path").field(&self.as_str()).finish()
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // As Go formats a nil path.
        f.write_str(if self.as_str().is_empty() { "<nil>" } else { self.as_str() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_any_length_are_whole_and_equal() {
        for length in 1..2 * INLINE_BYTES_MAX {
            let name = "n".repeat(length);
            let text = format!("{name}[é].b[10]");
            let path = Path::root().child(&name).key("é").child("b").index(10);
            assert_eq!(path.as_str(), text);
            assert_eq!(path, Path::new(&text));
        }
    }
}
