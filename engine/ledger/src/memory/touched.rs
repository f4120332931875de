//! Tracks which pages of a spill file were used recently and are therefore probably in memory.
//!
//! - The bits are only hints. A wrong one costs a page fault or a needless `madvise`.
//! - All bits are cleared every [`COMMANDS`] commands, because the operating system may have
//!   evicted pages in the meantime.

/// The number of accounts in a page of 4 KiB.
const PAGE: usize = 32;

/// The number of commands after which all bits are cleared. A page in constant use costs one
/// `madvise` per this many commands.
const COMMANDS: u32 = 1_024;

/// A bitmap with one bit for each page of account rows.
#[derive(Default)]
pub(crate) struct Touched {
    bits: Vec<u64>,
    commands: u32,
}

impl Touched {
    /// Counts a command, and clears all bits when the interval is over.
    pub(crate) fn next_command(&mut self) {
        self.commands += 1;
        if self.commands == COMMANDS {
            self.commands = 0;
            self.bits.fill(0);
        }
    }

    /// Marks a row's page as used. Returns true if it was not marked before.
    #[inline]
    pub(crate) fn touch(&mut self, row: usize) -> bool {
        let (word, bit) = word_and_mask(row);
        if word >= self.bits.len() {
            self.bits.resize(word + 1, 0);
        }
        let is_new = self.bits[word] & bit == 0;
        self.bits[word] |= bit;
        is_new
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bits.capacity() * size_of::<u64>()
    }

    /// Returns whether a row's page is marked as recently used.
    #[inline]
    pub(crate) fn has(&self, row: usize) -> bool {
        let (word, bit) = word_and_mask(row);
        self.bits.get(word).is_some_and(|bits| bits & bit != 0)
    }
}

fn word_and_mask(row: usize) -> (usize, u64) {
    let page = row / PAGE;
    (page / 64, 1 << (page % 64))
}

#[cfg(test)]
mod tests {
    use super::{COMMANDS, PAGE, Touched};

    #[test]
    fn a_page_is_new_once_until_all_is_forgotten() {
        let mut touched = Touched::default();
        assert!(!touched.has(100 * PAGE));
        assert!(touched.touch(100 * PAGE));
        assert!(!touched.touch(101 * PAGE - 1), "the same page");
        assert!(touched.touch(101 * PAGE) && touched.touch(0));
        assert!(touched.has(100 * PAGE + 5) && !touched.has(99 * PAGE));
        for _ in 1..COMMANDS {
            touched.next_command();
        }
        assert!(touched.has(0));
        touched.next_command();
        assert!(!touched.has(0) && touched.touch(0));
    }
}
