//! Shows the progress of long operations. Without a terminal behind the standard error there are no bars, and only
//! the texts of [`note`].

use std::io::Write;

use indicatif::{ProgressBar, ProgressStyle};

/// For work whose length is known in bytes.
pub fn of_bytes(total: u64) -> ProgressBar {
    styled(
        total,
        "{bar:40} {bytes} of {total_bytes}, {binary_bytes_per_sec}, {eta} left",
    )
}

/// For work whose steps are counted.
pub fn of_steps(total: u64, steps: &str) -> ProgressBar {
    styled(
        total,
        &format!("{{bar:40}} {{human_pos}} of {{human_len}} {steps}, {{eta}} left"),
    )
}

fn styled(total: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(total).with_style(style)
}

/// Reports progress immediately. The other messages are printed at its end.
pub fn note(text: std::fmt::Arguments<'_>) {
    // Without a standard error, the work goes on.
    let _ = writeln!(std::io::stderr(), "{text}");
}
