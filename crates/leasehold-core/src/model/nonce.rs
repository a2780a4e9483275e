//! Random 128-bit numbers that are used once, and their hexadecimal form.

use std::cell::RefCell;

/// The most numbers that one system call draws.
const MAX_DRAWN: usize = 32;

thread_local! {
    /// Set while [`draw_together`] runs on this thread.
    static RESERVE: RefCell<Option<Reserve>> = const { RefCell::new(None) };
}

/// Numbers that were drawn together.
struct Reserve {
    /// How many numbers the next system call draws.
    expected: usize,
    unused: Vec<[u8; 16]>,
}

/// Maps each byte value to its two hex digits.
static HEX_PAIRS: [[u8; 2]; 256] = {
    let digits = b"0123456789abcdef";
    let mut pairs = [[0; 2]; 256];
    let mut byte = 0;
    while byte < pairs.len() {
        pairs[byte] = [digits[byte >> 4], digits[byte & 0xf]];
        byte += 1;
    }
    pairs
};

/// Returns a new number from the operating system's random number generator.
///
/// # Panics
/// If that generator fails, which no supported system does after boot.
pub(crate) fn random() -> u128 {
    let reserved = RESERVE.try_with(|reserve| reserve.borrow_mut().as_mut()?.take());
    let bytes = reserved.ok().flatten().unwrap_or_else(|| {
        let mut bytes = [0; 16];
        fill(&mut bytes);
        bytes
    });
    u128::from_be_bytes(bytes)
}

/// Calls `run`, which is expected to make `expected` random ids. They then share one system call.
///
/// Numbers that are left when `run` returns are discarded. A reserve that lasted longer would give the same ids
/// to both processes after a fork, and to each copy of a virtual machine.
pub fn draw_together<T>(expected: usize, run: impl FnOnce() -> T) -> T {
    struct Discard;
    impl Drop for Discard {
        fn drop(&mut self) {
            RESERVE.set(None);
        }
    }

    RESERVE.set(Some(Reserve { expected: expected.min(MAX_DRAWN), unused: Vec::new() }));
    let _discard = Discard;
    run()
}

impl Reserve {
    fn take(&mut self) -> Option<[u8; 16]> {
        if self.unused.is_empty() {
            self.unused.resize(self.expected, [0; 16]);
            fill(self.unused.as_flattened_mut());
        }
        self.unused.pop()
    }
}

fn fill(bytes: &mut [u8]) {
    getrandom::fill(bytes).expect("the operating system's random number generator failed");
}

/// Writes `nonce` into `buffer` as 32 lower-case hex digits, and returns them as a string.
pub(crate) fn hex(nonce: u128, buffer: &mut [u8; 32]) -> &str {
    // Ids are formatted several times for each acquisition, and a table is much faster than `format!`.
    let (pairs, _) = buffer.as_chunks_mut::<2>();
    for (pair, byte) in pairs.iter_mut().zip(&nonce.to_be_bytes()) {
        *pair = HEX_PAIRS[usize::from(*byte)];
    }
    // Hex digits are ASCII, so this cannot fail.
    std::str::from_utf8(buffer).unwrap_or_default()
}

/// Parses the output of [`hex`]; `None` for anything else.
pub(crate) fn from_hex(text: &str) -> Option<u128> {
    let digit = |byte: &u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let digits: &[u8; 32] = text.as_bytes().try_into().ok()?;
    digits.iter().try_fold(0, |nonce, byte| Some(nonce << 4 | u128::from(digit(byte)?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::HashSet, panic::catch_unwind};

    #[test]
    fn numbers_that_are_drawn_together_differ() {
        for expected in [0, 1, 3, 1_000] {
            let numbers: HashSet<_> = draw_together(expected, || (0..100).map(|_| random()).collect());
            assert_eq!(numbers.len(), 100, "{expected}");
        }
    }

    #[test]
    fn no_number_is_kept_after_a_return_or_a_panic() {
        let kept = || RESERVE.with_borrow(|reserve| reserve.as_ref().map(|reserve| reserve.unused.len()));
        draw_together(8, || {
            random();
            assert_eq!(kept(), Some(7));
        });
        assert_eq!(kept(), None);
        catch_unwind(|| draw_together(8, || panic!("{}", random()))).unwrap_err();
        assert_eq!(kept(), None);
    }
}
