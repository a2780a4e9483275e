//! Removes secrets from a store's URL.

use std::borrow::Cow;

/// A query parameter is secret if its name contains one of these words.
const SECRET_NAME_PARTS: [&str; 5] = ["pass", "secret", "token", "auth", "key"];

/// Returns `url` with its password and the values of secret parameters replaced by `***`.
///
/// It accepts any text, since URLs in errors are often malformed. Everything between the first colon after
/// `://` and the last `@` counts as the password. This may hide too much, but never shows part of a password
/// that has a slash or an `@`.
#[must_use]
pub fn redacted(url: &str) -> Cow<'_, str> {
    let text = mask_keyword_password(mask_secret_parameters(mask_userinfo_password(url)));
    // If these rules found nothing, try those by which the library masks passwords in lease names.
    if text == url { leasehold::store::name::masked(url) } else { text }
}

/// Masks the password in `scheme://user:password@host`.
fn mask_userinfo_password(url: &str) -> Cow<'_, str> {
    let Some((scheme, rest)) = url.split_once("://") else { return url.into() };
    let Some((userinfo, location)) = rest.rsplit_once('@') else { return url.into() };
    match userinfo.split_once(':') {
        Some((user, password)) if !password.is_empty() => format!("{scheme}://{user}:***@{location}").into(),
        // Redis takes a single word before the `@` as the password, not as the user.
        None if !userinfo.is_empty() && is_redis_scheme(scheme) => {
            format!("{scheme}://***@{location}").into()
        }
        _ => url.into(),
    }
}

/// Returns whether `scheme` looks like one that Redis clients use, including `unix` for Unix sockets.
fn is_redis_scheme(scheme: &str) -> bool {
    let scheme = scheme.to_ascii_lowercase();
    ["redis", "valkey", "unix"].iter().any(|name| scheme.contains(name))
}

/// Masks the values of the secret parameters in the query.
fn mask_secret_parameters(text: Cow<'_, str>) -> Cow<'_, str> {
    let Some((head, query)) = text.split_once('?') else { return text };
    if !query.split(['&', '#']).any(is_secret) {
        return text;
    }
    let pairs: Vec<_> = query.split('&').map(mask_pair).collect();
    format!("{head}?{}", pairs.join("&")).into()
}

/// Masks a secret in a `name=value` pair, or in the fragment after it. A `#` may also be part of the secret, so
/// the mask extends to the end.
fn mask_pair(pair: &str) -> Cow<'_, str> {
    let fragment_starts = pair.match_indices('#').map(|(at, _)| at + 1);
    for start in std::iter::once(0).chain(fragment_starts) {
        let (before, rest) = pair.split_at(start);
        if is_secret(rest)
            && let Some((name, _)) = rest.split_once('=')
        {
            return format!("{before}{name}=***").into();
        }
    }
    pair.into()
}

/// Masks the password in a connection string such as `host=db password=secret`. Each client has its own rules
/// for where that password ends, so the whole rest of the text is masked, except for trailing whitespace.
fn mask_keyword_password(text: Cow<'_, str>) -> Cow<'_, str> {
    let lowercase = text.to_ascii_lowercase();
    let first_unmasked = ["password=", "password =", "pwd="]
        .into_iter()
        .flat_map(|keyword| lowercase.match_indices(keyword))
        .map(|(at, keyword)| at + keyword.len())
        .filter(|value_start| !text[*value_start..].starts_with("***"))
        .min();
    let Some(value_start) = first_unmasked else { return text };
    let trailing_whitespace = &text[text.trim_end().len()..];
    format!("{}***{trailing_whitespace}", &text[..value_start]).into()
}

/// Returns whether a `name=value` pair has a secret name, and a value to hide.
fn is_secret(pair: &str) -> bool {
    pair.split_once('=').is_some_and(|(name, value)| {
        let name = name.to_ascii_lowercase();
        !value.is_empty() && SECRET_NAME_PARTS.iter().any(|secret| name.contains(secret))
    })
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
            assert_eq!(redacted(url), url);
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
        ] {
            assert_eq!(redacted(url), shown);
            assert_eq!(redacted(shown), shown, "a second time");
        }
    }
}
