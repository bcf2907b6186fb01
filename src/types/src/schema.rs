//! Descriptions of the API's messages and methods, for code that handles them by name: the JSON gateway and server
//! reflection. The build writes the tables from `proto/`.
//!
//! The types have no `Debug`, because messages contain each other in circles.

/// Some messages belong to no method.
#[allow(dead_code)]
mod tables {
    use super::{Enum, Field, File, Kind, Message, Method};
    include!(concat!(env!("OUT_DIR"), "/schema.rs"));
}

pub use tables::{FILES, METHODS};

pub struct Message {
    /// In the order of their numbers.
    pub fields: &'static [Field],
}

pub struct Field {
    pub number: u32,
    pub name: &'static str,
    /// The name in lowerCamelCase.
    pub json_name: &'static str,
    pub kind: Kind,
    pub is_repeated: bool,
    /// The full name of the group of fields of which a message can have only one.
    pub oneof: Option<&'static str>,
}

#[derive(Clone, Copy)]
pub enum Kind {
    Bool,
    Int32,
    Int64,
    Uint32,
    Uint64,
    String,
    Bytes,
    Enum(&'static Enum),
    Message(&'static Message),
}

pub struct Enum {
    pub values: &'static [(&'static str, i32)],
}

pub struct Method {
    /// The `:path` of its calls.
    pub path: &'static str,
    pub input: &'static Message,
    pub output: &'static Message,
}

/// A file of `proto/`.
pub struct File {
    pub name: &'static str,
    pub imports: &'static [&'static str],
    /// The full names of its services, methods, messages and enums.
    pub symbols: &'static [&'static str],
    /// The encoded `google.protobuf.FileDescriptorProto`.
    pub descriptor: &'static [u8],
}

impl Message {
    pub fn field(&self, number: u32) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.number == number)
    }

    /// The position of the field with this name, in either of its forms.
    pub fn position(&self, name: &[u8]) -> Option<usize> {
        let is_named = |field: &Field| field.json_name.as_bytes() == name || field.name.as_bytes() == name;
        self.fields.iter().position(is_named)
    }
}

impl Enum {
    pub fn name(&self, number: i32) -> Option<&'static str> {
        self.values.iter().find(|value| value.1 == number).map(|value| value.0)
    }

    pub fn number(&self, name: &[u8]) -> Option<i32> {
        let value = self.values.iter().find(|value| value.0.as_bytes() == name);
        value.map(|value| value.1)
    }
}

/// The method whose calls have this `:path`.
pub fn method(path: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_say_what_the_files_say() {
        let put = method("/etcdserverpb.KV/Put").unwrap().input;
        let lease = &put.fields[put.position(b"ignore_lease").unwrap()];
        assert_eq!((lease.number, lease.json_name), (6, "ignoreLease"));
        assert_eq!(put.position(b"ignoreLease"), put.position(b"ignore_lease"));
        assert!(put.field(6).is_some() && put.field(7).is_none());

        let watch = method("/etcdserverpb.Watch/Watch").unwrap();
        let create = watch.input.field(1).unwrap();
        assert_eq!(create.oneof, Some("etcdserverpb.WatchRequest.request_union"));
        let Kind::Message(create) = create.kind else {
            panic!("no message")
        };
        let filters = create.field(5).unwrap();
        let Kind::Enum(filter) = filters.kind else {
            panic!("no enum")
        };
        assert!(filters.is_repeated);
        assert_eq!((filter.name(1), filter.number(b"NOPUT")), (Some("NODELETE"), Some(0)));

        let names: Vec<_> = FILES.iter().map(|file| file.name).collect();
        assert!(
            names.contains(&"etcdserverpb/rpc.proto") && !names.contains(&"peer.proto"),
            "{names:?}"
        );
        let rpc = FILES.iter().find(|file| file.name == "etcdserverpb/rpc.proto").unwrap();
        assert!(rpc.imports.contains(&"mvccpb/kv.proto"));
        for symbol in [
            "etcdserverpb.KV",
            "etcdserverpb.KV.Put",
            "etcdserverpb.RangeRequest.SortOrder",
        ] {
            assert!(rpc.symbols.contains(&symbol), "{symbol}");
        }
    }

    /// The JSON gateway marks the fields that it has seen in 64 bits, and writes fields in this order.
    #[test]
    fn fields_are_few_and_in_order() {
        for method in METHODS {
            for message in [method.input, method.output] {
                assert!(message.fields.len() <= 64, "{}", method.path);
                assert!(message.fields.is_sorted_by_key(|field| field.number), "{}", method.path);
            }
        }
    }
}
