//! Finds the credentials for the cluster, and the address of its API server.

use super::Config;
use http::{HeaderValue, header::USER_AGENT};
use kube::config::{AuthInfo, Context, KubeConfigOptions, Kubeconfig, KubeconfigError};
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, MAX_FILE_BYTES, read_file, refuse, variable},
};
use std::{
    env, io,
    path::{Path, PathBuf},
};

/// The round trips that a new connection takes: one for TCP, and one for TLS.
const HANDSHAKE_ROUND_TRIPS: u32 = 2;
const HTTPS_PORT: u16 = 443;

/// Loads the client configuration as `kubectl` does: from the kubeconfig, or in a pod without one from its
/// service account.
pub(crate) async fn load_client_config(config: &Config) -> Result<kube::Config, StoreErrorKind> {
    let is_explicit = config.kubeconfig.is_some() || config.context.is_some();
    let allow_in_cluster = !is_explicit && variable("KUBERNETES_SERVICE_HOST").is_some();
    let kubeconfig = load_kubeconfig(config, allow_in_cluster).or_else(refuse_kubeconfig)?;
    let current_context = kubeconfig.current_context.as_ref().filter(|name| !name.is_empty());
    let mut client_config = match config.context.as_ref().or(current_context).cloned() {
        None if allow_in_cluster => from_service_account()?,
        context => from_context(config, kubeconfig, context, allow_in_cluster).await?,
    };

    client_config.connect_timeout = Some(config.limits.connect(HANDSHAKE_ROUND_TRIPS));
    client_config
        .headers
        .push((USER_AGENT, HeaderValue::from_static(concat!("leasehold/", env!("CARGO_PKG_VERSION")))));
    if let Some(namespace) = &config.namespace {
        client_config.default_namespace.clone_from(namespace);
    }
    Ok(client_config)
}

/// Merges the kubeconfig files. Missing files are skipped if at least one exists, or if `allow_in_cluster`
/// permits a fallback to the pod's service account.
fn load_kubeconfig(config: &Config, allow_in_cluster: bool) -> Result<Kubeconfig, KubeconfigError> {
    let mut paths: Vec<PathBuf> = match (&config.kubeconfig, variable("KUBECONFIG")) {
        (Some(path), _) => vec![path.clone()],
        (None, Some(paths)) => env::split_paths(&paths).collect(),
        (None, None) => env::home_dir().map(|home| home.join(".kube/config")).into_iter().collect(),
    };
    if allow_in_cluster || paths.iter().any(|path| path.exists()) {
        paths.retain(|path| path.exists());
    }
    paths.iter().try_fold(Kubeconfig::default(), |merged, path| merged.merge(read_kubeconfig(path)?))
}

fn read_kubeconfig(path: &Path) -> Result<Kubeconfig, KubeconfigError> {
    match path.metadata() {
        // `read_from` also resolves the relative paths in the file.
        Ok(file) if file.is_file() && file.len() <= MAX_FILE_BYTES => Kubeconfig::read_from(path),
        _ => {
            // kube would read a pipe or an oversized file without a limit, so `read_file` reads those.
            let read_error = |problem| KubeconfigError::ReadConfig(io::Error::other(problem), path.into());
            Kubeconfig::from_yaml(&read_file(path).map_err(read_error)?)
        }
    }
}

/// Refuses oversized certificates, keys and token files, which kube would read whole.
fn check_file_sizes(kubeconfig: &Kubeconfig, context: &Context) -> Result<(), StoreErrorKind> {
    let clusters = kubeconfig
        .clusters
        .iter()
        .filter(|entry| entry.name == context.cluster)
        .flat_map(|entry| &entry.cluster);
    let users = kubeconfig
        .auth_infos
        .iter()
        .filter(|entry| Some(&entry.name) == context.user.as_ref())
        .flat_map(|entry| &entry.auth_info);
    let ca_files = clusters.map(|cluster| &cluster.certificate_authority);
    let user_files = users.flat_map(|user| [&user.client_certificate, &user.client_key, &user.token_file]);

    let is_too_large =
        |path: &&String| Path::new(path).metadata().is_ok_and(|file| file.len() > MAX_FILE_BYTES);
    match user_files.chain(ca_files).flatten().find(is_too_large) {
        Some(path) => {
            refuse(format!("{path}, which the kubeconfig names, has more than {} MiB", MAX_FILE_BYTES >> 20))
        }
        None => Ok(()),
    }
}

/// Builds the client configuration from the pod's service account. `POD_NAMESPACE` overrides the account's
/// namespace.
fn from_service_account() -> Result<kube::Config, StoreErrorKind> {
    let mut client_config = kube::Config::incluster().or_else(|error| {
        refuse(format!(
            "this pod has no service account token for its cluster: {error}; check \
             automountServiceAccountToken in its manifest"
        ))
    })?;

    if let Some(namespace) = variable("POD_NAMESPACE") {
        client_config.default_namespace = namespace;
    }
    Ok(client_config)
}

