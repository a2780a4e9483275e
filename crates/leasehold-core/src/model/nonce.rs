//! Random 128-bit numbers that are used once, and their hexadecimal form.

/// A new number from the operating system's random number generator.
///
/// # Panics
/// If that generator fails, which no supported system does after boot.
pub(crate) fn random() -> u128 {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system's random number generator failed");
    u128::from_be_bytes(bytes)
}

/// All 32 lower-case hex digits.
pub(crate) fn to_hex(nonce: u128) -> String {
    // Without `format!`, which takes several times as long: a short hold needs seven of these.
    let digits = nonce
        .to_be_bytes()
        .map(|byte| [byte >> 4, byte & 15].map(|half| b"0123456789abcdef"[usize::from(half)]));
    String::from_utf8(digits.as_flattened().to_vec()).unwrap_or_default()
}

/// Parses the output of [`to_hex`]; `None` for anything else.
pub(crate) fn from_hex(text: &str) -> Option<u128> {
    u128::from_str_radix(text, 16).ok().filter(|nonce| to_hex(*nonce) == text)
}
