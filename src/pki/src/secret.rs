//! The entries of a Kubernetes Secret with a certificate. The controller renews Secrets that `quoratectl` has created,
//! so both must agree on them.

pub const CERTIFICATE: &str = "tls.crt";
pub const KEY: &str = "tls.key";
pub const CA: &str = "ca.crt";
pub const ENDPOINTS: &str = "endpoints";
