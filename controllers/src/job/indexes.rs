//! Sets of completion indexes, in the format of `status.completedIndexes`, such as `0-2,5`.

use std::fmt;

/// A set of indexes as ranges: first and last index, in order, with gaps between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexes(Vec<(i32, i32)>);

impl Indexes {
    /// Reads the indexes below `completions`. Ranges that are not valid are ignored.
    pub(super) fn parse(text: &str, completions: i32) -> Indexes {
        let ranges = text.split(',').filter_map(|part| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last): (i32, i32) = (first.parse().ok()?, last.parse().ok()?);
            Some((first, last.min(completions - 1))).filter(|(first, last)| first <= last)
        });
        Indexes::merged(ranges.collect())
    }

    /// Both sets together.
    pub(super) fn union(&self, other: &Indexes) -> Indexes {
        Indexes::merged(self.0.iter().chain(&other.0).copied().collect())
    }

    fn merged(mut ranges: Vec<(i32, i32)>) -> Indexes {
        ranges.sort_unstable();
        let mut merged: Vec<(i32, i32)> = Vec::with_capacity(ranges.len());
        for (first, last) in ranges {
            match merged.last_mut() {
                Some(known) if first <= known.1.saturating_add(1) => known.1 = known.1.max(last),
                _ => merged.push((first, last)),
            }
        }
        Indexes(merged)
    }

    /// Whether an index is in the set.
    pub(super) fn contains(&self, index: i32) -> bool {
        let at = self.0.partition_point(|(_, last)| *last < index);
        self.0.get(at).is_some_and(|(first, _)| *first <= index)
    }

    pub(super) fn len(&self) -> i32 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// The number of indexes that both sets have.
    pub(super) fn common(&self, other: &Indexes) -> i32 {
        let (mut left, mut right) = (self.0.iter().peekable(), other.0.iter().peekable());
        let mut common = 0;
        while let (Some(a), Some(b)) = (left.peek(), right.peek()) {
            common += (a.1.min(b.1) - a.0.max(b.0) + 1).max(0);
            if a.1 < b.1 {
                left.next();
            } else {
                right.next();
            }
        }
        common
    }

    /// The first `count` indexes below `completions` that are not in the set.
    pub(super) fn missing(&self, completions: i32, count: usize) -> Vec<i32> {
        let after = self.0.iter().map(|(_, last)| last + 1);
        let starts = std::iter::once(0).chain(after);
        let ends = self.0.iter().map(|(first, _)| *first).chain([completions]);
        let gaps = starts.zip(ends).flat_map(|(start, end)| start..end.min(completions));
        gaps.take(count).collect()
    }
}

impl FromIterator<i32> for Indexes {
    fn from_iter<I: IntoIterator<Item = i32>>(indexes: I) -> Indexes {
        Indexes::merged(indexes.into_iter().map(|index| (index, index)).collect())
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (first, last)) in self.0.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_are_written_as_ranges() {
        let text = |text: &str, completions| Indexes::parse(text, completions).to_string();
        assert_eq!(text("", 9), "");
        assert_eq!(text("0-2,3,7,8", 10), "0-3,7,8");
        assert_eq!(text("0-2,x,5-9,11", 7), "0-2,5,6");
        assert_eq!(text("3", 3), "");
        assert_eq!([4, 1, 0, 2].into_iter().collect::<Indexes>().to_string(), "0-2,4");
    }

    #[test]
    fn sets_are_compared() {
        let set = |text: &str| Indexes::parse(text, 100);
        let some = set("1-3,7");
        assert_eq!((0..9).filter(|index| some.contains(*index)).collect::<Vec<_>>(), [1, 2, 3, 7]);
        assert_eq!(some.len(), 4);
        assert_eq!(some.common(&set("0,2-7")), 3);
        assert_eq!(set("").common(&some), 0);
        assert_eq!(some.union(&set("4-5,9")).to_string(), "1-5,7,9");
        assert_eq!(some.missing(9, 9), [0, 4, 5, 6, 8]);
        assert_eq!(some.missing(9, 2), [0, 4]);
        assert_eq!(some.missing(3, 9), [0]);
        assert_eq!(set("").missing(2, 9), [0, 1]);
    }
}
