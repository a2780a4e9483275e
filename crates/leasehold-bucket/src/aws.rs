//! Resolves the settings that AWS tools read. The store's `s3://` address takes precedence, then the
//! environment, then the profile.

mod credentials;
mod errors;
mod profile;
mod sdk;
mod source;
mod variant;

use crate::{config::Config, wire::Wire};
use aws_config::{Region, provider_config::ProviderConfig};
use credentials::{CachingProvider, ExplainingProvider};
use http::Uri;
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Secret, refuse, variable, warn_once},
};
use leasehold_net::TlsClient;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredentialProvider, Checksum};
use profile::Profile;
use source::Source;
use std::{env, sync::Arc};
use variant::Variant;

/// The region that is used if none is configured.
const DEFAULT_REGION: &str = "us-east-1";

/// The endpoint, the TLS settings and the source of credentials for a bucket.
pub(crate) struct Aws {
    /// The builder of the S3 client, with the resolved settings.
    pub(crate) builder: AmazonS3Builder,
    /// The URL of the service; `None` for Amazon's regular endpoint.
    pub(crate) endpoint: Option<String>,
    pub(crate) tls: TlsClient,
    /// The source of credentials; `None` if `object_store` finds them by itself.
    source: Option<Source>,
    /// The settings with which `aws-config` asks for a role.
    provider_config: ProviderConfig,
    /// Whether the environment names no credentials, so that `object_store` would fall back to the host's
    /// role.
    is_host_role_fallback: bool,
}

impl Aws {
    /// Resolves each setting from `config`, the environment and the AWS profile, in that order.
    pub(crate) fn read(config: &Config) -> Result<Self, StoreErrorKind> {
        let mut builder = builder_from_env()?.with_bucket_name(&config.bucket);
        let env_settings = builder.clone();
        let from_env = |key| env_settings.get_config_value(&key);

        let is_signed =
            config.is_signed && !from_env(Key::SkipSignature).is_some_and(|value| is_true(&value));
        let has_env_credentials = env_has_credentials(&env_settings);

        // An unreadable profile is an error only if the address names it, or if it must supply the
        // credentials.
        let needs_profile = config.profile.is_some() || (is_signed && !has_env_credentials);
        let profile = match Profile::select(config.profile.clone()) {
            Err(_) if !needs_profile => Profile::default(),
            profile => profile?,
        };
        let mut source = if needs_profile { Source::of(&profile)? } else { None };

        let region = resolve_region(config, &env_settings, &profile)?;

        let profile_has_credentials = source.is_some();
        let mut endpoint = resolve_endpoint(config, &env_settings, &profile, profile_has_credentials)?;

        // Amazon's FIPS and dual-stack endpoints apply only if no endpoint is configured.
        let variant = Variant {
            is_fips: is_enabled(&profile, "use_fips_endpoint"),
            is_dual_stack: is_enabled(&profile, "use_dualstack_endpoint"),
        };
        if endpoint.is_none()
            && let Some(url) = variant.s3_endpoint(&config.bucket, &region)
        {
            endpoint = Some(url);
            builder = builder.with_virtual_hosted_style_request(true);
        }
        if from_env(Key::StsEndpoint).is_none()
            && let Some(url) = variant.sts_endpoint(&region)
        {
            builder = builder.with_config(Key::StsEndpoint, url);
        }
        let uri = endpoint
            .as_deref()
            .map(|endpoint| parse_url("the endpoint of AWS_ENDPOINT_URL or of the profile", endpoint))
            .transpose()?;
        if let Some(endpoint) = &endpoint {
            builder = builder.with_config(Key::S3Endpoint, endpoint);
        }

        if from_env(Key::Checksum).is_none()
            && sends_checksum(uri.as_ref(), read_setting(&profile, "request_checksum_calculation").as_deref())
        {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }

        if let Some(metadata) = read_setting(&profile, "ec2_metadata_service_endpoint") {
            parse_url("AWS_EC2_METADATA_SERVICE_ENDPOINT", &metadata)?;
            builder = builder.with_metadata_endpoint(metadata.trim_end_matches('/'));
        }

        let tls = resolve_tls(config, uri.as_ref(), &profile)?;

        // Without other credentials, a container's endpoint takes precedence over the host's role.
        let is_host_role_fallback =
            is_signed && !has_env_credentials && from_env(Key::ContainerCredentialsRelativeUri).is_none();
        if source.is_none() && is_host_role_fallback {
            source = fallback_source(&profile);
        }

        let provider_config = ProviderConfig::default().with_region(Some(Region::new(region.clone())));
        Ok(Self {
            provider_config: variant.configure(provider_config),
            builder: builder.with_region(region).with_skip_signature(!is_signed),
            endpoint,
            tls,
            source,
            is_host_role_fallback,
        })
    }

