//! Reads single fields of an encoded message, which is far cheaper than decoding it a second time.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// The number and the payload of each field, up to the first malformed one.
pub fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        // Checked first, because an error of the decoder allocates.
        if rest.is_empty() {
            return None;
        }
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let len = match wire_type {
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
            _ => {
                let mut after = rest;
                skip_field(wire_type, number, &mut after, DecodeContext::default()).ok()?;
                rest.len() - after.len()
            }
        };
        Some((number, rest.split_off(..len)?))
    })
}

pub fn field(message: &[u8], number: u32) -> Option<&[u8]> {
    fields(message).find_map(|(found, payload)| (found == number).then_some(payload))
}

pub fn integer(message: &[u8], number: u32) -> Option<i64> {
    Some(decode_varint(&mut field(message, number)?).ok()? as i64)
}
