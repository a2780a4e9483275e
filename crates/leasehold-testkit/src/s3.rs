//! Starts a real S3-compatible server for tests, normally MinIO.
//!
//! ```no_run
//! # async fn test() -> Result<(), leasehold_testkit::server::StartError> {
//! use leasehold_testkit::s3::S3;
//!
//! let server = S3::start().await?;
//! let (endpoint, bucket) = (server.url(), S3::BUCKET);
//! # Ok(())
//! # }
//! ```

mod ignoring;
mod minio;
mod moto;
mod request;

use crate::server::{Server, StartError};
use ignoring::HeaderFilter;
use std::{io, net::SocketAddr, ops::Deref};

/// A policy that also allows unsigned requests.
const PUBLIC_POLICY: &str = concat!(
    r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:*","#,
    "\n    ",
    r#""Resource": ["arn:aws:s3:::leasehold", "arn:aws:s3:::leasehold/*"]}]}"#,
);

/// The credentials of a user.
#[derive(Debug, Clone)]
pub struct Keys {
    /// The value for `AWS_ACCESS_KEY_ID`.
    pub id: String,
    /// The value for `AWS_SECRET_ACCESS_KEY`.
    pub secret: String,
}

/// A running server that starts with one empty bucket. It accepts requests signed with [`Self::KEY_ID`] and
/// [`Self::SECRET`], and unsigned ones until [`Self::user`] is called.
#[derive(Debug)]
pub struct S3 {
    server: Server,
    /// The proxy that drops a header, if the server was started with [`Self::ignoring`].
    proxy: Option<HeaderFilter>,
    /// Whether the server is the simulator moto, and not MinIO.
    is_moto: bool,
}

impl S3 {
    /// The bucket that is there from the start.
    pub const BUCKET: &str = "leasehold";
    /// The administrator's `AWS_ACCESS_KEY_ID`.
    pub const KEY_ID: &str = "administrator";
    /// The administrator's `AWS_SECRET_ACCESS_KEY`.
    pub const SECRET: &str = "secret-of-the-administrator";

    /// Starts the server, and creates the bucket [`Self::BUCKET`].
    ///
    /// The server is normally the [program](crate::needs::program) `minio`. The simulator moto is used
    /// instead if:
    ///
    /// - `LEASEHOLD_MOTO` names a directory with moto's Python packages; or
    /// - MinIO is not installed and moto is.
    ///
    /// # Errors
    /// [`StartError`] if the server did not start.
    pub async fn start() -> Result<Self, StartError> {
        let is_moto = moto::should_replace_minio();
        let server = if is_moto { moto::start().await? } else { minio::start().await? };
        let s3 = Self { server, proxy: None, is_moto };
        // Create the bucket, and open it to unsigned requests.
        s3.ask("PUT", "", "")?;
        s3.ask("PUT", "?policy", PUBLIC_POLICY)?;
        Ok(s3)
    }

    /// As [`Self::start`], but the server ignores one header of its requests, such as `If-Match`, as some
    /// services do. The header must not be part of a signature.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn ignoring(header: &str) -> Result<Self, StartError> {
        let s3 = Self::start().await?;
        Ok(Self { proxy: Some(HeaderFilter::start(s3.addr(), header)?), ..s3 })
    }

    /// Returns the address to which clients connect.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.proxy.as_ref().map_or_else(|| self.server.addr(), |proxy| proxy.addr)
    }

    /// Returns the `s3://` URL that opens a lease store in the bucket. For the endpoint, see [`Self::url`].
    #[must_use]
    pub fn address(&self) -> String {
        format!("s3://{}/leasehold?endpoint={}&sign=no", Self::BUCKET, self.url())
    }

    /// Sends a blocking request as the administrator, and returns the response including its headers. The
    /// request is not affected by [`Self::ignoring`].
    ///
    /// `what` is a percent-encoded path relative to the bucket. It names an object, such as
    /// `/leasehold/lease/feed`, or a subresource, such as `?versioning`.
    ///
    /// # Errors
    /// If the server does not answer, or refuses.
    pub fn ask(&self, method: &str, what: &str, body: &str) -> io::Result<String> {
        request::send(self.server.addr(), "s3", method, &format!("/{}{what}", Self::BUCKET), body)
    }

    /// Creates a user with this policy, and makes the server refuse unsigned requests from now on.
    ///
    /// With MinIO, this needs its client `mc`. With moto, the user cannot list objects.
    ///
    /// # Errors
    /// If the server does not answer, or refuses.
    pub fn user(&self, policy: &str) -> io::Result<Keys> {
        if self.is_moto {
            return moto::create_user(&self.server, policy);
        }
        self.ask("DELETE", "?policy", "")?;
        minio::create_user(&self.server, policy)
    }

    /// Returns the URL of the S3 endpoint.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.addr())
    }
}

/// There is no `DerefMut`: the server can be paused but not restarted, because a service like S3 never
/// restarts as a whole.
impl Deref for S3 {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}
