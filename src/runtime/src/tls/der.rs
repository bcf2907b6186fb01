//! Splits DER strictly. `x509-parser` ends some lists silently at an element that it can't read, which would hide a
//! later common name or a name constraint.

pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;

#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub(super) tag: u8,
    pub(super) content: &'a [u8],
    /// With tag and length.
    pub(super) encoded: &'a [u8],
}

impl<'a> Element<'a> {
    /// Takes the first element off `input`. As in Go, the tag must be one byte, and the length minimal.
    pub(super) fn take(input: &mut &'a [u8]) -> Option<Self> {
        let (&[tag, first], rest) = input.split_first_chunk()?;
        let (len, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                let len = digits.iter().fold(0, |len, digit| len << 8 | usize::from(*digit));
                (len > 0x7f && digits[0] != 0).then_some((len, rest))?
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(len)?;
        let encoded = &input[..input.len() - rest.len()];
        *input = rest;
        (tag & 0x1f != 0x1f).then_some(Self { tag, content, encoded })
    }

    /// The content, if the element has this tag.
    pub(super) fn content_of(self, tag: u8) -> Option<&'a [u8]> {
        (self.tag == tag).then_some(self.content)
    }
}

/// All elements of `input`; `None` if one is malformed.
pub(super) fn elements(mut input: &[u8]) -> Option<Vec<Element<'_>>> {
    std::iter::from_fn(|| (!input.is_empty()).then(|| Element::take(&mut input))).collect()
}

/// The elements of the sequence that `input` begins with.
pub(super) fn sequence(mut input: &[u8]) -> Option<Vec<Element<'_>>> {
    elements(Element::take(&mut input)?.content_of(SEQUENCE)?)
}

#[cfg(any(test, feature = "testing"))]
pub(super) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = content.len();
    let head = match super::certificate::without_zeros(&len.to_be_bytes()) {
        _ if len < 0x80 => vec![tag, len as u8],
        digits => [vec![tag, 0x80 | digits.len() as u8], digits].concat(),
    };
    [&head, content].concat()
}
