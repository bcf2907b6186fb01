//! Shows the progress of long operations. Without a terminal behind the standard error there are no bars, and only
//! lines of text.

use std::io::Write;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use quorate_pki::text::printable_lines;

/// Without a terminal, a long task prints a line this often.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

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

/// Shows the progress of the change stream's packages.
#[derive(Default)]
pub struct Console(Mutex<Option<Task>>);

struct Task {
    name: String,
    bar: ProgressBar,
    printed: Instant,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

impl quorate_stream::Reporter for Console {
    fn note(&self, text: &str) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
        note(format_args!("{}", printable_lines(text)));
    }

    fn progress(&self, name: &str, done: u64, total: u64) {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        current.take_if(|task| task.name != name || done >= total);
        if done >= total {
            return;
        }
        let task = current.get_or_insert_with(|| Task {
            name: name.to_owned(),
            bar: of_steps(total, name),
            printed: Instant::now(),
        });
        task.bar.set_position(done);
        if task.bar.is_hidden() && task.printed.elapsed() >= LINE_INTERVAL {
            task.printed = Instant::now();
            note(format_args!("{done} of {total} {name}"));
        }
    }
}
