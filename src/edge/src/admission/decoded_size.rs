//! Measures a protobuf message before it is decoded, because two bytes of a repeated field become hundreds.

use std::sync::LazyLock;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use quorate_types::schema::{self, Kind, Message};

use crate::rpc::Method;

/// Memory of a decoded operation of a transaction, with its response. Other elements are smaller.
pub(super) const ELEMENT_BYTES: usize = 512;

/// Counts the elements of the repeated fields at all levels. `None`: there are more than `limit`.
pub(super) fn count_elements(method: Method, message: &[u8], limit: usize) -> Option<usize> {
    static INPUTS: LazyLock<Vec<Option<&Message>>> = LazyLock::new(|| {
        let input = |method: &Method| Some(schema::method(method.path())?.input).filter(|input| repeats(input));
        Method::ALL.iter().map(input).collect()
    });
    let Some(input) = INPUTS[method.index()] else {
        return Some(0);
    };
    let mut open = vec![(input, message)];
    let mut count = 0;
    while let Some((of, rest)) = open.last_mut() {
        // A malformed field ends its message. The decoder reports it.
        let Some((number, payload)) = next_field(rest) else {
            open.pop();
            continue;
        };
        let Some(field) = of.field(number) else { continue };
        count += match field.kind {
            _ if !field.is_repeated => 0,
            Kind::Message(_) | Kind::String | Kind::Bytes => 1,
            // Packed numbers take at least one byte each.
            _ => payload.len().max(1),
        };
        if count > limit {
            return None;
        }
        if let Kind::Message(nested) = field.kind {
            open.push((nested, payload));
        }
    }
    Some(count)
}

/// Whether a message can contain a repeated field. Each cycle of messages has one, so the recursion ends.
fn repeats(message: &Message) -> bool {
    let mut fields = message.fields.iter();
    fields.any(|field| field.is_repeated || matches!(field.kind, Kind::Message(nested) if repeats(nested)))
}

/// Whether a `WatchRequest` has the field `create_request`.
pub(super) fn creates_watcher(mut message: &[u8]) -> bool {
    std::iter::from_fn(|| next_field(&mut message)).any(|(number, _)| number == 1)
}

/// The number of the next field, and its payload if it has a length.
fn next_field<'m>(message: &mut &'m [u8]) -> Option<(u32, &'m [u8])> {
    // The library would allocate an error at the end of each message.
    if message.is_empty() {
        return None;
    }
    let (number, wire) = decode_key(message).ok()?;
    if wire != WireType::LengthDelimited {
        skip_field(wire, number, message, DecodeContext::default()).ok()?;
        return Some((number, &[]));
    }
    let len = usize::try_from(decode_varint(message).ok()?).ok()?;
    Some((number, message.split_off(..len)?))
}
