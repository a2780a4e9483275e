//! Finds and masks passwords in names, addresses and the output of commands, so that they reach neither logs
//! nor the store.
//!
//! Names that contain a password are refused, so a false positive breaks a working program. Most URLs are
//! therefore parsed strictly, by RFC 3986. Only the addresses of lease stores are parsed as leniently as
//! their clients parse them, for example with a password that is not percent-encoded. Text that is only
//! shown can afford false positives, so [`masked_line`] and [`masked_address`] add wider rules to these.
//!
//! The `find_in_*` functions take lower-case text, and return byte ranges within the text that they are
//! given.

use percent_encoding::percent_decode_str;
use std::{borrow::Cow, ops::Range};

/// A scheme that contains one of these belongs to a store.
const STORE_SCHEMES: [&str; 12] = [
    "redis",
    "valkey",
    "unix",
    "postgres",
    "postgis",
    "pgsql",
    "etcd",
    "zookeeper",
    "zk",
    "consul",
    "kubernetes",
    "s3",
];
/// For these stores, a login (the text before the `@`) without a colon is a password, not a user name.
const SCHEMES_WITHOUT_USER: [&str; 4] = ["redis", "valkey", "unix", "consul"];
/// These stores take no login in their address, and their paths may contain anything.
const SCHEMES_WITHOUT_LOGIN: [&str; 2] = ["s3", "kubernetes"];
/// The schemes of Redis addresses; `unix` is Redis over a Unix socket.
const REDIS_SCHEMES: [&str; 3] = ["redis", "valkey", "unix"];
/// In the address of a store, a parameter whose name ends with one of these is a secret.
const SECRET_SUFFIXES: [&str; 4] = ["password", "pass", "secret", "token"];
/// A parameter whose name contains one of these may be a secret.
const SECRET_NAME_PARTS: [&str; 5] = ["pass", "secret", "token", "auth", "key"];

/// Returns the text with `***` in place of the password of each address in it. The result is borrowed if
/// there is nothing to mask.
///
/// A password is recognized in `SCHEME://USER:PASSWORD@HOST`, and as the value of `password`, `sslpassword`,
/// `passwd` or `pwd` in a URL's query or a connection string. In the address of a store, so is any parameter
/// whose name ends with `password`, `pass`, `secret` or `token`.
#[must_use]
pub fn masked(text: &str) -> Cow<'_, str> {
    mask(text, find_passwords(text, has_pairs(text)))
}

/// Like [`masked`], for one line of a longer text. A connection string may span lines, so a lone `password=`
/// is enough to mask the rest of the line.
#[must_use]
pub fn masked_line(line: &str) -> Cow<'_, str> {
    const ASSIGNMENT: &str = "password=";

    let may_have_pairs = true;
    let mut ranges = find_passwords(line, may_have_pairs);
    // Also match the assignment of an environment variable such as `PGPASSWORD`.
    if let Some(index) = line.to_ascii_lowercase().find(ASSIGNMENT) {
        ranges.push(index + ASSIGNMENT.len()..line.len());
    }
    ranges.retain(|password| !password.is_empty());
    mask(line, ranges)
}

/// Like [`masked`], for text that was given as an address, and may be malformed.
///
/// Everything between the first colon after `://` and the last `@` counts as the password. This may hide too
/// much, but never shows part of a password that has a slash or an `@`.
#[must_use]
pub fn masked_address(text: &str) -> Cow<'_, str> {
    let address = text.trim_end().to_ascii_lowercase();
    let mut ranges = find_passwords(&address, has_pairs(&address));
    ranges.extend(find_in_any_login(&address));
    ranges.extend(find_in_any_parameter(&address));
    ranges.retain(|password| !password.is_empty());

    // Each client has its own rules for where the value of a keyword ends, so all the rest is taken.
    let first_unmasked = ["password=", "password =", "pwd="]
        .into_iter()
        .flat_map(|keyword| address.match_indices(keyword))
        .map(|(at, keyword)| at + keyword.len())
        .filter(|start| !ranges.iter().any(|password| password.contains(start)))
        .min();
    ranges.extend(first_unmasked.map(|start| start..address.len()));
    mask(text, ranges)
}

