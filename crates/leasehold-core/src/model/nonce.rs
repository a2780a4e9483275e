//! Random 128-bit numbers that are used once, and their hexadecimal form.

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
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system's random number generator failed");
    u128::from_be_bytes(bytes)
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
