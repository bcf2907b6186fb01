//! A YAML document as a tree, parsed as etcd parses its files: with the booleans and nulls of YAML 1.1 and integers in
//! several bases. Of two equal keys the last one wins. JSON is valid YAML, too.
//!
//! All nodes are in one list and refer to each other by index, so an alias never copies a node.

use granit_parser::{Event, Parser, ScalarStyle, ScanError, Span};

/// Maximum nesting. No configuration file needs more.
const DEPTH_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Node {
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    Text(String),
    List(Vec<usize>),
    Map(Vec<(String, usize)>),
}

impl Node {
    pub fn kind(&self) -> &'static str {
        match self {
            Node::Null => "nothing",
            Node::Bool(_) => "a boolean",
            Node::Int(_) | Node::Float(_) => "a number",
            Node::Text(_) => "a string",
            Node::List(_) => "a list",
            Node::Map(_) => "a mapping",
        }
    }
}

/// The nodes, each with its line number.
#[derive(Debug, Default)]
pub(super) struct Document {
    nodes: Vec<(Node, usize)>,
    /// What has no effect, each with its line.
    pub ignored: Vec<String>,
    /// The documents after this one, as far as they can be parsed.
    pub later: Vec<Document>,
}

impl Document {
    /// Parses the first document of the text. An empty text gives an empty document. Errors name the line.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = with_space_before_comments(text);
        let mut events = parser(&text);
        let mut first = Builder::default().build(&mut events)?;
        while let Ok(later) = Builder::default().build(&mut events)
            && later.root().is_some()
        {
            first.later.push(later);
        }
        let has_settings = |later: &&Self| later.nodes.iter().any(|(node, _)| matches!(node, Node::Map(_)));
        if let Some((_, line)) = first
            .later
            .iter()
            .find(has_settings)
            .and_then(|later| later.nodes.last())
        {
            first
                .ignored
                .push(format!("line {line}: only the first document is read"));
        }
        Ok(first)
    }

    pub fn root(&self) -> Option<usize> {
        self.nodes.len().checked_sub(1)
    }

    pub fn node(&self, at: usize) -> &Node {
        &self.nodes[at].0
    }

    pub fn line(&self, at: usize) -> usize {
        self.nodes[at].1
    }

    /// Finds a key. An exact match is preferred, else the case is ignored, as in Go.
    pub fn get(&self, map: usize, key: &str) -> Option<usize> {
        let Node::Map(entries) = self.node(map) else {
            return None;
        };
        let last = |matches: &dyn Fn(&str) -> bool| entries.iter().rev().find(|(name, _)| matches(name));
        let entry = last(&|name| name == key).or_else(|| last(&|name| name.eq_ignore_ascii_case(key)));
        entry.map(|(_, node)| *node)
    }
}

#[derive(Default)]
struct Builder {
    document: Document,
    open: Vec<Open>,
    /// The numbers of the anchors and their nodes.
    anchors: Vec<(usize, usize)>,
}

/// A list or mapping that is not complete yet.
struct Open {
    node: Node,
    line: usize,
    anchor: usize,
    /// In a mapping: the key whose value comes next.
    key: Option<String>,
}

impl Builder {
    /// Reads the events of one document.
    fn build<'a>(
        mut self,
        events: impl Iterator<Item = Result<(Event<'a>, Span), ScanError>>,
    ) -> Result<Document, String> {
        for event in events {
            let (event, span) = event.map_err(|error| describe(&error))?;
            let line = span.start.line();
            match event {
                Event::DocumentEnd { .. } => break,
                Event::Scalar {
                    value,
                    style,
                    anchor_id,
                    tag,
                    ..
                } => {
                    let forced = tag.is_some_and(|tag| tag.suffix() == "str");
                    let plain = matches!(style, ScalarStyle::Plain { .. }) && !forced;
                    let node = if plain && !self.wants_key() {
                        resolve(&value)
                    } else {
                        Node::Text(value.into_owned())
                    };
                    self.add(node, line, anchor_id)?;
                }
                Event::SequenceStart { anchor_id, .. } => self.start(Node::List(Vec::new()), line, anchor_id)?,
                Event::MappingStart { anchor_id, .. } => self.start(Node::Map(Vec::new()), line, anchor_id)?,
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                    if let Some(mut open) = self.open.pop() {
                        if let Node::Map(entries) = &mut open.node {
                            self.merge(entries);
                        }
                        self.add(open.node, open.line, open.anchor)?;
                    }
                }
                Event::Alias { anchor_id, .. } => {
                    let known = self.anchors.iter().rev().find(|(number, _)| *number == anchor_id);
                    let node = known
                        .map(|(_, node)| *node)
                        .ok_or_else(|| format!("line {line}: unknown alias"))?;
                    self.attach(node, line)?;
                }
                _ => {}
            }
        }
        Ok(self.document)
    }

    /// Replaces the key `<<` by the entries of its mappings. Own keys win, and then those of the earlier mapping.
    fn merge(&self, entries: &mut Vec<(String, usize)>) {
        let merged = Vec::from_iter(entries.extract_if(.., |(key, _)| key == "<<"));
        for (key, at) in merged {
            let sources = match self.document.node(at) {
                Node::Map(_) => std::slice::from_ref(&at),
                Node::List(items) => items,
                _ => {
                    entries.push((key, at));
                    continue;
                }
            };
            for source in sources {
                let Node::Map(inherited) = self.document.node(*source) else {
                    continue;
                };
                for entry in inherited.iter().rev() {
                    if entries.iter().all(|(own, _)| *own != entry.0) {
                        entries.insert(0, entry.clone());
                    }
                }
            }
        }
    }

    fn wants_key(&self) -> bool {
        self.open
            .last()
            .is_some_and(|open| matches!(open.node, Node::Map(_)) && open.key.is_none())
    }

    fn start(&mut self, node: Node, line: usize, anchor: usize) -> Result<(), String> {
        if self.open.len() >= DEPTH_MAX {
            return Err(format!("line {line}: more than {DEPTH_MAX} levels"));
        }
        if self.wants_key() {
            return Err(format!("line {line}: a key must be a string"));
        }
        self.open.push(Open {
            node,
            line,
            anchor,
            key: None,
        });
        Ok(())
    }

    fn add(&mut self, node: Node, line: usize, anchor: usize) -> Result<(), String> {
        let at = self.document.nodes.len();
        self.document.nodes.push((node, line));
        if anchor != 0 {
            self.anchors.push((anchor, at));
        }
        self.attach(at, line)
    }

    fn attach(&mut self, at: usize, line: usize) -> Result<(), String> {
        let Some(open) = self.open.last_mut() else {
            return Ok(());
        };
        match &mut open.node {
            Node::List(items) => items.push(at),
            Node::Map(entries) => match open.key.take() {
                Some(key) => {
                    if entries.iter().any(|(earlier, _)| *earlier == key) {
                        self.document
                            .ignored
                            .push(format!("line {line}: this replaces an earlier {key}"));
                    }
                    entries.push((key, at));
                }
                None => match &self.document.nodes[at].0 {
                    Node::Text(key) => open.key = Some(key.clone()),
                    _ => return Err(format!("line {line}: a key must be a string")),
                },
            },
            _ => {} // only lists and mappings are open
        }
        Ok(())
    }
}

