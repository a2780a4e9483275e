//! Rewrites the address formats of frameworks and hosting providers into the URLs that the drivers parse.

use super::{MAX_ADDRESS_BYTES, clean, text::unquote};
use crate::StoreErrorKind;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The characters that are percent-encoded in a libpq value. `=` is left alone, so that [`clean`] still
/// detects a password after a wrong separator.
const ENCODE_SET: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'&').add(b'#').add(b'@').add(b'?');

/// [Cleans](clean) an address, and rewrites its scheme to the one that the driver knows. A parser calls this
/// first.
///
/// The scheme is case-insensitive, and may have a `jdbc:` prefix or a client library's suffix, as in
/// `postgresql+asyncpg`. A connection string of libpq, `host=… dbname=…`, becomes a URL.
///
/// # Errors
/// Fails if [`clean`] does.
pub fn normalize(address: &str) -> Result<String, StoreErrorKind> {
    if address.len() <= MAX_ADDRESS_BYTES
        && let Some(url) = libpq_to_url(unquote(address))
    {
        return clean(&url).map(str::to_owned);
    }

    let address = clean(address)?;
    let url = match address.split_once(':') {
        Some((first, rest)) if first.eq_ignore_ascii_case("jdbc") => rest,
        _ => address,
    };
    let Some((scheme, mut rest)) = url.split_once(':') else { return Ok(address.to_owned()) };

    let scheme = scheme.to_ascii_lowercase();
    let (base, suffix) = scheme.split_once('+').unwrap_or((&scheme, ""));
    let canonical_scheme = match (base, suffix) {
        ("postgresql", _) => "postgresql",
        ("postgres" | "postgis" | "pgsql", _) => "postgres",
        ("sqlite" | "sqlite3", "") => "sqlite",
        ("sqlite", "pysqlite" | "aiosqlite") => {
            // In SQLAlchemy's URLs, the path begins after the third slash.
            rest = rest.strip_prefix("///").unwrap_or(rest);
            "sqlite"
        }
        ("redis", "socket") => "redis+unix",
        ("etcd3", "") => "etcd",
        ("zk", "") => "zookeeper",
        ("s3a", "") => "s3",
        _ => &scheme,
    };
    Ok(format!("{canonical_scheme}:{rest}"))
}

/// Converts a libpq connection string to a URL. Returns `None` if `text` is not one, or has none of `host`,
/// `hostaddr`, `dbname` and `service`.
///
/// The string consists of `NAME=VALUE` pairs, separated by white space. A value may be in single quotes, and
/// a backslash escapes any character.
fn libpq_to_url(mut text: &str) -> Option<String> {
    let mut pairs = Vec::new();
    let mut has_connection_keyword = false;
    while !text.is_empty() {
        let (name, rest) = text.split_once('=')?;
        let name = name.trim_end();
        let rest = rest.trim_start();
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_lowercase() || c == '_') {
            return None;
        }
        has_connection_keyword |= matches!(name, "host" | "hostaddr" | "dbname" | "service");

        let (value, after_value) = split_libpq_value(rest)?;
        pairs.push(format!("{name}={}", utf8_percent_encode(&value, ENCODE_SET)));
        text = after_value.trim_start();
    }
    if !has_connection_keyword {
        return None;
    }
    Some(format!("postgres://?{}", pairs.join("&")))
}

/// Returns the unescaped value at the start of `text`, and the text after it. Returns `None` if a quote is
/// not closed.
fn split_libpq_value(text: &str) -> Option<(String, &str)> {
    let is_quoted = text.starts_with('\'');
    let mut chars = text.strip_prefix('\'').unwrap_or(text).chars();
    let mut value = String::new();
    loop {
        match chars.next() {
            None if is_quoted => return None,
            None => break,
            Some('\'') if is_quoted => break,
            Some(c) if !is_quoted && c.is_ascii_whitespace() => break,
            Some('\\') => value.extend(chars.next()),
            Some(c) => value.push(c),
        }
    }
    Some((value, chars.as_str()))
}
