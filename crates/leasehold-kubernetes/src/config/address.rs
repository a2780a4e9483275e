//! Parses a `kubernetes:` address into a [`Config`].

use super::{Config, Limits};
use crate::names;
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Parameters, decode, normalize, refuse},
};

/// Parses `kubernetes:[NAMESPACE][?PARAMETERS]`.
pub(super) fn parse(address: &str) -> Result<Config, StoreErrorKind> {
    let address = normalize(address)?;
    let Some(rest) = address.strip_prefix("kubernetes:") else {
        return refuse("this is not the address of a Kubernetes store: write kubernetes:NAMESPACE");
    };

    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    if path.contains(['/', '@']) {
        // The message omits the address, because one with a server may also contain a password.
        return refuse(
            "the address must not name a server or credentials, which come from the kubeconfig or the pod: write \
             kubernetes:NAMESPACE",
        );
    }
    let namespace = decode(path)?;
    if !namespace.is_empty() && !names::is_namespace(&namespace) {
        return refuse(
            "this is not a valid namespace: use 1 to 63 lower-case letters, digits and -, as in kubernetes:my-app",
        );
    }

    let mut parameters = Parameters::read("a Kubernetes store", query)?;
    let config = Config {
        namespace: if namespace.is_empty() { None } else { Some(namespace) },
        context: take_non_empty(&mut parameters, "context")?,
        kubeconfig: take_non_empty(&mut parameters, "kubeconfig")?.map(Into::into),
        limits: Limits::read(&mut parameters)?,
    };
    parameters.finish()?;
    Ok(config)
}

fn take_non_empty(parameters: &mut Parameters, parameter: &str) -> Result<Option<String>, StoreErrorKind> {
    match parameters.take(parameter) {
        Some(value) if value.is_empty() => {
            refuse(format!("{parameter} is empty: give it a value, or leave it out"))
        }
        value => Ok(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn parses_namespace_and_parameters() {
        for (address, shown) in [
            ("kubernetes:", "kubernetes:"),
            ("kubernetes:my-app", "kubernetes:my-app"),
            ("kubernetes:a?context=admin%40prod&kubeconfig=/x/y", "kubernetes:a?context=admin@prod"),
        ] {
            assert_eq!(parse(address).unwrap().to_string(), shown);
        }
        let config = parse("kubernetes:?kubeconfig=/x%20y&timeout=3s&response_timeout=50ms").unwrap();
        assert_eq!(config.kubeconfig.unwrap().to_str(), Some("/x y"));
        assert_eq!(
            (config.limits.connect(1), config.limits.response()),
            (Duration::from_secs(3), Duration::from_millis(50))
        );
    }

    #[test]
    fn rejects_invalid_addresses_without_leaking_secrets() {
        for (address, reason) in [
            ("my-app", "not the address"),
            ("kubernetes://u:canary@host", "from the kubeconfig"),
            ("kubernetes:My_App", "not a valid namespace"),
            ("kubernetes:a.b", "not a valid namespace"),
            ("kubernetes:a?context=", "is empty"),
            ("kubernetes:a?token=canary", "no parameter"),
        ] {
            let problem = parse(address).map(|config| panic!("{address}: {config:?} was taken")).unwrap_err();
            assert!(problem.to_string().contains(reason), "{address}: {problem}");
            assert!(!problem.to_string().contains("canary"), "{address}: {problem}");
        }
    }
}
