//! Tables as etcdctl and etcdutl print them.

/// A table with lines around its cells.
pub fn render_table(heads: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.chain([heads[column].len()]).max().unwrap_or(0)
    };
    let widths: Vec<_> = (0..heads.len()).map(width).collect();
    let rule = |left, middle, right| {
        let parts: Vec<_> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", parts.join(middle))
    };
    let row = |cells: Vec<String>| format!("│{}│\n", cells.join("│"));
    let mut table = rule("┌", "┬", "┐");
    let head = heads.iter().zip(&widths);
    table += &row(head
        .map(|(head, width)| format!(" {:^width$} ", head.to_uppercase()))
        .collect());
    table += &rule("├", "┼", "┤");
    for cells in rows {
        let cells = cells.iter().zip(&widths);
        table += &row(cells.map(|(cell, width)| format!(" {cell:>width$} ")).collect());
    }
    table + &rule("└", "┴", "┘")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_lines_around_its_cells() {
        let table = render_table(&["id", "name"], &[vec!["12345".into(), "a".into()]]);
        assert_eq!(
            table,
            "┌───────┬──────┐\n│  ID   │ NAME │\n├───────┼──────┤\n│ 12345 │    a │\n└───────┴──────┘\n"
        );
    }
}
