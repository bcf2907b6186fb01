//! The manual: its [`examples`] print what it shows, and its [`links`] resolve.

mod examples;
mod links;

const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");
