//! Starts MinIO as the S3 server of a test, and creates its users.

use super::{Keys, S3, request};
use crate::{
    needs,
    server::{Ready, Recipe, Server, StartError, output},
};
use std::{io, path::Path, process::Command};

/// Starts MinIO, and waits until its health check passes.
pub(super) async fn start() -> Result<Server, StartError> {
    let args = |dir: &Path, port| {
        let address = format!("--address=127.0.0.1:{port}");
        vec!["server".into(), address.into(), "--certs-dir=certs".into(), dir.join("data").into()]
    };
    let env = [
        ("HOME", "."),
        ("MINIO_ROOT_USER", S3::KEY_ID),
        ("MINIO_ROOT_PASSWORD", S3::SECRET),
        ("MINIO_BROWSER", "off"),
        // These two settings keep MinIO from contacting other hosts.
        ("MINIO_UPDATE", "off"),
        ("MINIO_CALLHOME_ENABLE", "off"),
        // This setting makes MinIO use small buffers.
        ("MINIO_CI_CD", "on"),
    ];
    let recipe = Recipe {
        env: env.map(|(name, value)| (name.into(), value.into())).into(),
        ..Recipe::new(needs::program("minio", "minio"), Ready::ErrorLine("API: http"), args)
    };
    let server = Server::start(recipe).await?;
    server.retry_until_ok(|| request::send(server.addr(), "s3", "GET", "/minio/health/cluster", "")).await?;
    Ok(server)
}

/// Creates a user with `policy`, an IAM policy in JSON, through MinIO's client `mc`, and returns the user's
/// credentials.
pub(super) fn create_user(server: &Server, policy: &str) -> io::Result<Keys> {
    let keys = Keys { id: "application".into(), secret: "secret-of-the-application".into() };
    std::fs::write(server.dir().join("policy.json"), policy)?;
    for admin_args in [
        ["user", "add", "test", &keys.id, &keys.secret],
        ["policy", "create", "test", "leases", "policy.json"],
        ["policy", "attach", "test", "leases", &format!("--user={}", keys.id)],
    ] {
        let mut mc = Command::new(needs::program("minio", "mc"));
        // This variable defines `test`, the alias by which the commands above name the server.
        mc.env("MC_HOST_test", format!("http://{}:{}@{}", S3::KEY_ID, S3::SECRET, server.addr()));
        output(mc.current_dir(server.dir()).env("HOME", server.dir()).arg("admin").args(admin_args))?;
    }
    Ok(keys)
}
