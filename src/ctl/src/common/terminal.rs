//! Fits text to the width of the terminal.

use textwrap::{Options, WordSplitter};

/// Help is never wider than this.
pub const HELP_WIDTH: usize = 80;

/// The width of standard output. A pipe has none, unless `COLUMNS` is set.
pub fn width() -> Option<usize> {
    let measured = terminal_size::terminal_size_of(std::io::stdout()).map(|(width, _)| usize::from(width.0));
    measured
        .or_else(|| std::env::var("COLUMNS").ok()?.parse().ok())
        .filter(|width| *width > 0)
}

/// Wraps `text` between words. The first line starts with `label`, and the others are indented as far.
pub fn wrap(label: &str, text: &str, width: usize) -> String {
    let indent = " ".repeat(label.chars().count());
    let options = Options::new(width)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation);
    textwrap::fill(text, options.initial_indent(label).subsequent_indent(&indent))
}

/// One command or flag in a list.
pub fn help_entry(label: &str, text: &str) -> String {
    wrap(label, text, width().unwrap_or(HELP_WIDTH).min(HELP_WIDTH)) + "\n"
}
