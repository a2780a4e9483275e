//! The way to one member.

use hyper_util::client::legacy::connect::HttpConnector;
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, refuse},
};
use leasehold_net::{Connector, TlsClient};
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::ServiceExt;

/// The settings for a connection to a member, with the certificates as they were when it was made.
pub(crate) struct Route {
    pub(super) endpoint: Endpoint,
    connector: Connector,
    uri: Uri,
}

impl Route {
    pub(super) fn new(member: &Host, mut tls: Option<TlsClient>) -> Result<Self, StoreErrorKind> {
        let uri = |scheme| {
            let uri = format!("{scheme}://{member}").parse::<Uri>();
            uri.or_else(|_| refuse("a host in the address is not a valid name or IP address"))
        };
        // With `https`, the endpoint would encrypt a second time.
        let (plain, uri) = (uri("http")?, uri(if tls.is_some() { "https" } else { "http" })?);
        if let Some(tls) = &mut tls {
            tls.protocol = Some("h2");
        }
        let connector = leasehold_net::connector(HttpConnector::new(), tls.as_ref())?;
        Ok(Self { endpoint: Endpoint::from(plain).origin(uri.clone()), connector, uri })
    }

    pub(crate) async fn connect(self) -> Result<Channel, Error> {
        let Self { endpoint, connector, uri } = self;
        Box::pin(endpoint.connect_with_connector(connector.map_request(move |_: Uri| uri.clone()))).await
    }
}
