//! Explains why a server cannot be reached.

/// What to tell the user if an error message contains any of the patterns.
struct Advice {
    patterns: &'static [&'static str],
    text: &'static str,
}

/// Error messages from the OS, the TLS library and client libraries, with advice for each. The first match
/// wins. Windows translates its messages, so its errors are recognised by their numbers.
const ADVICE: &[Advice] = &[
    Advice {
        patterns: &["failed to lookup address", "(os error 11001)"],
        text: "the host name cannot be resolved; check the name, and the DNS settings of this host",
    },
    Advice {
        patterns: &["Connection refused", "(os error 10061)"],
        text: "connection refused; check the port, and that the server is running and listens on this \
               address",
    },
    Advice {
        patterns: &["No route to host", "Network is unreachable"],
        text: "there is no route to the host; check its address, and the network of this host",
    },
    Advice {
        patterns: &["timed out"],
        text: "no answer in time; check the address, the firewalls between, and whether the server is \
               overloaded",
    },
    Advice {
        patterns: &["No such file or directory"],
        text: "the socket does not exist; check its path, and that the server is running",
    },
    Advice {
        patterns: &["Permission denied"],
        text: "no permission to use this socket; check the permissions of the socket and its directory",
    },
    Advice {
        patterns: &["CertificateRequired"],
        text: "the server requires a client certificate; name one and its key in the address",
    },
    Advice {
        patterns: &["fatal alert: UnknownCA", "fatal alert: BadCertificate", "fatal alert: Certificate"],
        text: "the server does not accept the client certificate, or got none; name one that has not \
               expired, and is signed by an authority the server trusts",
    },
    Advice { patterns: &["does not support TLS", "InvalidContentType"], text: "it answered in plain text" },
    Advice {
        patterns: &["tls handshake eof"],
        text: "the server hung up in the handshake: it is restarting, or does not support TLS, and needs an \
               address without it",
    },
    Advice {
        // "roken pipe" matches both "Broken pipe" and "broken pipe".
        patterns: &["reset by peer", "roken pipe", "connection closed", "bytes remaining on stream"],
        text: "the server closed the connection; it is restarting, accepts only encrypted connections, wants \
               a client certificate, or is not the kind of server that the address says",
    },
];

/// Replaces a client's connection error by its likely cause and, in most cases, a remedy. A message that is
/// not recognised, or that concerns a proxy, is returned unchanged.
#[must_use]
pub fn unreachable(message: String) -> String {
    // Keep a proxy's error as it is, because the advice would wrongly blame the server.
    if message.contains("the proxy ") {
        return message;
    }
    let advice = ADVICE.iter().find(|advice| advice.patterns.iter().any(|pattern| message.contains(pattern)));
    advice.map_or(message, |advice| advice.text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explains_known_errors_and_passes_others_through() {
        for (message, expected) in [
            ("error connecting to server: No route to host (os error 113)", "there is no route"),
            ("connecting - Io: Connection refused (os error 111)", "connection refused; check"),
            ("received fatal alert: CertificateRequired", "requires a client certificate"),
            ("received fatal alert: CertificateExpired", "does not accept the client certificate"),
            ("FATAL: the database system is starting up", "FATAL: the database system is starting up"),
        ] {
            let explanation = unreachable(message.to_owned());
            assert!(explanation.contains(expected), "{message}: {explanation}");
        }
    }
}