    /// Creates a provider of credentials with an empty cache.
    pub(crate) fn credentials(&self, wire: Wire) -> object_store::Result<AwsCredentialProvider> {
        if let Some(source) = self.source.clone() {
            return Ok(Arc::new(CachingProvider::new(source, self.provider_config.clone(), wire)));
        }
        let client = self.builder.clone().with_http_connector(wire).build()?;
        Ok(Arc::new(ExplainingProvider::new(client.credentials().clone(), self.is_host_role_fallback)))
    }
}

/// Reads a setting from its variable (`AWS_CA_BUNDLE` for `ca_bundle`), or else from the profile.
fn read_setting(profile: &Profile, name: &str) -> Option<String> {
    variable(&format!("AWS_{}", name.to_uppercase())).or_else(|| profile.get(name))
}

fn is_enabled(profile: &Profile, name: &str) -> bool {
    read_setting(profile, name).is_some_and(|value| is_true(&value))
}

/// Whether the environment names access keys or a web identity.
fn env_has_credentials(env_settings: &AmazonS3Builder) -> bool {
    let is_set = |key| env_settings.get_config_value(&key).is_some();
    let has_keys = is_set(Key::AccessKeyId) || is_set(Key::SecretAccessKey);
    let has_web_identity = is_set(Key::WebIdentityTokenFile) && is_set(Key::RoleArn);
    has_keys || has_web_identity
}

/// Returns the configured endpoint, or `None` to use Amazon's.
fn resolve_endpoint(
    config: &Config,
    env_settings: &AmazonS3Builder,
    profile: &Profile,
    profile_has_credentials: bool,
) -> Result<Option<String>, StoreErrorKind> {
    let from_env = |key| env_settings.get_config_value(&key);
    let endpoint =
        config.endpoint.clone().or_else(|| from_env(Key::S3Endpoint)).or_else(|| from_env(Key::Endpoint));
    if endpoint.is_some() || is_enabled(profile, "ignore_configured_endpoint_urls") {
        return Ok(endpoint);
    }
    profile_endpoint(profile, config, profile_has_credentials)
}

/// Returns the configured region, or else [`DEFAULT_REGION`].
fn resolve_region(
    config: &Config,
    env_settings: &AmazonS3Builder,
    profile: &Profile,
) -> Result<String, StoreErrorKind> {
    let region = config
        .region
        .clone()
        .or_else(|| env_settings.get_config_value(&Key::Region))
        .or_else(|| profile.get("region"))
        .unwrap_or_else(|| DEFAULT_REGION.into());
    if !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        return refuse(
            "the region of AWS_REGION or of the profile is invalid: write one such as eu-central-1",
        );
    }
    Ok(region)
}

/// Returns the TLS settings of the address, with the CA bundle of the AWS settings if the address has none.
fn resolve_tls(
    config: &Config,
    endpoint: Option<&Uri>,
    profile: &Profile,
) -> Result<TlsClient, StoreErrorKind> {
    let mut tls = config.tls.clone();
    let is_encrypted = endpoint.is_none_or(|uri| uri.scheme_str() == Some("https"));
    if tls.files.ca.is_none()
        && is_encrypted
        && let Some(path) = read_setting(profile, "ca_bundle")
    {
        let name = if variable("AWS_CA_BUNDLE").is_some() { "AWS_CA_BUNDLE" } else { "ca_bundle" };
        tls.files.ca = Some(Secret::in_pem(name, &path)?);
    }
    // Building the TLS configuration reports unusable certificates before the first request.
    tls.config()?;
    Ok(tls)
}

/// Returns the source to use if no credentials are configured. `None` lets `object_store` ask for the host's
/// role.
fn fallback_source(profile: &Profile) -> Option<Source> {
    if variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").is_some() {
        Some(Source::Container)
    } else if is_enabled(profile, "ec2_metadata_disabled") {
        Some(Source::Unavailable)
    } else {
        None
    }
}

/// Reads the `AWS_*` variables, skipping those that `object_store` does not know.
///
/// `AmazonS3Builder::from_env` is not used, because it keeps empty values and line endings, and the client
/// panics on a value that is not valid in an HTTP header.
fn builder_from_env() -> Result<AmazonS3Builder, StoreErrorKind> {
    let mut builder = AmazonS3Builder::new();
    for name in
        env::vars_os().filter_map(|(name, _)| name.into_string().ok()).filter(|name| name.starts_with("AWS_"))
    {
        let (Ok(key), Some(value)) = (name.to_ascii_lowercase().parse(), variable(&name)) else { continue };
        if matches!(key, Key::AccessKeyId | Key::Token) && !source::fits_a_header(&value) {
            return refuse(format!("{name} must be one line of ASCII"));
        }
        builder = builder.with_config(key, value);
    }
    Ok(builder)
}

