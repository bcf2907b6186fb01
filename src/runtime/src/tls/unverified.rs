//! A verifier that accepts any server certificate. Nothing else in the product does. It exists for `--peer-auto-tls`,
//! where each member signs its own certificate and the others have nothing to verify it by. etcd does the same. The
//! server's signature over the handshake is still checked, so it must hold the key of the certificate that it presents.

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::signature;

/// Accepts every server certificate.
#[derive(Debug)]
pub(super) struct AnyServer {
    algorithms: WebPkiSupportedAlgorithms,
}

impl AnyServer {
    pub(super) fn new(algorithms: WebPkiSupportedAlgorithms) -> Self {
        Self { algorithms }
    }
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature::handshake_methods!();
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                sources(&path, found);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }

    /// etcd's security audit of 2020 found places that skipped the verification of certificates.
    #[test]
    fn no_accept_all_verifier_in_product_code() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let mut found = Vec::new();
        sources(crates, &mut found);
        assert!(found.len() > 50, "the sources are elsewhere");
        // The text is put together at run time, so that the search does not find this line.
        let marks = ["ServerCertVerified", "ClientCertVerified"].map(|kind| format!("{kind}::{}()", "assertion"));
        let mut using: Vec<_> = found
            .iter()
            .flat_map(|path| {
                let text = std::fs::read_to_string(path).unwrap();
                let path = path.strip_prefix(crates).unwrap().to_owned();
                let lines = text.lines().filter(|line| marks.iter().any(|mark| line.contains(mark)));
                lines
                    .map(|line| (path.clone(), line.trim().to_owned()))
                    .collect::<Vec<_>>()
            })
            .collect();
        using.sort();
        let [any, clients, servers] = &using[..] else {
            panic!("{using:?}");
        };
        assert_eq!(any.0, Path::new("runtime/src/tls/unverified.rs"));
        // The real verifier may only return an assertion after its check succeeded.
        for (path, line) in [clients, servers] {
            assert_eq!(path, Path::new("runtime/src/tls/verify.rs"));
            assert!(line.starts_with(".map(|()| "), "{line}");
        }
    }
}
