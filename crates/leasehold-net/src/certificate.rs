//! Explains why a server's certificate was refused.

use leasehold_core::StoreErrorKind;

/// What to tell the user if an error message contains any of the patterns.
struct Advice {
    patterns: &'static [&'static str],
    text: &'static str,
}

/// Error names of rustls, and the advice for each. Unlike some other clients, rustls accepts only X.509
/// version 3, and refuses a CA certificate as a server certificate.
const ADVICE: &[Advice] = &[
    Advice {
        patterns: &["UnsupportedCertVersion"],
        text: "it has X.509 version 1, the default of `openssl x509 -req`, but version 3 is needed: sign it \
               again with `-extfile FILE`, and in FILE `subjectAltName=DNS:HOST`",
    },
    Advice {
        patterns: &["CaUsedAsEndEntity"],
        text: "it is the certificate of an authority, not of a server; let that authority sign one for the \
               server, or create it again with `-addext basicConstraints=critical,CA:FALSE`",
    },
    Advice {
        patterns: &["UnknownIssuer"],
        text: "it is signed by an unknown authority; name that authority's certificate in the address, or \
               install it on this host",
    },
    Advice {
        patterns: &["NotValidForName", "not valid for name"],
        text: "it is for another host name; use that name in the address, or create a certificate for this \
               name",
    },
    Advice {
        patterns: &["NotValidYet", "not valid yet"],
        text: "it is not valid yet; check the clocks of this host and of the authority that signed it",
    },
    Advice {
        patterns: &["Expired", "certificate expired"],
        text: "it has expired; renew it at the server, or correct the clock of this host",
    },
];

/// Turns a TLS client's error message into an error with advice. Returns `None` if the message reports
/// neither an invalid server certificate nor a server without TLS.
#[must_use]
pub fn untrusted(message: &str) -> Option<StoreErrorKind> {
    // The server has answered in plain text. A closed connection does not count here, because the server may
    // be restarting.
    if ["does not support TLS", "InvalidContentType"].iter().any(|pattern| message.contains(pattern)) {
        let reason =
            "it has none, because it does not support TLS; enable it there, or use an address without TLS";
        return Some(StoreErrorKind::Untrusted(reason.into()));
    }
    if !message.contains("invalid peer certificate") {
        return None;
    }
    let advice = ADVICE.iter().find(|advice| advice.patterns.iter().any(|pattern| message.contains(pattern)));
    let reason = advice.map_or("the error of the TLS library gives the reason", |advice| advice.text);
    Some(StoreErrorKind::Untrusted(reason.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_advice_only_for_server_certificate_errors() {
        for (message, advice) in [
            ("invalid peer certificate: UnknownIssuer", "that authority's certificate"),
            ("x: invalid peer certificate: Other(OtherError(UnsupportedCertVersion))", "-extfile"),
            ("invalid peer certificate: Other(OtherError(CaUsedAsEndEntity))", "CA:FALSE"),
            (
                "invalid peer certificate: certificate not valid for name \"a\"; certificate is only valid for b",
                "another host",
            ),
            ("invalid peer certificate: certificate expired: verification time 7", "renew it"),
            ("invalid peer certificate: Revoked", "gives the reason"),
        ] {
            let kind = untrusted(message).map(|kind| kind.to_string()).unwrap_or_default();
            assert!(kind.contains(advice), "{message}: {kind}");
        }
        assert_eq!(untrusted("received fatal alert: UnknownCA"), None);
    }
}
