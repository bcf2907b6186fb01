//! The output of quoratectl's own commands, and the wording that all commands share.

use std::fmt::{Display, Write as _};
use std::io::{self, Write};

use quorate_pki::text::printable_lines;
use quorate_types::MemberId;
use quorate_types::proto::etcdserverpb::AlarmType;

/// The output of a command. It is printed when the command has ended, so that a closed output does not stop a command
/// halfway.
#[derive(Debug, Default)]
pub struct Output {
    pub text: String,
    /// The text has colours, and the command has made its other parts printable.
    pub is_coloured: bool,
    /// Printed with the errors, where a cron job or a script notices it.
    pub warnings: String,
    /// Ids and peer URLs of the members of a new cluster, for the log lines of `etcdutl`.
    pub added: Vec<(MemberId, Vec<String>)>,
    /// Further log messages of `etcdutl`.
    pub logged: Vec<&'static str>,
    /// The moment that was backed up or restored.
    pub moment: Option<quorate_backup::Moment>,
    /// The exit code tells which cluster accepts writes, so it stays 0 if the text cannot be printed. The Ctrl-C that
    /// begins a cutover also ends a `tee` behind the command.
    pub has_cut_over: bool,
}

impl Output {
    pub fn line(&mut self, text: impl Display) {
        // Writing to a string does not fail.
        let _ = writeln!(self.text, "{text}");
    }

    pub fn add(&mut self, report: quorate_import::Report) {
        report.lines.iter().for_each(|line| self.line(line));
        report.warnings.iter().for_each(|warning| self.warn(warning));
        self.has_cut_over |= report.has_cut_over;
    }

    /// Repeated warnings are printed once.
    pub fn warn(&mut self, text: impl Display) {
        let line = format!("warning: {text}\n");
        if !self.warnings.contains(&line) {
            self.warnings += &line;
        }
    }
}

/// Prints the text without the control characters that paths, names and arguments may contain.
pub fn print(to: &mut impl Write, text: &str) -> io::Result<()> {
    to.write_all(printable_lines(text).as_bytes())?;
    to.flush()
}

/// As etcd's tools show sizes: `20 kB`, `1.5 MB`.
pub fn size(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let units = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let mut unit = 0;
    let mut value = bytes as f64;
    while value >= 1000.0 && unit + 1 < units.len() {
        value /= 1000.0;
        unit += 1;
    }
    let value = (value * 10.0 + 0.5).floor() / 10.0;
    if value < 10.0 {
        format!("{value:.1} {}", units[unit])
    } else {
        format!("{value:.0} {}", units[unit])
    }
}

/// The name of a kind of alarm.
pub fn alarm_name(alarm: i32) -> &'static str {
    match AlarmType::try_from(alarm) {
        Ok(AlarmType::None) => "NONE",
        Ok(AlarmType::Nospace) => "NOSPACE",
        Ok(AlarmType::Corrupt) => "CORRUPT",
        Err(_) => "UNKNOWN",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_shown_as_etcdutl_shows_them() {
        let cases = [
            (9, "9 B"),
            (999, "999 B"),
            (20_480, "20 kB"),
            (1_536_000, "1.5 MB"),
            (82_854_982, "83 MB"),
        ];
        for (bytes, text) in cases {
            assert_eq!(size(bytes), text);
        }
    }
}