/// Finds all that may be the password in `scheme://user:password@host`.
fn find_in_any_login(address: &str) -> Option<Range<usize>> {
    let (scheme, rest) = address.split_once("://")?;
    let (login, _) = rest.rsplit_once('@')?;
    let offset = address.len() - rest.len();
    Some(offset + password_start(login, scheme_matches(scheme, &REDIS_SCHEMES))?..offset + login.len())
}

/// Finds the values of all parameters that may be secrets, also in a fragment. A `#` may be part of a secret, so
/// only `&` ends a value.
fn find_in_any_parameter(address: &str) -> impl Iterator<Item = Range<usize>> {
    let query = address.find('?').unwrap_or(address.len());
    let separators = address.match_indices(['?', '&', '#']).filter(move |(at, _)| *at >= query);
    separators.filter_map(|(at, _)| {
        let pair = address[at + 1..].split('&').next()?;
        let (name, value) = pair.split_once('=')?;
        let end = at + 1 + pair.len();
        SECRET_NAME_PARTS.iter().any(|part| name.contains(part)).then_some(end - value.len()..end)
    })
}

/// Returns where the password begins in a login, the text before the `@`. `may_lack_user` says whether a login
/// without a colon is a password.
fn password_start(login: &str, may_lack_user: bool) -> Option<usize> {
    match login.find(':') {
        Some(colon) => Some(colon + 1),
        None if may_lack_user => Some(0),
        None => None,
    }
}

/// Replaces each range with `***`. Overlapping ranges are merged.
fn mask(text: &str, mut ranges: Vec<Range<usize>>) -> Cow<'_, str> {
    if ranges.is_empty() {
        return text.into();
    }

    ranges.sort_by_key(|password| password.start);
    let mut output = String::new();
    let mut next = 0;
    for password in ranges {
        if password.start >= next {
            output.extend([&text[next..password.start], "***"]);
        }
        next = next.max(password.end);
    }
    (output + &text[next..]).into()
}

/// Returns whether [`masked`] finds a password. `***` counts as one, so that a masked name is never taken for
/// a new name.
#[must_use]
pub fn has_password(text: &str) -> bool {
    !find_passwords(text, has_pairs(text)).is_empty()
}

/// Returns whether the text has at least two `=`, as the `key=value` pairs of a connection string do.
fn has_pairs(text: &str) -> bool {
    text.match_indices('=').nth(1).is_some()
}

/// Returns the byte ranges of all passwords in a text. `may_have_pairs` says whether the text may be a list
/// of `key=value` pairs.
fn find_passwords(text: &str, may_have_pairs: bool) -> Vec<Range<usize>> {
    if !text.contains(['@', '=']) {
        return Vec::new();
    }

    let text = text.to_ascii_lowercase();
    let mut ranges = Vec::from_iter(find_in_connection_string(&text, may_have_pairs));
    for (colon, _) in text.match_indices(":/") {
        collect_from_address(&text, colon, &mut ranges);
    }
    ranges.retain(|password| !password.is_empty());
    ranges
}

