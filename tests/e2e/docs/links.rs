//! Checks that the relative links of all Markdown files lead to existing files and headings.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::REPOSITORY;

#[test]
fn all_relative_links_resolve() {
    let root = Path::new(REPOSITORY);
    let pages = markdown_files(root);
    assert!(pages.contains(&root.join("docs/operate/maintenance.md")));
    let mut broken = Vec::new();
    for page in pages {
        broken.extend(
            broken_links(&page)
                .iter()
                .map(|link| format!("{}: {link}", page.display())),
        );
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn missing_files_and_headings_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let page = dir.path().join("a.md");
    let text = "# From `0.1`\n# Twice\n# Twice\n```\n# comment\n[code](ignored.md)\n```\n\
                [a](#from-01) [b](a.md#twice-1) [c](https://example.com) [two\nlines](b.md) [d](#comment)";
    fs::write(&page, text).unwrap();
    assert_eq!(broken_links(&page), ["b.md", "#comment"]);
}

/// Skips build output, installed packages and hidden directories.
fn markdown_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_skipped = name.starts_with('.') || matches!(&*name, "target" | "node_modules");
        if entry.file_type().unwrap().is_dir() && !is_skipped {
            files.extend(markdown_files(&entry.path()));
        } else if name.ends_with(".md") {
            files.push(entry.path());
        }
    }
    files
}

fn broken_links(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).unwrap();
    let links = Parser::new_ext(&text, Options::ENABLE_TABLES).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url.to_string()),
        _ => None,
    });
    let relative = links.filter(|link| !link.contains([':', '@']));
    relative.filter(|link| !resolves(page, link)).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => page.to_owned(),
        _ => page.parent().unwrap().join(path),
    };
    match anchor {
        "" => target.exists(),
        _ => fs::read_to_string(target).is_ok_and(|text| anchors(&text).contains(anchor)),
    }
}

/// Derives anchors from headings as GitHub does. A repeated heading gets a number.
fn anchors(text: &str) -> HashSet<String> {
    let mut anchors = HashSet::new();
    let mut heading = String::new();
    for event in Parser::new(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(part) | Event::Code(part) => heading.push_str(&part),
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = heading.to_lowercase().replace(' ', "-");
                slug.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
                let mut anchor = slug.clone();
                let mut repeats = 0;
                while !anchors.insert(anchor) {
                    repeats += 1;
                    anchor = format!("{slug}-{repeats}");
                }
            }
            _ => {}
        }
    }
    anchors
}
