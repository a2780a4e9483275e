//! Parses an `s3://` address into a [`Config`].

use super::{Config, Limits};
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Parameters, check_literal, decode, normalize, refuse},
};
use leasehold_net::TlsClient;

/// Parses `s3://BUCKET[/PREFIX][?PARAMETERS]`.
pub(super) fn parse(address: &str) -> Result<Config, StoreErrorKind> {
    let address = normalize(address)?;
    let Some(rest) = address.strip_prefix("s3://") else {
        return refuse("this is not the address of a store in a bucket: write s3://BUCKET/PREFIX");
    };
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    // The error does not quote the address, which may contain a secret key.
    if location.contains('@') {
        return refuse(
            "the address of a bucket must not contain keys: \
             set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment",
        );
    }

    let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
    let mut config = Config::of(bucket)?;
    if !prefix.is_empty() {
        check_literal("prefix", prefix)?;
        config = config.with_prefix(&decode(prefix)?)?;
    }

    apply_parameters(config, query)
}

/// Applies the query of an address to `config`. Unknown parameters are an error.
fn apply_parameters(mut config: Config, query: &str) -> Result<Config, StoreErrorKind> {
    let mut parameters = Parameters::read("a store in a bucket", query)?;
    // Other clients use these parameters to choose an SDK, or path-style requests, which are the default
    // here.
    parameters.ignore("s3ForcePathStyle forcePathStyle force_path_style use_path_style awssdk");
    parameters.alias("endpoint_url", "endpoint")?;
    config.endpoint = parameters.take("endpoint").map(parse_endpoint).transpose()?;
    let is_plain_http = config.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http:"));
    config.tls = TlsClient::read(&mut parameters, !is_plain_http, "endpoint=https")?.unwrap_or_default();

    config.profile = parameters.take("profile");
    config.region = parameters.take("region");
    if config.region.as_deref().is_some_and(|region| !is_region(region)) {
        return refuse("invalid region: write one such as eu-central-1");
    }

    if let Some(poll) = parameters.duration("poll")? {
        config = config.with_poll(poll)?;
    }
    config.limits = Limits::read_response(&mut parameters)?;
    config.is_signed = match parameters.take("sign").as_deref() {
        None | Some("yes") => true,
        Some("no") => false,
        Some(_) => return refuse("sign must be yes or no"),
    };

    parameters.finish()?;
    Ok(config)
}

/// Checks that an endpoint is `http[s]://HOST[:PORT]`, and removes a trailing slash.
fn parse_endpoint(value: String) -> Result<String, StoreErrorKind> {
    let host = value.strip_prefix("https://").or_else(|| value.strip_prefix("http://"));
    let is_host = |host: &str| !host.is_empty() && !host.contains(['@', '/', '?', '#']);
    let has_only_host = host.is_some_and(|host| is_host(host.strip_suffix('/').unwrap_or(host)));
    if has_only_host && value.parse::<http::Uri>().is_ok() {
        return Ok(value.strip_suffix('/').map(ToOwned::to_owned).unwrap_or(value));
    }
    refuse(
        "invalid endpoint: write the address of the service, such as https://minio.example.com:9000, \
         without keys or a path",
    )
}

fn is_region(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn parses_bucket_prefix_and_parameters() {
        for (address, expected) in [
            ("s3://jobs", "s3://jobs/leasehold"),
            ("s3://jobs/", "s3://jobs/leasehold"),
            ("s3://jobs/app/lea%20ses/", "s3://jobs/app/lea ses"),
        ] {
            assert_eq!(parse(address).unwrap().address(), expected);
        }
        let config = parse(
            "s3://jobs?endpoint=http://[::1]:9000/&region=eu-central-1&poll=30s&response_timeout=1s&sign=no",
        );
        let config = config.unwrap();
        assert_eq!(
            (config.endpoint.as_deref(), config.region.as_deref()),
            (Some("http://[::1]:9000"), Some("eu-central-1"))
        );
        assert_eq!((config.poll, config.min_ttl()), (Duration::from_secs(30), Duration::from_secs(30)));
        assert!(!config.is_signed && config.limits.response() == Duration::from_secs(1));
    }

    #[test]
    fn rejects_invalid_addresses_without_leaking_secrets() {
        for (address, reason) in [
            ("jobs", "not the address"),
            ("https://jobs", "not the address"),
            ("s3://", "bucket name"),
            ("s3:///canary", "bucket name"),
            ("s3://key:canary@jobs", "must not contain keys"),
            ("s3://key:canary", "bucket name"),
            ("s3://jobs/a//b", "invalid prefix"),
            ("s3://jobs/../b", "invalid prefix"),
            ("s3://jobs?endpoint=canary", "invalid endpoint"),
            ("s3://jobs?endpoint=http://key:canary@h", "invalid endpoint"),
            ("s3://jobs?endpoint=http://h/jobs", "invalid endpoint"),
            ("s3://jobs?region=", "invalid region"),
            ("s3://jobs?poll=1h", "out of range"),
            ("s3://jobs?poll=0s", "out of range"),
            ("s3://jobs?sign=maybe", "yes or no"),
            ("s3://jobs?secret=canary", "no parameter"),
        ] {
            let problem = parse(address).map(|config| panic!("{address}: {config:?} was taken")).unwrap_err();
            assert!(problem.to_string().contains(reason), "{address}: {problem}");
            assert!(!problem.to_string().contains("canary"), "{address}: {problem}");
        }
    }
}