/// Adds to `ranges` the passwords of the address whose scheme ends at the byte offset `colon`.
fn collect_from_address(text: &str, colon: usize, ranges: &mut Vec<Range<usize>>) {
    let is_scheme_char = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
    let scheme = text[..colon].rsplit(|c| !is_scheme_char(c)).next().unwrap_or_default();
    let is_url = text[colon..].starts_with("://");
    if !is_url && !is_store(scheme) {
        return;
    }
    let separator = if is_url { "://" } else { ":/" };
    let start = colon + separator.len();
    let rest = &text[start..];
    let to_absolute = |password: Range<usize>| start + password.start..start + password.end;

    // A store's address that lacks a slash is parsed strictly, as if its scheme were unknown.
    let authority_scheme = if is_url { scheme } else { "" };
    ranges.extend(find_in_authority(authority_scheme, rest).map(to_absolute));
    if is_url && is_store(scheme) {
        // Within a sentence, an address ends at a space.
        let is_first_word = !text[..colon].trim_start_matches([' ', '"', '\'']).contains(' ');
        let address = if is_first_word { rest } else { rest.split(' ').next().unwrap_or_default() };
        ranges.extend(find_in_store_login(scheme, address).map(to_absolute));
    }
    ranges.extend(find_in_parameters(is_store(scheme), rest).map(to_absolute));
}

fn is_store(scheme: &str) -> bool {
    scheme_matches(scheme, &STORE_SCHEMES)
}

/// Returns whether `scheme` contains one of the names, so that variants such as `rediss` match too.
fn scheme_matches(scheme: &str, stores: &[&str]) -> bool {
    stores.iter().any(|store| scheme.contains(store))
}

/// Finds the password in a store's address. The drivers treat everything before the last `@` as the login,
/// even if it looks like a port, a path or a fragment.
fn find_in_store_login(scheme: &str, rest: &str) -> Option<Range<usize>> {
    let is_socket_path = scheme.contains("unix") && rest.starts_with('/');
    if scheme_matches(scheme, &SCHEMES_WITHOUT_LOGIN) || is_socket_path {
        return None;
    }

    // An `@` in the value of a parameter does not end a login.
    let first_value = rest.find('?').and_then(|query| Some(query + rest[query..].find('=')?));
    let before_values = &rest[..first_value.unwrap_or(rest.len())];
    let (login, _) = before_values.rsplit_once('@')?;

    // In `redis://a:6379,b:6379/user@x`, the `@` is part of the path. Assume so if the text before the first
    // slash cannot be `user:password`, or looks like a list of hosts or an IPv6 address.
    let starts_with_host_list = |(hosts, _): (&str, &str)| !hosts.contains(':') || hosts.contains([',', '[']);
    if scheme_matches(scheme, &REDIS_SCHEMES) && login.split_once('/').is_some_and(starts_with_host_list) {
        return None;
    }

    let start = password_start(login, scheme_matches(scheme, &SCHEMES_WITHOUT_USER))?;
    Some(start..login.len())
}

/// Finds the password in the authority of a URL. `rest` is the text after the `://`.
fn find_in_authority(scheme: &str, rest: &str) -> Option<Range<usize>> {
    let rest = rest.split("://").next()?;
    let authority = rest.split(['/', '?', '#', ' ']).next()?;
    let Some(at) = authority.rfind('@') else {
        // In `postgres://user:pass/word@host`, the unescaped slash ends the authority early. This shows as an
        // invalid port, here `pass`.
        let (_, port) = authority.rsplit_once(':')?;
        let is_valid_host = authority.ends_with(']') || port.parse::<u16>().is_ok();
        if !is_store(scheme) || is_valid_host {
            return None;
        }
        let start = authority.find(':')? + 1;
        let end = rest.rfind('@')?;
        return Some(start..end);
    };

    let start = match authority[..at].find(':') {
        // An image digest is not a host: `docker://image:tag@sha256:…`
        Some(_) if authority[at..].starts_with("@sha256:") => return None,
        Some(colon) => colon + 1,
        None if scheme_matches(scheme, &SCHEMES_WITHOUT_USER) => 0,
        None => return None,
    };
    // What looks like the host may be the middle of a password, so for a store take the last `@`.
    let end = if is_store(scheme) && start < at { rest.split(' ').next()?.rfind('@')? } else { at };
    Some(start..end)
}

