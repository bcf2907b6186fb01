//! The text that says why a handshake failed. Where etcd has a text for the reason, this one is the same, because
//! operators and test suites search for it.

use std::io;

use rustls::{AlertDescription, Error, InvalidMessage, PeerIncompatible};

use super::refusal::{Refusal, Refused};
use crate::logging::plain_io_error;

/// Describes an error of a TLS connection or of the socket below it.
pub fn explain(error: &io::Error) -> String {
    if let Some(Refused { refusal }) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
        return match refusal {
            Refusal::NotAllowed => format!("client certificate authentication failed: {refusal}"),
            refusal => format!("tls: failed to verify certificate: {refusal}"),
        };
    }
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error) => of_tls(error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the other side closed the connection during the TLS handshake".to_owned()
        }
        None => plain_io_error(error),
    }
}

/// Whether the error comes from TLS itself, not from the socket.
pub fn is_tls(error: &io::Error) -> bool {
    error
        .get_ref()
        .is_some_and(|inner| inner.is::<Error>() || inner.is::<Refused>())
}

fn of_tls(error: &Error) -> String {
    match error {
        Error::AlertReceived(alert) => format!("remote error: tls: {}", alert_text(*alert)),
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".to_owned(),
        // All other faults of a certificate arrive as a [`Refusal`].
        Error::InvalidCertificate(error) => format!("tls: invalid signature by the certificate's key: {error}"),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "tls: first record does not look like a TLS handshake".to_owned()
        }
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon
            | PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::Tls13RequiredForQuic
            | PeerIncompatible::SupportedVersionsExtensionRequired,
        ) => format!("tls: no TLS version or cipher suite in common: {error}"),
        other => format!("tls: {other}"),
    }
}

/// The alert's name as Go's library prints it.
fn alert_text(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::CloseNotify => "close notify",
        AlertDescription::UnexpectedMessage => "unexpected message",
        AlertDescription::BadRecordMac => "bad record MAC",
        AlertDescription::RecordOverflow => "record overflow",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::IllegalParameter => "illegal parameter",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecodeError => "error decoding message",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InsufficientSecurity => "insufficient security level",
        AlertDescription::InternalError => "internal error",
        AlertDescription::InappropriateFallback => "inappropriate fallback",
        AlertDescription::UserCanceled => "user canceled",
        AlertDescription::NoRenegotiation => "no renegotiation",
        AlertDescription::MissingExtension => "missing extension",
        AlertDescription::UnsupportedExtension => "unsupported extension",
        AlertDescription::UnrecognisedName => "unrecognized name",
        AlertDescription::BadCertificateStatusResponse => "bad certificate status response",
        AlertDescription::UnknownPSKIdentity => "unknown PSK identity",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        other => return format!("alert({})", u8::from(other)),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_etcd_has_words_for_is_said_in_them() {
        for (error, text) in [
            (
                Error::AlertReceived(AlertDescription::BadCertificate),
                "remote error: tls: bad certificate",
            ),
            (
                Error::AlertReceived(AlertDescription::CertificateRequired),
                "remote error: tls: certificate required",
            ),
            (
                Error::AlertReceived(AlertDescription::from(200)),
                "remote error: tls: alert(200)",
            ),
            (
                Error::NoCertificatesPresented,
                "tls: client didn't provide a certificate",
            ),
        ] {
            assert_eq!(explain(&io::Error::new(io::ErrorKind::InvalidData, error)), text);
        }
        let expired = Refusal::Expired {
            now: 1_700_000_000,
            not_after: 0,
        };
        for (refusal, text) in [
            (
                expired,
                "tls: failed to verify certificate: x509: certificate has expired or is not yet valid: current time \
                 2023-11-14T22:13:20Z is after 1970-01-01T00:00:00Z",
            ),
            (
                Refusal::NotAllowed,
                "client certificate authentication failed: it has none of the allowed names",
            ),
        ] {
            assert_eq!(explain(&io::Error::other(Refused { refusal })), text);
        }
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        assert_eq!(explain(&refused), "connection refused");
    }
}
