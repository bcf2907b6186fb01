//! Strings in header blocks, plain or Huffman-coded.

use http::uri::Authority;

/// Letters grouped by the length of their code, in the order of their codes, with the first code of each length (RFC
/// 7541, appendix B). Letters with longer codes occur in no host name.
pub(super) const CODES: [(u32, u32, &[u8]); 8] = [
    (5, 0x0, b"012aceiost"),
    (6, 0x14, b" %-./3456789=A_bdfghlmnpru"),
    (7, 0x5c, b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz"),
    (8, 0xf8, b"&*,;XZ"),
    (10, 0x3f8, b"!\"()?"),
    (11, 0x7fa, b"'+|"),
    (12, 0xffa, b"#>"),
    (13, 0x1ff8, b"\0$@[]~"),
];

const NAME: &[u8] = b":authority";
/// Length of the Huffman-coded name.
const NAME_CODED_LEN: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct Text<'a> {
    pub bytes: &'a [u8],
    pub is_coded: bool,
}

impl Text<'_> {
    pub(super) fn is_authority_name(&self) -> bool {
        if self.is_coded {
            self.bytes.len() == NAME_CODED_LEN && decode(self.bytes).is_some_and(|name| name == NAME)
        } else {
            self.bytes == NAME
        }
    }

    /// Whether the library accepts this as the value of `:authority`. The library uses the same parser.
    pub(super) fn is_authority(&self) -> bool {
        if self.is_coded {
            decode(self.bytes).is_some_and(|value| Authority::try_from(value).is_ok())
        } else {
            Authority::try_from(self.bytes).is_ok()
        }
    }
}

/// `None` for letters that occur in no host name, and for invalid codes.
fn decode(coded: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(coded.len() * 8 / 5);
    let mut bits = 0u32;
    let mut have = 0;
    for byte in coded {
        bits = bits << 8 | u32::from(*byte);
        have += 8;
        while let Some((len, letter)) = first_letter(bits, have) {
            out.push(letter);
            have -= len;
            bits &= (1 << have) - 1;
        }
        // The longest code that we know has 13 bits.
        if have >= 13 {
            return None;
        }
    }
    // The encoder pads the last byte with ones.
    (have < 8 && bits == (1 << have) - 1).then_some(out)
}

fn first_letter(bits: u32, have: u32) -> Option<(u32, u8)> {
    let mut codes = CODES.iter().take_while(|(len, ..)| *len <= have);
    codes.find_map(|(len, first, letters)| {
        let code = bits >> (have - len);
        let letter = letters.get(code.checked_sub(*first)? as usize)?;
        Some((*len, *letter))
    })
}
