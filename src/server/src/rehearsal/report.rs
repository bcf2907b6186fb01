//! Prints each finding as soon as it is made, because a rehearsal may take minutes.

use std::fmt::Display;
use std::io::Write;
use std::process::ExitCode;

#[derive(Default)]
pub struct Report {
    obstacles: usize,
    /// What to do next if there is no obstacle.
    next: Option<String>,
}

impl Report {
    pub fn title(&mut self, text: impl Display) {
        print(text);
    }

    pub fn passed(&mut self, text: impl Display) {
        print(format_args!("ok        {text}"));
    }

    /// A fact that the operator should know, and that does not stop the switch.
    pub fn note(&mut self, text: impl Display) {
        print(format_args!("note      {text}"));
    }

    /// The text names the remedy.
    pub fn obstacle(&mut self, text: impl Display) {
        self.obstacles += 1;
        print(format_args!("OBSTACLE  {text}"));
    }

    /// Prints `passed` if there are no obstacles.
    pub fn check(&mut self, obstacles: Vec<String>, passed: impl Display) {
        if obstacles.is_empty() {
            self.passed(passed);
        }
        obstacles.iter().for_each(|obstacle| self.obstacle(obstacle));
    }

    pub fn has_obstacles(&self) -> bool {
        self.obstacles > 0
    }

    pub fn set_next(&mut self, text: String) {
        self.next = Some(text);
    }

    pub fn finish(self, noun: &str, verb: &str) -> ExitCode {
        match self.obstacles {
            0 => {
                let next = self.next.map(|next| format!(" {next}")).unwrap_or_default();
                print(format_args!("The {noun} has passed.{next}"));
                return ExitCode::SUCCESS;
            }
            1 => print(format_args!(
                "The {noun} has failed with 1 obstacle. Remove it, and {verb} again."
            )),
            count => print(format_args!(
                "The {noun} has failed with {count} obstacles. Remove them, and {verb} again."
            )),
        }
        ExitCode::FAILURE
    }
}

fn print(line: impl Display) {
    // If the output is closed, the exit status still tells the result.
    let _ = writeln!(std::io::stdout(), "{line}");
}
