//! The query of a request's URI.

use http::Uri;

/// Further fields are ignored, because each takes much more memory than its text. No endpoint reads more than a few.
const FIELDS_MAX: usize = 256;

/// The decoded query of a request.
pub struct Query(Vec<(String, String)>);

impl Query {
    pub fn of(uri: &Uri) -> Self {
        let raw = uri.query().unwrap_or_default();
        Self(
            url::form_urlencoded::parse(raw.as_bytes())
                .into_owned()
                .take(FIELDS_MAX)
                .collect(),
        )
    }

    pub fn has(&self, name: &str) -> bool {
        self.first(name).is_some()
    }

    pub fn first(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter(move |(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }
}