/// Finds the values of the secret parameters in a URL's query.
fn find_in_parameters(is_store_address: bool, rest: &str) -> impl Iterator<Item = Range<usize>> {
    rest.match_indices('=').filter_map(move |(equals, _)| {
        // The name begins after the last separator since the previous `=`.
        let (_, encoded_name) = rest[..equals].rsplit('=').next()?.rsplit_once(['?', '&', ';'])?;
        let name = percent_decode_str(encoded_name).decode_utf8_lossy().to_ascii_lowercase();
        let is_store_secret = is_store_address && SECRET_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
        if !is_password_parameter(&name) && !is_store_secret {
            return None;
        }
        let end = rest[equals..].find('&').map_or(rest.len(), |length| equals + length);
        Some(equals + 1..end)
    })
}

/// Finds the password in a connection string, such as libpq's `host=db password=…`, or .NET's
/// `host:6379,password=…`. Each client has its own rules for where the value ends, so all the rest is taken.
fn find_in_connection_string(text: &str, may_have_pairs: bool) -> Option<Range<usize>> {
    for (equals, _) in text.match_indices('=') {
        let before = text[..equals].trim_end();
        if (may_have_pairs && ends_with_libpq_password_key(before)) || ends_with_dotnet_password_key(before) {
            return Some(equals + 1..text.len());
        }
    }
    None
}

/// Returns whether the last word of `text` is the key of a password, as in `host=db password`.
fn ends_with_libpq_password_key(text: &str) -> bool {
    let last_word = text.rsplit(|c: char| c.is_whitespace() || ";=\"'".contains(c)).next();
    last_word.is_some_and(is_password_parameter)
}

/// Returns whether `text` ends like `host:6379,password`. Without a port, it is not taken for an address.
fn ends_with_dotnet_password_key(text: &str) -> bool {
    let has_port =
        |server: &str| server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let mut options = text.rsplit(',').map(str::trim);
    options.next().is_some_and(is_password_parameter) && options.any(has_port)
}

fn is_password_parameter(parameter: &str) -> bool {
    matches!(parameter, "password" | "sslpassword" | "passwd" | "pwd")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaves_urls_without_secrets_unchanged() {
        for url in [
            "memory:",
            "sqlite:/var/lib/x.db",
            "redis://host:6379/0",
            "postgres://user@host/db?sslmode=require",
            "redis://:@host",
            "",
        ] {
            assert_eq!(masked_address(url), url);
        }
    }

    #[test]
    fn no_part_of_a_password_is_shown() {
        for (url, shown) in [
            ("redis://:hunter2@host:6379/0", "redis://:***@host:6379/0"),
            ("redis://hunter2@host", "redis://***@host"),
            ("postgres://u:hunter2@host/db", "postgres://u:***@host/db"),
            ("postgres://u:hun/ter@2@host/db", "postgres://u:***@host/db"),
            ("postgres://u:hun?ter#2@host/db", "postgres://u:***@host/db"),
            ("postgres://host/db?user=u&password=hunter2&a=b", "postgres://host/db?user=u&password=***&a=b"),
            ("postgres://host/db?SSLPassword=hunter2", "postgres://host/db?SSLPassword=***"),
            ("user=u password='hun ter2' host=::1", "user=u password=***"),
            ("Server=h:1;Password=hunter2;", "Server=h:1;Password=***"),
            ("x://h?key=a#b&c=d#token=hun#ter2", "x://h?key=***&c=d#token=***"),
            ("x://u:p@ss@h?auth_token=hunter2", "x://u:***@h?auth_token=***"),
            ("redis://:a@h?pass%77ord=hunter2", "redis://:***@h?pass%77ord=***"),
            ("consul://hunter2@h?key=a", "consul://***@h?key=***"),
            ("host=db password=hunter2\n", "host=db password=***\n"),
        ] {
            assert_eq!(masked_address(url), shown);
            assert_eq!(masked_address(shown), shown, "a second time");
        }
    }
}
