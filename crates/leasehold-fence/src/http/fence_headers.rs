//! Writes and parses the request headers `Fence-Lease` and `Fence-Token`.

use super::{LEASE, TOKEN};
use ::http::{HeaderMap, HeaderName, HeaderValue};
use leasehold_core::{Fence, LeaseName};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

/// The characters that are percent-encoded in the name of a lease. Commas and spaces are encoded too, because
/// proxies join repeated headers with commas, and trim spaces.
const ENCODE_SET: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/').remove(b':');

/// Sets both headers, replacing any earlier values.
pub(super) fn write(headers: &mut HeaderMap, lease: &LeaseName, fence: Fence) {
    let name = utf8_percent_encode(lease.as_str(), ENCODE_SET).to_string();
    headers.insert(LEASE, HeaderValue::from_str(&name).expect("percent signs and ASCII make a header"));
    headers.insert(TOKEN, HeaderValue::from(fence.get()));
}

/// Parses the headers. Returns `None` if there is no token, and a message for the client if a header is
/// malformed.
pub(super) fn read(headers: &HeaderMap) -> Result<Option<(LeaseName, Fence)>, String> {
    let Some(token) = single_value(headers, &TOKEN)? else { return Ok(None) };
    let lease = single_value(headers, &LEASE)?
        .ok_or("the header Fence-Token needs the header Fence-Lease, with the name of the token's lease")?;
    Ok(Some((parse_lease(lease)?, parse_token(token)?)))
}

/// Returns the value of a header, if it is present. Fails if the header is repeated.
fn single_value<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a HeaderValue>, String> {
    let mut values = headers.get_all(name).iter();
    let value = values.next();
    if values.next().is_some() {
        Err(format!("the header {name} is given more than once"))
    } else {
        Ok(value)
    }
}

/// Parses a token, which must have only digits: no sign, space or fraction.
pub(super) fn parse_token(value: &HeaderValue) -> Result<Fence, String> {
    let digits = value.to_str().ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    let fence = digits.and_then(|digits| Fence::new(digits.parse().ok()?).ok());
    fence.ok_or_else(|| format!("the Fence-Token is not a whole number from 1 to {}", Fence::MAX))
}

fn parse_lease(value: &HeaderValue) -> Result<LeaseName, String> {
    let bytes = value.as_bytes();
    // These characters are always sent encoded, so a literal one may come from a proxy that joined two
    // headers.
    if bytes.iter().any(|byte| matches!(byte, b' ' | b',')) {
        return Err("the Fence-Lease contains a space or a comma: write them as %20 and %2C".to_owned());
    }
    let name = percent_decode(bytes).decode_utf8().map_err(|_| "the Fence-Lease is not UTF-8")?;
    LeaseName::new(&*name).map_err(|error| format!("the Fence-Lease is not a valid lease name: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_names_round_trip() {
        for name in ["invoice run", "a,b", "größe/日本", "100%", " ", "a%20b"] {
            let (mut headers, name) = (HeaderMap::new(), LeaseName::new(name).unwrap());
            write(&mut headers, &name, Fence::MAX);
            assert!(headers[LEASE].to_str().is_ok(), "proxies take it");
            assert_eq!(read(&headers), Ok(Some((name, Fence::MAX))));
        }
    }
}
