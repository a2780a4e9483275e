//! Runs the credential plugin that a kubeconfig names with `exec`.
//!
//! This is not left to `kube`, which would run the plugin three times for each client, and make a request
//! wait while it refreshes the token.

use base64::{Engine, prelude::BASE64_STANDARD};
use k8s_openapi::jiff::Timestamp;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use leasehold_net::LOGIN as LOGIN_TIMEOUT;
use serde::Deserialize;
use serde_json::json;
use std::{
    io::{self, IsTerminal, Read},
    process::{Command, Stdio},
    thread,
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};

/// The most bytes that a plugin may print.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// How often a running plugin is checked for its exit.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The output of a plugin, as defined by `client.authentication.k8s.io`.
#[derive(Deserialize)]
struct ExecCredential {
    status: Status,
}

/// A bearer token, a PEM certificate with its key, or both, and their expiry in RFC 3339 format.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    expiration_timestamp: Option<String>,
}

/// Runs the `exec` plugin of a kubeconfig user, and replaces it with the credentials that it prints. If the
/// user already has a token or password, the plugin is removed without being run.
///
/// The plugin may read from the terminal only if `is_first_login` is set.
///
/// Returns the lifetime of the credentials, which is `Duration::MAX` if they do not expire. Returns `None` if
/// the lifetime is unknown, because no plugin was run or the expiry is in the past.
///
/// An error quotes neither arguments nor output, which may contain secrets.
pub(crate) async fn resolve(user: &mut AuthInfo, is_first_login: bool) -> Result<Option<Duration>, String> {
    let has_other_credentials = user.token.is_some() || user.token_file.is_some() || user.password.is_some();
    let Some(exec) = user.exec.take() else { return Ok(None) };
    if has_other_credentials {
        return Ok(None);
    }

    let program = exec.command.as_deref().unwrap_or_default();
    let describe_failure =
        |problem: &str| format!("cannot get the credentials: the kubeconfig's program `{program}` {problem}");
    let output = run_in_thread(build_command(program, &exec, is_first_login))
        .await
        .map_err(|problem| describe_failure(&problem))?;
    let credential = serde_saphyr::from_slice(&output);
    let ExecCredential { status } =
        credential.map_err(|_| describe_failure("printed no ExecCredential with a status"))?;

    if let (Some(certificate), Some(key)) = (status.client_certificate_data, status.client_key_data) {
        user.client_certificate_data = Some(BASE64_STANDARD.encode(certificate));
        user.client_key_data = Some(BASE64_STANDARD.encode(key).into());
    } else if status.token.is_none() {
        return Err(describe_failure("printed neither a token nor a certificate with its key"));
    }
    user.token = status.token.map(Into::into);

    let Some(expiry) = status.expiration_timestamp else { return Ok(Some(Duration::MAX)) };
    let expiry: Timestamp =
        expiry.parse().map_err(|_| describe_failure("printed an invalid expirationTimestamp"))?;
    // An expiry in the past may mean that this host's clock is wrong, so try the credentials anyway.
    Ok(expiry.duration_since(Timestamp::now()).try_into().ok())
}

/// Builds the plugin's command, which receives its request in `KUBERNETES_EXEC_INFO`.
fn build_command(program: &str, exec: &ExecConfig, is_first_login: bool) -> Command {
    let may_interact = exec.interactive_mode != Some(ExecInteractiveMode::Never);
    // Only the first login may prompt. Later, the application uses the terminal.
    let is_interactive = may_interact && is_first_login && io::stdin().is_terminal();
    let mut info = json!({
        "apiVersion": exec.api_version,
        "kind": "ExecCredential",
        "spec": { "interactive": is_interactive },
    });
    if exec.provide_cluster_info {
        info["spec"]["cluster"] = json!(exec.cluster);
    }

    let inherit_if = |inherits| if inherits { Stdio::inherit() } else { Stdio::null() };
    let mut command = Command::new(program);
    command.args(exec.args.iter().flatten());
    for variable in exec.env.iter().flatten() {
        if let (Some(name), Some(value)) = (variable.get("name"), variable.get("value")) {
            command.env(name, value);
        }
    }
    command.env("KUBERNETES_EXEC_INFO", info.to_string());
    command.stdin(inherit_if(is_interactive)).stdout(Stdio::piped()).stderr(inherit_if(may_interact));
    command
}

/// Runs the command, and returns its output. This uses a thread of its own, because a runtime that shuts down
/// waits for its blocking tasks.
async fn run_in_thread(mut command: Command) -> Result<Vec<u8>, String> {
    let (output_tx, output_rx) = oneshot::channel();
    thread::spawn(move || {
        let output = run(&mut command, || output_tx.is_closed());
        output_tx.send(output).ok();
    });
    match timeout(LOGIN_TIMEOUT, output_rx).await {
        Ok(Ok(output)) => output,
        _ => Err(format!("did not end within {LOGIN_TIMEOUT:?}")),
    }
}

/// Blocks until the command exits, and returns its output. Kills it once `is_abandoned` returns `true`.
fn run(command: &mut Command, is_abandoned: impl Fn() -> bool) -> Result<Vec<u8>, String> {
    let mut child = command.spawn().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => "cannot be started: it is not installed, or not on PATH".to_owned(),
        kind => format!("cannot be started: {kind}"),
    })?;

    // Another thread reads the output, so that a full pipe cannot block the plugin.
    let stdout = child.stdout.take();
    let reader = thread::spawn(move || {
        let mut output = Vec::new();
        stdout?.take(MAX_OUTPUT_BYTES + 1).read_to_end(&mut output).ok()?;
        if output.len() as u64 > MAX_OUTPUT_BYTES { None } else { Some(output) }
    });

    while matches!(child.try_wait(), Ok(None)) {
        if is_abandoned() {
            child.kill().ok();
        }
        thread::sleep(EXIT_POLL_INTERVAL);
    }

    let status = child.wait().map_err(|error| format!("cannot be waited for: {error}"))?;
    let output = reader.join().ok().flatten().ok_or("printed more than 1 MiB")?;
    if status.success() {
        Ok(output)
    } else {
        Err(format!("failed ({status}); `kubectl get lease` shows the reason"))
    }
}
