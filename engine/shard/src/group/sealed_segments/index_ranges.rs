//! A set of log indexes, stored as sorted ranges.

/// A set of log indexes, stored as ascending inclusive ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexRanges(Vec<(u64, u64)>);

impl IndexRanges {
    /// Adds the indexes `first..=last` to the set.
    pub fn insert(&mut self, first: u64, last: u64) {
        if first > last {
            return;
        }
        let from = self
            .0
            .partition_point(|&(_, end)| end.saturating_add(1) < first);
        let to = self
            .0
            .partition_point(|&(begin, _)| begin <= last.saturating_add(1));
        let joined = self.0[from..to]
            .iter()
            .fold((first, last), |(low, high), &(begin, end)| {
                (low.min(begin), high.max(end))
            });
        self.0.splice(from..to, [joined]);
    }

    /// Removes the indexes `first..=last` from the set.
    pub(crate) fn remove(&mut self, first: u64, last: u64) {
        let parts = self.0.iter().flat_map(|&(begin, end)| {
            let before = (begin, end.min(first.saturating_sub(1)));
            let after = (begin.max(last.saturating_add(1)), end);
            match end < first || last < begin {
                true => [(begin, end), (1, 0)],
                false => [before, after],
            }
        });
        self.0 = parts.filter(|(begin, end)| begin <= end).collect();
    }

    /// Returns the range that contains `index`, if there is one.
    #[must_use]
    pub fn holding(&self, index: u64) -> Option<(u64, u64)> {
        let nth = self.0.partition_point(|&(_, end)| end < index);
        self.0
            .get(nth)
            .copied()
            .filter(|&(begin, _)| begin <= index)
    }

    /// Returns all ranges in ascending order.
    #[must_use]
    pub fn all(&self) -> &[(u64, u64)] {
        &self.0
    }

    /// Returns the number of indexes in the set.
    #[must_use]
    pub(crate) fn entries(&self) -> u64 {
        self.0.iter().map(|(begin, end)| end - begin + 1).sum()
    }

    /// Trims the indexes that are in the set from both ends of `first..=last`, and returns the
    /// remaining range. Returns `None` if nothing remains.
    #[must_use]
    pub(crate) fn rest_of(&self, first: u64, last: u64) -> Option<(u64, u64)> {
        let first = self
            .holding(first)
            .map_or(first, |(_, end)| end.saturating_add(1));
        let last = self
            .holding(last)
            .map_or(last, |(begin, _)| begin.saturating_sub(1));
        (first <= last).then_some((first, last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_join_where_they_touch() {
        let mut some = IndexRanges::default();
        for (first, last) in [(10, 20), (30, 40), (22, 28), (50, 40)] {
            some.insert(first, last);
        }
        assert_eq!(some.0, [(10, 20), (22, 28), (30, 40)]);
        some.insert(21, 29);
        assert_eq!(some.0, [(10, 40)]);
        some.insert(1, 9);
        assert_eq!(some.0, [(1, 40)]);
        let mut less = some.clone();
        less.remove(10, 12);
        less.remove(40, 50);
        assert_eq!(less.0, [(1, 9), (13, 39)]);
        less.remove(0, 60);
        assert_eq!(less, IndexRanges::default());
        assert_eq!(some.rest_of(1, 40), None);
        assert_eq!(some.rest_of(35, 45), Some((41, 45)));
        assert_eq!(IndexRanges::default().rest_of(3, 4), Some((3, 4)));
    }
}