/// Returns the profile's endpoint, if the user has chosen that profile for this store. Versions up to 0.1.1
/// ignored profiles and connected to Amazon, so adopting the endpoint implicitly would move the leases to
/// another service.
///
/// An endpoint that was not chosen is an error if the profile supplies the credentials. Otherwise it is
/// ignored with a warning.
fn profile_endpoint(
    profile: &Profile,
    config: &Config,
    profile_has_credentials: bool,
) -> Result<Option<String>, StoreErrorKind> {
    let Some(endpoint) = profile.endpoint() else { return Ok(None) };
    if config.profile.is_some() || (profile.is_named && profile_has_credentials) {
        return Ok(Some(endpoint));
    }
    let problem = format!(
        "the address means a bucket at Amazon, but the AWS profile has an endpoint_url: add profile={} to the address to use it, or \
         set AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true",
        profile.name
    );
    if profile_has_credentials {
        return refuse(problem);
    }
    warn_once(&problem);
    Ok(None)
}

/// Whether writes carry a checksum. Amazon demands one for a bucket with a default retention. Some other
/// services refuse the header.
///
/// `calculation` is the setting `request_checksum_calculation`, which can turn checksums on for any service.
fn sends_checksum(endpoint: Option<&Uri>, calculation: Option<&str>) -> bool {
    let is_requested = calculation.is_some_and(|when| when.eq_ignore_ascii_case("when_supported"));
    let is_amazon = endpoint
        .and_then(Uri::host)
        .is_none_or(|host| host.trim_end_matches(".cn").ends_with(".amazonaws.com"));
    is_requested || is_amazon
}

/// Parses an HTTP or HTTPS URL. The error names `setting`, and does not quote `text`.
fn parse_url(setting: &str, text: &str) -> Result<Uri, StoreErrorKind> {
    match text.parse::<Uri>() {
        Ok(uri) if matches!(uri.scheme_str(), Some("http" | "https")) => Ok(uri),
        _ => refuse(format!("{setting} must be a URL that begins with http:// or https://")),
    }
}

fn is_true(value: &str) -> bool {
    matches!(&*value.to_ascii_lowercase(), "true" | "1" | "on" | "yes" | "y")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_is_default_for_amazon_and_opt_in_elsewhere() {
        let sends = |endpoint: &str, when| sends_checksum(endpoint.parse().ok().as_ref(), when);
        assert!(sends("", None) && sends("https://s3.eu-west-1.amazonaws.com", None));
        assert!(!sends("http://minio:9000", None) && sends("http://minio:9000", Some("WHEN_SUPPORTED")));
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests_with_variables {
    use super::*;
    use leasehold_testkit::process::{Process, is_role};

    const ROLE: &str = "aws::tests_with_variables::role_of_a_process_with_fips_and_dual_stack";

    /// Only a process of its own can have these variables.
    #[tokio::test]
    async fn fips_and_dual_stack_apply_to_the_services_that_issue_credentials() {
        let mut command = Process::role(ROLE);
        for name in
            env::vars_os().map(|(name, _)| name).filter(|name| name.to_string_lossy().starts_with("AWS_"))
        {
            command.env_remove(name);
        }
        command.envs([("AWS_USE_FIPS_ENDPOINT", "true"), ("AWS_USE_DUALSTACK_ENDPOINT", "true")]);
        command.envs([("AWS_CONFIG_FILE", "/dev/null"), ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null")]);
        let mut process = Process::spawn(&mut command).unwrap();
        assert!(process.exit(leasehold_testkit::steps::PATIENCE).await.success(), "{}", process.report());
    }

    #[test]
    #[ignore = "a process that another test starts"]
    fn role_of_a_process_with_fips_and_dual_stack() {
        if !is_role(ROLE) {
            return;
        }
        let aws = Aws::read(&Config::parse("s3://jobs?region=us-east-2").unwrap()).unwrap();
        assert_eq!(aws.endpoint.unwrap(), "https://jobs.s3-fips.dualstack.us-east-2.amazonaws.com");
        // `aws-config` shows these settings in no other way.
        let settings = format!("{:?}", aws.provider_config);
        assert!(settings.contains("use_fips: Some(true), use_dual_stack: Some(true)"), "{settings}");
        assert_eq!(
            aws.builder.get_config_value(&Key::StsEndpoint).unwrap(),
            "https://sts-fips.us-east-2.api.aws"
        );
    }
}
