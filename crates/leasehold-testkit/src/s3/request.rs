//! A minimal S3 client, which sends signed requests as the test server's administrator.

use super::S3;
use crate::steps::PATIENCE;
use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::SystemTime,
};

/// Sends a request, and returns the response with its headers. Any status other than 2xx is an error.
///
/// `service` is the AWS service to sign for, such as `s3`. `target` is the percent-encoded path and query.
pub(super) fn send(
    server: SocketAddr,
    service: &str,
    method: &str,
    target: &str,
    body: &str,
) -> io::Result<String> {
    let mut connection = TcpStream::connect(server)?;
    connection.set_read_timeout(Some(PATIENCE))?;
    let content_type = if service == "iam" { "application/x-www-form-urlencoded" } else { "text/plain" };
    // S3 takes the rules of a lifecycle only with a checksum.
    let checksum = if target.ends_with("?lifecycle") {
        format!("x-amz-checksum-sha256: {}\r\n", STANDARD.encode(Sha256::digest(body)))
    } else {
        String::new()
    };
    let request = format!(
        "{method} {target} HTTP/1.1\r\n{}{checksum}Content-Type: {content_type}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        signed_headers(server, service, method, target, body),
        body.len(),
    );
    connection.write_all(request.as_bytes())?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    if response.starts_with("HTTP/1.1 2") { Ok(response) } else { Err(io::Error::other(response)) }
}

/// Returns the headers that authenticate a request with AWS Signature Version 4.
fn signed_headers(server: SocketAddr, service: &str, method: &str, target: &str, body: &str) -> String {
    const HEADER_NAMES: &str = "host;x-amz-content-sha256;x-amz-date";
    #[expect(clippy::disallowed_methods, reason = "a signature carries the time of day")]
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");

    // Hash the canonical request.
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let body_hash = hex::encode(Sha256::digest(body));
    let headers = format!("host:{server}\nx-amz-content-sha256:{body_hash}\nx-amz-date:{now}\n");
    let canonical_request =
        [method, path, &canonical_query(query), &headers, HEADER_NAMES, &body_hash].join("\n");
    let request_hash = hex::encode(Sha256::digest(canonical_request));

    // Derive the signing key from the scope, and sign that hash.
    let date = &now[.."YYYYMMDD".len()];
    let scope = format!("{date}/us-east-1/{service}/aws4_request");
    let mut key = format!("AWS4{}", S3::SECRET).into_bytes();
    for part in scope.split('/') {
        key = hmac_sha256(&key, part);
    }
    let signature =
        hex::encode(hmac_sha256(&key, &["AWS4-HMAC-SHA256", &now, &scope, &request_hash].join("\n")));
    format!(
        "{}Authorization: AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={HEADER_NAMES}, Signature={signature}\r\n",
        headers.replace('\n', "\r\n"),
        S3::KEY_ID,
    )
}

/// Sorts the parameters of a query, and writes each as `name=value`, even if it has no value.
fn canonical_query(query: &str) -> String {
    let mut pairs: Vec<_> =
        query.split_terminator('&').map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
    pairs.sort_unstable();
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}

fn hmac_sha256(key: &[u8], text: &str) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("a key may have any length");
    mac.chain_update(text).finalize().into_bytes().to_vec()
}
