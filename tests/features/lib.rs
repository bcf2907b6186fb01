//! Empty, because this package only selects features: see its `Cargo.toml`.
