//! Renders a table as aligned text or as Markdown.

use std::fmt::Write;

pub struct Table {
    headers: Vec<String>,
    /// `None` separates groups.
    lines: Vec<Option<Vec<String>>>,
    /// The number of left-aligned columns at the left, which hold text.
    text_columns: usize,
}

impl Table {
    pub fn new<S: Into<String>>(headers: impl IntoIterator<Item = S>, text_columns: usize) -> Self {
        Self {
            headers: headers.into_iter().map(Into::into).collect(),
            lines: Vec::new(),
            text_columns,
        }
    }

    pub fn push(&mut self, cells: impl Iterator<Item = String>) {
        self.lines.push(Some(cells.collect()));
    }

    pub fn rule(&mut self) {
        self.lines.push(None);
    }

    pub fn text(&self) -> String {
        let all = || [&self.headers].into_iter().chain(self.lines.iter().flatten());
        let widths: Vec<usize> = (0..self.headers.len())
            .map(|column| {
                all()
                    .filter_map(|cells| cells.get(column))
                    .map(|cell| cell.chars().count())
                    .max()
                    .unwrap_or(0)
            })
            .collect();
        let mut out = String::new();
        let mut line = |cells: &[String]| {
            let mut text = String::new();
            for (column, (cell, width)) in cells.iter().zip(&widths).enumerate() {
                let _ = if column < self.text_columns {
                    write!(text, "{cell:width$}  ")
                } else {
                    write!(text, "{cell:>width$}  ")
                };
            }
            let _ = writeln!(out, "{}", text.trim_end());
        };
        line(&self.headers);
        for cells in &self.lines {
            line(cells.as_deref().unwrap_or_default());
        }
        out.truncate(out.trim_end().len());
        out.push('\n');
        out
    }

    pub fn markdown(&self) -> String {
        let mut out = format!("| {} |\n|", self.headers.join(" | "));
        for column in 0..self.headers.len() {
            out.push_str(if column < self.text_columns { "---|" } else { "--:|" });
        }
        out.push('\n');
        for cells in self.lines.iter().flatten() {
            let _ = writeln!(out, "| {} |", cells.join(" | "));
        }
        out
    }
}
