//! Chooses among the sources of credentials that `object_store` lacks: profiles and container endpoints.

use super::{
    errors::{denied, no_credentials_error},
    profile::Profile,
    sdk,
};
use crate::wire::Wire;
use aws_config::{
    ecs::EcsCredentialsProvider, profile::ProfileFileCredentialsProvider, provider_config::ProviderConfig,
};
use aws_credential_types::Credentials;
use jiff::Timestamp;
use leasehold_core::{
    StoreErrorKind,
    driver::{DriverError, address::refuse},
    internal::text,
};
use object_store::aws::AwsCredential;
use std::time::{Duration, UNIX_EPOCH};

/// The credentials that a [`Source`] has returned.
pub(super) struct FetchedCredential {
    pub(super) keys: AwsCredential,
    /// How long the keys remain valid; `None` if they do not expire.
    pub(super) lifetime: Option<Duration>,
}

/// Where credentials come from.
#[derive(Clone)]
pub(super) enum Source {
    /// The keys in the profile of this name.
    ProfileKeys(String),
    /// The role, the single sign-on or the program of the profile of this name.
    Profile(String),
    /// The endpoint in `AWS_CONTAINER_CREDENTIALS_FULL_URI`.
    Container,
    /// No credentials are configured, and the host's role is disabled.
    Unavailable,
}

impl Source {
    /// Returns the source that a profile configures, if any.
    pub(super) fn of(profile: &Profile) -> Result<Option<Self>, StoreErrorKind> {
        let name = profile.name.clone();
        if let Some(flaw) = profile.flaw {
            return refuse(format!("the AWS profile {name:?} {flaw}"));
        }
        let has = |setting| profile.get(setting).is_some();
        for setting in
            ["aws_access_key_id", "aws_secret_access_key", "aws_session_token", "credential_process"]
        {
            text::check(&profile.get(setting).unwrap_or_default()).or_else(|malformed| {
                refuse(format!("the {setting} of the AWS profile {name:?} {malformed}"))
            })?;
        }
        if has("login_session") || (has("role_arn") && has("mfa_serial")) {
            return refuse(format!(
                "only the AWS CLI can use the login_session or mfa_serial of the AWS profile {name:?}: choose a new \
                 profile with `credential_process = aws configure export-credentials --profile {name}`"
            ));
        }

        Ok(if has("role_arn") || has("sso_session") || has("sso_start_url") {
            Some(Self::Profile(name))
        } else if has("aws_access_key_id") || has("aws_secret_access_key") {
            // As in the AWS CLI, keys come before a program. `aws-config` has the opposite order.
            Some(Self::ProfileKeys(name))
        } else if has("credential_process") {
            Some(Self::Profile(name))
        } else {
            None
        })
    }

    /// Fetches and validates fresh credentials. `wire` is the transport to the services that issue them.
    pub(super) async fn fetch(
        &self,
        config: &ProviderConfig,
        wire: &Wire,
    ) -> Result<FetchedCredential, DriverError> {
        let credentials = match self {
            Self::Unavailable => return Err(no_credentials_error()),
            Self::ProfileKeys(name) => read_profile_keys(name)?,
            Self::Profile(name) => {
                let profile = Profile::select(Some(name.clone()))?;
                let mut description = format!("the AWS profile {name:?}");
                if profile.get("sso_role_name").is_some() {
                    description += ", which may need `aws sso login`,";
                }
                let builder =
                    ProfileFileCredentialsProvider::builder().profile_name(name).profile_files(profile.files);
                sdk::fetch(&description, config, wire, |config| builder.configure(config).build()).await?
            }
            Self::Container => {
                let build =
                    |config: &ProviderConfig| EcsCredentialsProvider::builder().configure(config).build();
                sdk::fetch("AWS_CONTAINER_CREDENTIALS_FULL_URI", config, wire, build).await?
            }
        };

        let token = credentials.session_token().filter(|token| !token.is_empty());
        if !fits_a_header(credentials.access_key_id()) || !token.is_none_or(fits_a_header) {
            return Err(denied("the id of the access key and its token must be one line of ASCII".into()));
        }
        let keys = AwsCredential {
            key_id: credentials.access_key_id().into(),
            secret_key: credentials.secret_access_key().into(),
            token: token.map(Into::into),
        };
        // An expiry in the past gives a lifetime of zero.
        let now = UNIX_EPOCH + Timestamp::now().as_duration().unsigned_abs();
        let lifetime = credentials.expiry().map(|at| at.duration_since(now).unwrap_or_default());
        Ok(FetchedCredential { keys, lifetime })
    }
}

/// Whether the text is printable ASCII, and so is valid in an HTTP header.
pub(super) fn fits_a_header(text: &str) -> bool {
    text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}

fn read_profile_keys(name: &str) -> Result<Credentials, StoreErrorKind> {
    let profile = Profile::select(Some(name.to_owned()))?;
    let get = |setting| {
        profile.get(setting).map_or_else(|| refuse(format!("the AWS profile {name:?} has no {setting}")), Ok)
    };
    let token = profile.get("aws_session_token");
    Ok(Credentials::new(get("aws_access_key_id")?, get("aws_secret_access_key")?, token, None, "profile"))
}
