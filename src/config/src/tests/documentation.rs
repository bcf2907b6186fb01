//! Keeps the table of flags in `docs/reference/configuration.md` equal to the one in the code.

use std::fmt::Write as _;
use std::path::Path;

use crate::flags::{Section, Support, TABLE};
use crate::usage;

const MARK: &str =
    "<!-- The table below is written by a test: QUORATE_WRITE_DOCS=1 cargo test -p quorate-config documentation -->\n";

fn tables() -> String {
    let mut text = String::new();
    let cell = |text: &str| text.replace('|', "\\|").replace('<', "&lt;");
    for section in Section::ALL {
        let _ = write!(
            text,
            "\n## {}\n\n| flag | default | meaning |\n|---|---|---|\n",
            section.title()
        );
        for flag in TABLE
            .iter()
            .filter(|flag| flag.section == section && flag.support == Support::Full && !flag.help.is_empty())
        {
            let default = match flag.default {
                "" => String::new(),
                default => format!("`{default}`"),
            };
            let _ = writeln!(
                text,
                "| `--{}` | {default} | {} |",
                flag.name,
                cell(&usage::meaning(flag))
            );
        }
    }
    text.push_str("\n## Appendix: flags without effect\n\nA member accepts these flags of etcd, and ignores them.\n");
    text.push_str("\n| flag | reason |\n|---|---|\n");
    for flag in TABLE.iter().filter(|flag| !flag.help.is_empty()) {
        let reason = match flag.support {
            Support::Full => continue,
            Support::Dropped => "etcd ignores it too",
            Support::Idle(reason) => reason,
        };
        let _ = writeln!(text, "| `--{}` | {} |", flag.name, cell(reason));
    }
    text
}

#[test]
fn the_page_lists_every_flag() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (head, _) = page.split_once(MARK).expect("the page has the mark");
    let expected = format!("{head}{MARK}{}", tables());
    if std::env::var_os("QUORATE_WRITE_DOCS").is_some() {
        std::fs::write(&path, &expected).unwrap();
        return;
    }
    assert!(
        page == expected,
        "docs/reference/configuration.md is out of date: see the comment above its first table"
    );
}
