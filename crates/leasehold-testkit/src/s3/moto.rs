//! Starts moto as the S3 server of a test, where it is set up in place of MinIO. moto is a simulator that
//! accepts any credentials until [`create_user`] is called.

use super::{Keys, request};
use crate::{
    needs,
    server::{Ready, Recipe, Server, StartError, output},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::{env, io, path::Path, process::Command};

/// The environment variable that names a folder with moto's Python packages.
const MOTO_PATH_VARIABLE: &str = "LEASEHOLD_MOTO";

/// Returns whether to use moto: either the environment asks for it, or it is installed and MinIO is not.
pub(super) fn should_replace_minio() -> bool {
    let is_installed = || output(Command::new("python3").args(["-c", "import moto.server"])).is_ok();
    env::var_os(MOTO_PATH_VARIABLE).is_some() || (needs::find("minio", "minio").is_none() && is_installed())
}

pub(super) async fn start() -> Result<Server, StartError> {
    let args =
        |_: &Path, port: u16| vec!["-c".into(), include_str!("server.py").into(), port.to_string().into()];
    let mut recipe = Recipe::new("python3", Ready::ErrorLine("Running on"), args);
    if let Some(packages) = env::var_os(MOTO_PATH_VARIABLE) {
        recipe.env.push(("PYTHONPATH".into(), packages));
    }
    // Keep Python from writing `.pyc` files into the folder of packages, which the test does not own.
    recipe.env.push(("PYTHONDONTWRITEBYTECODE".into(), "1".into()));
    Server::start(recipe).await
}

/// Creates a user with this policy, turns authentication on, and returns the user's credentials. The user
/// cannot list objects, because moto wrongly rejects those signatures.
pub(super) fn create_user(server: &Server, policy: &str) -> io::Result<Keys> {
    let policy = utf8_percent_encode(policy, NON_ALPHANUMERIC);
    let call_iam = |action: &str| {
        let body = format!("Version=2010-05-08&UserName=app&Action={action}");
        request::send(server.addr(), "iam", "POST", "/", &body)
    };
    call_iam("CreateUser")?;
    call_iam(&format!("PutUserPolicy&PolicyName=leases&PolicyDocument={policy}"))?;
    let response = call_iam("CreateAccessKey")?;
    let xml_field = |name: &str| {
        let (_, rest) = response.split_once(&format!("<{name}>")).unwrap_or_default();
        let (value, _) = rest.split_once('<').unwrap_or_default();
        value.to_owned()
    };
    let keys = Keys { id: xml_field("AccessKeyId"), secret: xml_field("SecretAccessKey") };
    // Turn authentication on. The body is the number of further requests that moto lets through unchecked.
    request::send(server.addr(), "moto", "POST", "/moto-api/reset-auth", "0")?;
    Ok(keys)
}
