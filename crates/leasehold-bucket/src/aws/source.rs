//! The sources of credentials that `object_store` lacks: profiles, external programs and container endpoints.

use super::{parse_url, profile::Profile};
use crate::wire::Wire;
use http::{Request, Uri, header::AUTHORIZATION};
use jiff::Timestamp;
use leasehold_core::{
    StoreErrorKind,
    driver::{
        DriverError,
        address::{Host, Secret, refuse, variable},
        root_cause,
    },
};
use object_store::{aws::AwsCredential, client::HttpService};
use serde::Deserialize;
use std::{process::Stdio, time::Duration};
use tokio::{io::AsyncReadExt, process::Command, task::spawn_blocking, time::timeout};

/// The time limit of a credential program. It is long, because the program may ask a person or a slow
/// service.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(60);
/// How much of a credential program's output is read.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// The addresses of the ECS and EKS credential agents, which may be asked over plain HTTP.
const AGENT_ADDRESSES: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];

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
    /// A program that prints credentials. Errors show `description`, because `argv` may contain secrets.
    Program { argv: Vec<String>, description: String },
    /// The URL of a container's credential endpoint, and its authorization token.
    Container(Uri, Option<Secret>),
    /// No credentials are configured, and the host's role is disabled.
    Unavailable,
}

/// The credentials that a program prints, or that an agent returns.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CredentialResponse {
    access_key_id: String,
    secret_access_key: String,
    #[serde(alias = "Token")]
    session_token: Option<String>,
    expiration: Option<String>,
}

impl Source {
    /// Returns the source that a profile configures, if any. Roles and single sign-on are delegated to the
    /// AWS CLI.
    pub(super) fn of(profile: &Profile) -> Result<Option<Self>, StoreErrorKind> {
        let name = &profile.name;
        let login_settings = ["role_arn", "sso_session", "sso_start_url", "login_session"];
        if let Some(setting) = login_settings.iter().find(|setting| profile.get(setting).is_some()) {
            let argv =
                ["aws", "configure", "export-credentials", &format!("--profile={name}")].map(str::to_owned);
            let description =
                format!("`{}` (version 2 of the AWS CLI, for the profile's {setting})", argv.join(" "));
            return Ok(Some(Self::Program { argv: argv.into(), description }));
        }

        if profile.get("aws_access_key_id").is_some() || profile.get("aws_secret_access_key").is_some() {
            return Ok(Some(Self::ProfileKeys(name.clone())));
        }

        let Some(command) = profile.get("credential_process") else { return Ok(None) };
        let description = format!("the credential_process of the AWS profile {name:?}");
        match shlex::split(&command) {
            Some(argv) if !argv.is_empty() => Ok(Some(Self::Program { argv, description })),
            _ => refuse(format!("{description} is not a command: check its quotes")),
        }
    }

    /// Returns the container credential endpoint that the environment names, if any.
    ///
    /// Without a token file, plain HTTP is accepted only for a loopback address or one of
    /// [`AGENT_ADDRESSES`]. With a token file, the host is not checked.
    pub(super) fn of_container() -> Result<Option<Self>, StoreErrorKind> {
        const URI_VARIABLE: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
        const TOKEN_FILE_VARIABLE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
        let Some(uri) = variable(URI_VARIABLE).map(|text| parse_url(URI_VARIABLE, &text)).transpose()? else {
            return Ok(None);
        };
        if let Some(path) = variable(TOKEN_FILE_VARIABLE) {
            return Ok(Some(Self::Container(uri, Some(Secret::in_file(TOKEN_FILE_VARIABLE, &path)?))));
        }

        // Only the host name is checked, so the default port is arbitrary.
        let host = Host::parse(uri.host().unwrap_or_default(), 80, URI_VARIABLE)?;
        let is_local = host.is_loopback() || AGENT_ADDRESSES.contains(&&*host.name);
        if uri.scheme_str() == Some("http") && !is_local {
            return refuse(format!(
                "{URI_VARIABLE} needs https://, unless it names this host or the agent of ECS or EKS"
            ));
        }
        Ok(Some(Self::Container(uri, variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(Secret::new))))
    }

    /// Fetches and validates fresh credentials. `wire` is the HTTP transport for a container's endpoint.
    pub(super) async fn fetch(&self, wire: &Wire) -> Result<FetchedCredential, DriverError> {
        let (response, description) = match self {
            Self::Unavailable => return Err(no_credentials_error()),
            Self::ProfileKeys(name) => (Some(read_profile_keys(name)?), "the AWS profile"),
            Self::Program { argv, description } => {
                (serde_json::from_slice(&run_program(argv, description).await?).ok(), &**description)
            }
            Self::Container(uri, token) => (
                serde_json::from_slice(&fetch_from_container(uri, token.as_ref(), wire).await?).ok(),
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            ),
        };
        // The parser's error is dropped, because it would quote the credentials.
        response
            .and_then(CredentialResponse::validate)
            .ok_or_else(|| denied(format!("{description} gave no valid credentials")))
    }
}

