//! Completes an address from the environment variables of `etcdctl`.

use super::members::{Endpoints, Transport, parse_endpoints};
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, Login, Parameters, Secret, refuse, secret_variable, variable},
};

/// Each address parameter that names a TLS file, with the environment variable for the same file.
const TLS_FILE_VARIABLES: [(&str, &str); 3] =
    [("ca", "ETCDCTL_CACERT"), ("cert", "ETCDCTL_CERT"), ("key", "ETCDCTL_KEY")];

/// Reads the members from `ETCDCTL_ENDPOINTS`. If none has a scheme, [`asks_for_tls`] decides whether TLS is
/// used.
pub(super) fn endpoints() -> Result<Endpoints, StoreErrorKind> {
    if variable("ETCDCTL_DISCOVERY_SRV").is_some() {
        return refuse("ETCDCTL_DISCOVERY_SRV is not supported: write etcd://HOST:PORT,HOST:PORT");
    }
    let Some(list) = variable("ETCDCTL_ENDPOINTS") else {
        return refuse("the address names no host: write etcd://HOST:PORT, or set ETCDCTL_ENDPOINTS");
    };
    let Ok(mut parsed) = parse_endpoints(&list) else {
        return refuse(
            "ETCDCTL_ENDPOINTS must be a list of HOST:PORT, all with http:// or all with https://",
        );
    };
    if parsed.transport.is_none() && asks_for_tls() {
        parsed.transport = Some(Transport::Tls);
    }
    Ok(parsed)
}

/// Whether the environment names a TLS file, or sets `ETCDCTL_INSECURE_TRANSPORT` to false.
fn asks_for_tls() -> bool {
    let has_tls_file = TLS_FILE_VARIABLES.iter().any(|(_, name)| variable(name).is_some());
    // `etcdctl` is written in Go, which accepts `false`, `False`, `FALSE`, `f`, `F` and `0` for false.
    let is_false = |value: String| value.starts_with(['f', 'F', '0']);
    has_tls_file || variable("ETCDCTL_INSECURE_TRANSPORT").is_some_and(is_false)
}

/// Adds the TLS settings and the login that the address lacks, unless the environment describes another
/// cluster. `members` and `is_encrypted` are those of the address.
pub(super) fn fill(members: &[Host], is_encrypted: bool, parameters: &mut Parameters, login: &mut Login) {
    if !env_applies_to(members, is_encrypted) {
        return;
    }
    if is_encrypted {
        fill_tls(parameters);
    }
    fill_login(login);
}

/// Whether the variables are meant for the cluster with these members.
///
/// If `ETCDCTL_ENDPOINTS` is set, it must name at least one of them, and must not require TLS unless the
/// address uses it. That keeps the password from being sent to an unrelated cluster, or without the required
/// encryption.
fn env_applies_to(members: &[Host], is_encrypted: bool) -> bool {
    if variable("ETCDCTL_ENDPOINTS").is_none() {
        // The variables are not tied to any cluster.
        return true;
    }
    let Ok(from_env) = endpoints() else { return false };
    if from_env.requires_tls() && !is_encrypted {
        return false;
    }
    from_env.members.iter().any(|env_member| members.iter().any(|member| member.is_same(env_member)))
}

/// Adds the TLS parameters that the address lacks.
fn fill_tls(parameters: &mut Parameters) {
    let address_has_ca = parameters.has("ca");
    for (parameter, variable_name) in TLS_FILE_VARIABLES {
        parameters.or_variable(parameter, variable_name);
    }
    // An address that names a CA asks for verification, so no variable may turn verification off.
    if !address_has_ca {
        parameters.or_variable("skip_verify", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY");
    }
}

/// Adds the user or the password that `login` lacks, but only if it then has both.
fn fill_login(login: &mut Login) {
    let from_env = read_login();
    if let (Some(address_user), Some(env_user)) = (&login.user, &from_env.user)
        && address_user != env_user
    {
        // The password in the environment belongs to another user.
        return;
    }
    let user = login.user.clone().or(from_env.user);
    let password = login.password.clone().or(from_env.password);
    if user.is_some() && password.is_some() {
        *login = Login { user, password };
    }
}

/// Reads the login of `etcdctl`. If `ETCDCTL_PASSWORD` is unset, `ETCDCTL_USER` may be `USER:PASSWORD`.
fn read_login() -> Login {
    let user_variable = secret_variable("ETCDCTL_USER");
    let password_variable = secret_variable("ETCDCTL_PASSWORD");
    if password_variable.is_none()
        && let Some(text) = &user_variable
        && let Some((user, password)) = text.split_once(':')
    {
        return Login { user: Some(user.to_owned()), password: Some(Secret::new(password)) };
    }
    Login { user: user_variable, password: password_variable.map(Secret::new) }
}
