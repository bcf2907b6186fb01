//! What an object store's errors mean. The library tells only "not found" and "already exists" apart, and retries by the
//! status alone.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The same request may succeed, although its status says otherwise.
    Transient,
    /// The object exists, but can't be read until somebody brings it back from an archive tier.
    Offline,
    /// The server lacks a feature that the request needs.
    Unsupported,
}

const CODES: [(&str, Answer); 5] = [
    // S3, with 400, for an upload that has stalled.
    ("RequestTimeout", Answer::Transient),
    // S3, with 403.
    ("InvalidObjectState", Answer::Offline),
    // Azure, with 409.
    ("BlobArchived", Answer::Offline),
    ("BlobBeingRehydrated", Answer::Offline),
    // Backblaze B2, with 501, for a conditional write.
    ("NotImplemented", Answer::Unsupported),
];

impl Answer {
    /// `text` is the body of a response, or an error of the library, which quotes it.
    pub fn of(text: &str) -> Option<Self> {
        let (code, _) = text.split_once("<Code>")?.1.split_once("</Code>")?;
        CODES
            .iter()
            .find(|(known, _)| *known == code)
            .map(|(_, answer)| *answer)
    }
}
