//! What an import tells its operator.

use std::fmt::Display;
use std::sync::Arc;

use quorate_stream::Reporter;

/// The caller prints the lines and the warnings when the import has ended, even after an error. So a closed output
/// can't stop an import halfway.
pub struct Report {
    /// Shows notes and progress at once.
    pub reporter: Arc<dyn Reporter>,
    pub lines: Vec<String>,
    pub warnings: Vec<String>,
    /// The new cluster accepts writes.
    pub has_cut_over: bool,
}

impl Report {
    pub fn new(reporter: Arc<dyn Reporter>) -> Self {
        Self {
            reporter,
            lines: Vec::new(),
            warnings: Vec::new(),
            has_cut_over: false,
        }
    }

    pub(crate) fn line(&mut self, text: impl Display) {
        self.lines.push(text.to_string());
    }

    pub(crate) fn warn(&mut self, text: impl Display) {
        self.warnings.push(text.to_string());
    }
}