impl CredentialResponse {
    /// Returns `None` if the expiry is malformed, or if the key id or the token cannot be sent in a header.
    fn validate(self) -> Option<FetchedCredential> {
        let lifetime = match self.expiration {
            Some(text) => {
                let expires_at: Timestamp = text.parse().ok()?;
                // An expiry in the past gives a lifetime of zero.
                Some(Duration::try_from(expires_at.duration_since(Timestamp::now())).unwrap_or_default())
            }
            None => None,
        };
        let token = self.session_token.filter(|token| !token.is_empty());
        let is_valid = fits_a_header(&self.access_key_id) && token.as_deref().is_none_or(fits_a_header);
        if !is_valid {
            return None;
        }
        let keys = AwsCredential { key_id: self.access_key_id, secret_key: self.secret_access_key, token };
        Some(FetchedCredential { keys, lifetime })
    }
}

/// Whether the text is printable ASCII, and so is valid in an HTTP header.
pub(super) fn fits_a_header(text: &str) -> bool {
    text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}

fn read_profile_keys(name: &str) -> Result<CredentialResponse, StoreErrorKind> {
    let profile = Profile::select(Some(name.to_owned()))?;
    let get = |setting| {
        profile.get(setting).map_or_else(|| refuse(format!("the AWS profile {name:?} has no {setting}")), Ok)
    };
    Ok(CredentialResponse {
        access_key_id: get("aws_access_key_id")?,
        secret_access_key: get("aws_secret_access_key")?,
        session_token: profile.get("aws_session_token"),
        expiration: None,
    })
}

/// Runs a credential program, and returns its standard output.
async fn run_program(argv: &[String], description: &str) -> Result<Vec<u8>, DriverError> {
    let mut command = Command::new(&argv[0]);
    command.args(&argv[1..]).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    // The child is spawned from another thread, because the application may reap all children of its main
    // thread.
    let child = spawn_blocking(move || command.spawn()).await.unwrap_or_else(|error| Err(error.into()));
    let mut child = child.map_err(|error| denied(format!("{description} cannot be started: {error}")))?;

    let mut output = Vec::new();
    let exit = async {
        if let Some(stdout) = child.stdout.take() {
            stdout.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).await?;
        }
        child.wait().await
    };
    match timeout(PROGRAM_TIMEOUT, exit).await {
        Ok(Ok(status)) if !status.success() => Err(denied(format!("{description} has failed ({status})"))),
        // `wait` fails if the application has reaped the child. The exit status is then unknown, so return
        // the output, which the caller validates.
        Ok(_) => Ok(output),
        Err(_) => Err(transient_error(format!("{description} did not end within {PROGRAM_TIMEOUT:?}"))),
    }
}

/// Requests credentials from a container's endpoint, and returns the body of the response.
async fn fetch_from_container(
    uri: &Uri,
    token: Option<&Secret>,
    wire: &Wire,
) -> Result<Vec<u8>, DriverError> {
    let describe =
        |what: &str| format!("the credentials service of AWS_CONTAINER_CREDENTIALS_FULL_URI: {what}");
    let mut request = Request::get(uri);
    if let Some(token) = token {
        request = request.header(AUTHORIZATION, &*token.reveal());
    }
    let request = request
        .body(Vec::new().into())
        .map_err(|_| denied(describe("its token must be one line of ASCII")))?;

    let transport_error = |error| transient_error(describe(&root_cause(&error)));
    let response = wire.call(request).await.map_err(transport_error)?;
    match response.status().as_u16() {
        200 => Ok(response.into_body().bytes().await.map_err(transport_error)?.into()),
        408 | 429 | 500.. => Err(transient_error(describe(&response.status().to_string()))),
        _ => Err(denied(describe(&response.status().to_string()))),
    }
}

pub(super) fn no_credentials_error() -> DriverError {
    let advice = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, choose a profile with AWS_PROFILE, \
                  or give this host a role";
    denied(format!("no credentials: {advice}"))
}

pub(super) fn denied(reason: String) -> DriverError {
    DriverError::refused(StoreErrorKind::Denied).because(reason)
}

/// Returns an error of the kind `Unreachable`, so that callers retry as they do when the store is down.
pub(super) fn transient_error(reason: String) -> DriverError {
    DriverError::refused(StoreErrorKind::Unreachable).because(reason)
}