fn parser(text: &str) -> impl Iterator<Item = Result<(Event<'_>, Span), ScanError>> {
    Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false })
}

/// etcd's parser takes a comment right after a quotation mark or a bracket, which YAML forbids.
fn with_space_before_comments(text: &str) -> String {
    let mut text = text.to_owned();
    loop {
        let error = parser(&text).find_map(Result::err);
        let at = error.and_then(|error| text.char_indices().nth(error.marker().index()));
        match at {
            Some((at, '#')) if text[..at].ends_with(['"', '\'', ']', '}']) => text.insert(at, ' '),
            _ => return text,
        }
    }
}

fn describe(error: &ScanError) -> String {
    let info = error.info();
    let at = error.marker();
    format!(
        "{info} at byte {} line {} column {}",
        at.index(),
        at.line(),
        at.col() + 1
    )
}

/// Converts an unquoted scalar.
fn resolve(text: &str) -> Node {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Node::Null,
        "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => {
            return Node::Bool(true);
        }
        "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => {
            return Node::Bool(false);
        }
        _ => {}
    }
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    if !digits.starts_with(|letter: char| letter.is_ascii_digit() || letter == '.') {
        return Node::Text(text.to_owned());
    }
    if let Ok(value) = quorate_types::go::parse_uint(digits, 64) {
        return Node::Int(sign * i128::from(value));
    }
    match digits.parse::<f64>() {
        Ok(value) if value.is_finite() && digits.bytes().any(|byte| byte.is_ascii_digit()) => {
            Node::Float(sign as f64 * value)
        }
        _ => Node::Text(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value_of(text: &str) -> Node {
        let document = Document::parse(&format!("k: {text}")).unwrap();
        let at = document.get(document.root().unwrap(), "k").unwrap();
        document.node(at).clone()
    }

    #[test]
    fn words_have_their_yaml_1_1_meaning() {
        let text = |text: &str| Node::Text(text.to_owned());
        for (written, read) in [
            ("m1", text("m1")),
            ("\"5\"", text("5")),
            ("'yes'", text("yes")),
            ("!!str 5", text("5")),
            ("yes", Node::Bool(true)),
            ("off", Node::Bool(false)),
            ("", Node::Null),
            ("~", Node::Null),
            ("5", Node::Int(5)),
            ("-5", Node::Int(-5)),
            ("0x10", Node::Int(16)),
            ("1_000", Node::Int(1000)),
            ("1e3", Node::Float(1000.0)),
            ("5.5", Node::Float(5.5)),
            ("100ms", text("100ms")),
            ("12e45678", text("12e45678")),
            ("'é'# a comment", text("é")),
            ("127.0.0.1", text("127.0.0.1")),
            ("http://localhost:2380", text("http://localhost:2380")),
        ] {
            assert_eq!(value_of(written), read, "{written}");
        }
    }

    #[test]
    fn aliases_keys_and_json_work() {
        let document = Document::parse("{\"a\": &x [1, two], b: *x, B: 1, c: 1, c: 2}").unwrap();
        let root = document.root().unwrap();
        assert_eq!(document.get(root, "a"), document.get(root, "b"));
        assert_eq!(document.node(document.get(root, "B").unwrap()), &Node::Int(1));
        assert_eq!(document.node(document.get(root, "C").unwrap()), &Node::Int(2));
        assert_eq!(document.get(root, "d"), None);
    }

    #[test]
    fn broken_files_name_the_line() {
        let error = Document::parse("a: 1\nb: \"x\n").unwrap_err();
        assert!(error.contains("line"), "{error}");
        let deep = "[".repeat(1_000);
        assert!(Document::parse(&deep).is_err());
        assert!(Document::parse("").unwrap().root().is_none());
        assert!(Document::parse("? [a]\n: b").is_err());
    }
}
