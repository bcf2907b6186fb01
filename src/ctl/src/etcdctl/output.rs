//! The output formats of etcdctl.

use std::fmt::Write as _;
use std::io::Write;

use prost::Message;
use quorate_types::proto::etcdserverpb::*;
use quorate_types::proto::mvccpb::KeyValue;

use crate::common::global_flags::is_on;
use crate::common::json::Object;
use crate::common::table::render_table;
use crate::common::{BAD_FEATURE, CommandResult, Failure, GlobalFlags};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Simple,
    Json,
    Fields,
    Table,
    Protobuf,
}

/// Shows responses in the format that the user has chosen.
#[derive(Clone, Copy, Debug)]
pub struct Printer {
    pub format: Format,
    pub hex: bool,
}

/// A response that can be shown in all formats but `table`.
pub trait Show {
    /// Empty if the command prints a line about its request instead.
    fn simple(&self, _text: &mut Text) {}

    /// Returns false if etcdctl does not have this format for the response.
    fn fields(&self, _text: &mut Text) -> bool {
        false
    }

    fn json(&self, hex: bool) -> String;

    /// The protobuf format, if it is not the response itself.
    fn protobuf(&self) -> Option<Vec<u8>> {
        None
    }
}

/// Responses that consist of a header.
macro_rules! headers {
    ($($response:ty,)*) => { $(
        impl Show for $response {
            fn fields(&self, text: &mut Text) -> bool {
                text.header(self.header);
                true
            }

            fn json(&self, _: bool) -> String {
                Object::default().header(self.header).end()
            }
        }
    )* };
}

headers! {
    AuthUserAddResponse,
    AuthUserDeleteResponse,
    AuthUserChangePasswordResponse,
    AuthUserGrantRoleResponse,
    AuthUserRevokeRoleResponse,
    AuthRoleAddResponse,
    AuthRoleDeleteResponse,
    AuthRoleGrantPermissionResponse,
    AuthRoleRevokePermissionResponse,
    LeaseRevokeResponse,
}

impl Printer {
    pub fn new(global: &GlobalFlags) -> Result<Self, Failure> {
        let format = match global.write_out.as_deref().unwrap_or("simple") {
            "simple" => Format::Simple,
            "json" => Format::Json,
            "fields" => Format::Fields,
            "table" => Format::Table,
            "protobuf" => Format::Protobuf,
            _ => return Err(Failure::new(BAD_FEATURE, "unsupported output format")),
        };
        let hex = is_on("hex", &global.hex)?;
        Ok(Self { format, hex })
    }

    pub fn show<A: Show + Message>(self, response: &A, out: &mut dyn Write) -> CommandResult {
        match self.format {
            Format::Protobuf => {
                let bytes = response.protobuf().unwrap_or_else(|| response.encode_to_vec());
                Ok(out.write_all(&bytes)?)
            }
            _ => self.show_list(response, None, out),
        }
    }

    /// Shows a response that may also have a table: heads, and a row for each item.
    pub fn show_list(
        self,
        response: &impl Show,
        table: Option<(&[&str], Vec<Vec<String>>)>,
        out: &mut dyn Write,
    ) -> CommandResult {
        let mut text = Text::new(self.hex);
        let is_known = match (self.format, table) {
            (Format::Simple, _) => {
                response.simple(&mut text);
                true
            }
            (Format::Fields, _) => response.fields(&mut text),
            (Format::Json, _) => {
                text.line(response.json(self.hex));
                true
            }
            (Format::Table, Some((heads, rows))) => {
                text.0.extend(render_table(heads, &rows).into_bytes());
                true
            }
            (Format::Protobuf, _) => response.protobuf().map(|bytes| text.0.extend(bytes)).is_some(),
            (Format::Table, None) => false,
        };
        if is_known {
            text.write(out)
        } else {
            Err(self.unsupported())
        }
    }

    pub fn unsupported(self) -> Failure {
        let name = format!("{:?}", self.format).to_lowercase();
        Failure::new(BAD_FEATURE, format!("{name} not supported as output format"))
    }
}

/// An output of lines. Keys and values may be any bytes.
#[derive(Debug)]
pub struct Text(Vec<u8>, bool);

impl Text {
    pub fn new(hex: bool) -> Self {
        Self(Vec::new(), hex)
    }

    pub fn write(self, out: &mut dyn Write) -> CommandResult {
        out.write_all(&self.0)?;
        Ok(out.flush()?)
    }

    pub fn line(&mut self, line: impl AsRef<[u8]>) {
        self.0.extend_from_slice(line.as_ref());
        self.0.push(b'\n');
    }

    /// Key and value, a line for each.
    pub fn pair(&mut self, pair: &KeyValue) {
        self.bytes(&pair.key);
        self.bytes(&pair.value);
    }

    pub fn bytes(&mut self, bytes: &[u8]) {
        if self.1 {
            self.line(bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>())
        } else {
            self.line(bytes)
        }
    }

    pub fn field(&mut self, name: &str, value: impl std::fmt::Display) {
        self.line(format!("\"{name}\" : {value}"));
    }

    /// An id of a lease.
    pub fn lease(&mut self, name: &str, id: i64) {
        if self.1 {
            self.field(name, format_args!("{id:016x}"))
        } else {
            self.field(name, id)
        }
    }

    /// An id of a member or a cluster.
    pub fn id(&mut self, name: &str, id: u64) {
        if self.1 {
            self.field(name, format_args!("{id:x}"))
        } else {
            self.field(name, id)
        }
    }

    pub fn header(&mut self, header: Option<ResponseHeader>) {
        let header = header.unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        if header.revision > 0 {
            self.field("Revision", header.revision);
        }
        self.field("RaftTerm", header.raft_term);
    }

    pub fn pair_fields(&mut self, prefix: &str, pair: &KeyValue) {
        self.field(&format!("{prefix}Key"), quoted(&pair.key));
        self.field(&format!("{prefix}CreateRevision"), pair.create_revision);
        self.field(&format!("{prefix}ModRevision"), pair.mod_revision);
        self.field(&format!("{prefix}Version"), pair.version);
        self.field(&format!("{prefix}Value"), quoted(&pair.value));
        self.lease(&format!("{prefix}Lease"), pair.lease);
    }
}

/// As Go's `%q`.
pub fn quoted(bytes: &[u8]) -> String {
    let mut text = "\"".to_owned();
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '"' | '\\' => text.extend(['\\', letter]),
                '\x07' => text += "\\a",
                '\x08' => text += "\\b",
                '\x0c' => text += "\\f",
                '\n' => text += "\\n",
                '\r' => text += "\\r",
                '\t' => text += "\\t",
                '\x0b' => text += "\\v",
                // Writing to a string does not fail.
                '\0'..' ' | '\x7f' => drop(write!(text, "\\x{:02x}", letter as u32)),
                '\u{80}'..'\u{a1}' | '\u{ad}' | '\u{feff}' => drop(write!(text, "\\u{:04x}", letter as u32)),
                _ => text.push(letter),
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_quoted_as_go_does() {
        let bytes = b"a\"\\\n\0\x7f\xff\xc3\xa9\xc2\xa0";
        assert_eq!(quoted(bytes), "\"a\\\"\\\\\\n\\x00\\x7f\\xffé\\u00a0\"");
    }
}