/// Builds the client configuration from the kubeconfig's context `name`, and corrects it where kube differs
/// from `kubectl`.
///
/// `allow_in_cluster` means that this process runs in a pod, and that the address names neither a kubeconfig
/// nor a context. The context or the address must then name a namespace.
async fn from_context(
    config: &Config,
    kubeconfig: Kubeconfig,
    name: Option<String>,
    allow_in_cluster: bool,
) -> Result<kube::Config, StoreErrorKind> {
    let context = kubeconfig.contexts.iter().find(|context| Some(&context.name) == name.as_ref());
    let context = context.and_then(|entry| entry.context.clone()).unwrap_or_default();
    check_file_sizes(&kubeconfig, &context)?;

    let cluster = kubeconfig.clusters.iter().find(|cluster| cluster.name == context.cluster);
    let has_proxy_url = cluster.and_then(|entry| entry.cluster.as_ref()?.proxy_url.as_ref()).is_some();
    let options = KubeConfigOptions { context: name, ..KubeConfigOptions::default() };
    let mut client_config =
        kube::Config::from_custom_kubeconfig(kubeconfig, &options).await.or_else(refuse_kubeconfig)?;

    // `kubectl` refuses this combination too.
    if client_config.accept_invalid_certs && client_config.root_cert.is_some() {
        return refuse(
            "the kubeconfig has insecure-skip-tls-verify beside a certificate authority, which would not be \
             used: remove one",
        );
    }

    trim_token_file(&mut client_config.auth_info)?;

    let has_namespace = config.namespace.is_some() || context.namespace.is_some_and(|name| !name.is_empty());
    if allow_in_cluster && !has_namespace {
        return refuse(
            "the context of the kubeconfig names no namespace, so a pod would use its own namespace, and \
             other hosts `default`: write kubernetes:NAMESPACE",
        );
    }

    adjust_proxy(&mut client_config, has_proxy_url)?;
    Ok(client_config)
}

/// Replaces a token file by its trimmed content if it has white space, such as a final newline, which kube
/// would send as part of the token. Any other file is left to kube, which reads it again each minute.
fn trim_token_file(user: &mut AuthInfo) -> Result<(), StoreErrorKind> {
    if user.token.is_some() {
        return Ok(());
    }
    let Some(path) = &user.token_file else { return Ok(()) };
    let text =
        read_file(Path::new(path)).or_else(|problem| refuse(format!("the tokenFile {path} {problem}")))?;
    let token = text.trim();
    leasehold_core::internal::text::check(token)
        .or_else(|problem| refuse(format!("the tokenFile {path} {problem}")))?;
    let has_only_token = Path::new(path).metadata().is_ok_and(|file| file.len() == token.len() as u64);
    if !has_only_token {
        user.token = Some(token.into());
        user.token_file = None;
    }
    Ok(())
}

/// Removes a proxy that `kubectl` would not use, and refuses an unsupported one. `has_proxy_url` is whether
/// the proxy comes from the kubeconfig, as opposed to `HTTPS_PROXY`.
fn adjust_proxy(client_config: &mut kube::Config, has_proxy_url: bool) -> Result<(), StoreErrorKind> {
    // As in `kubectl`, HTTPS_PROXY applies neither to loopback addresses nor to plain HTTP.
    let server = Host::parse(client_config.cluster_url.host().unwrap_or_default(), HTTPS_PORT, "");
    let is_loopback = server.is_ok_and(|host| host.is_loopback());
    let is_plain = client_config.cluster_url.scheme_str() == Some("http");
    if !has_proxy_url && (is_loopback || is_plain) {
        client_config.proxy_url = None;
    }

    // This is checked here, because kube's error would show the proxy's password.
    if client_config
        .proxy_url
        .as_ref()
        .is_some_and(|proxy| !matches!(proxy.scheme_str(), Some("http" | "https")))
    {
        let setting = if has_proxy_url { "proxy-url in the kubeconfig" } else { "HTTPS_PROXY" };
        return refuse(format!(
            "{setting} must begin with http:// or https://; other proxies are not supported"
        ));
    }
    Ok(())
}

fn refuse_kubeconfig<T>(error: KubeconfigError) -> Result<T, StoreErrorKind> {
    refuse(format!("the kubeconfig cannot be used: {}", describe_error(&error)))
}

/// Describes an error without quoting the kubeconfig, which contains secrets.
fn describe_error(error: &KubeconfigError) -> String {
    match error {
        KubeconfigError::Parse(_) => {
            "it is not a valid kubeconfig in YAML; `kubectl config view` shows the error".into()
        }
        KubeconfigError::CurrentContextNotSet => {
            "it has no current context; name one with ?context=… in the address (`kubectl config \
             get-contexts` lists them)"
                .into()
        }
        KubeconfigError::LoadContext(context) => {
            format!("it has no context {context:?}; `kubectl config get-contexts` lists them")
        }
        KubeconfigError::ReadConfig(error, path) => {
            format!("{}: {error}; name another one with ?kubeconfig=… in the address", path.display())
        }
        error => error.to_string(),
    }
}
