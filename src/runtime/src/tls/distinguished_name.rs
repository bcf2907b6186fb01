//! The subject or issuer of a certificate, decoded by the rules of Go's `crypto/x509`.
//!
//! The last common name is the user. So one undecodable attribute makes the whole name invalid, because skipping it
//! could make an earlier common name the last one.

use super::der::{self, Element, OID, SEQUENCE, SET};

const COMMON_NAME: &[u8] = &[0x55, 4, 3];

const UTF8: u8 = 12;
const NUMERIC: u8 = 18;
const PRINTABLE: u8 = 19;
const T61: u8 = 20;
const IA5: u8 = 22;
const BMP: u8 = 30;

pub(super) struct DistinguishedName<'a> {
    pub(super) encoded: &'a [u8],
    /// The last common name; `None` if it is missing or empty.
    pub(super) common_name: Option<String>,
}

impl<'a> DistinguishedName<'a> {
    /// Reads both names from the signed part of a certificate.
    pub(super) fn issuer_and_subject(signed: &'a [u8]) -> Option<(Self, Self)> {
        const VERSION: u8 = 0xa0;
        let fields = der::sequence(signed)?;
        let skipped = usize::from(fields.first()?.tag == VERSION);
        let [_serial, _algorithm, issuer, _validity, subject] = fields[skipped..].first_chunk()?;
        Some((Self::parse(issuer.encoded)?, Self::parse(subject.encoded)?))
    }

    pub(super) fn parse(encoded: &'a [u8]) -> Option<Self> {
        let mut common_name = None;
        for set in der::sequence(encoded)? {
            for attribute in der::elements(set.content_of(SET)?)? {
                let mut fields = attribute.content_of(SEQUENCE)?;
                let oid = Element::take(&mut fields)?.content_of(OID).filter(|oid| is_oid(oid))?;
                let value = decode_string(Element::take(&mut fields)?)?;
                if oid == COMMON_NAME {
                    common_name = Some(value).filter(|name| !name.is_empty());
                }
            }
        }
        Some(Self { encoded, common_name })
    }
}

/// Whether each number is complete and unpadded. Padding would give the common name a second spelling.
fn is_oid(oid: &[u8]) -> bool {
    let ends_number = |byte: &u8| *byte < 0x80;
    oid.last().is_some_and(ends_number) && oid.split_inclusive(ends_number).all(|number| number[0] != 0x80)
}

fn decode_string(Element { tag, content, .. }: Element<'_>) -> Option<String> {
    let is_allowed: fn(&u8) -> bool = match tag {
        UTF8 => return String::from_utf8(content.to_vec()).ok(),
        BMP => return decode_bmp(content),
        // Go reads T.61 as Latin-1.
        T61 => |_| true,
        IA5 => u8::is_ascii,
        // The standard has neither `*` nor `&`, but Go accepts them.
        PRINTABLE => |byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte),
        NUMERIC => |byte| byte.is_ascii_digit() || *byte == b' ',
        _ => return None,
    };
    content
        .iter()
        .map(|byte| is_allowed(byte).then_some(char::from(*byte)))
        .collect()
}

/// UCS-2 with an optional terminator. Surrogates and noncharacters are invalid.
fn decode_bmp(content: &[u8]) -> Option<String> {
    let (units, []) = content.strip_suffix(&[0, 0]).unwrap_or(content).as_chunks() else {
        return None;
    };
    let decode = |unit: &[u8; 2]| match u16::from_be_bytes(*unit) {
        0xfdd0..=0xfdef | 0xfffe | 0xffff => None,
        point => char::from_u32(point.into()),
    };
    units.iter().map(decode).collect()
}

#[cfg(test)]
mod tests {
    use super::der::encode;
    use super::*;

    fn attribute(oid: &[u8], tag: u8, value: &[u8]) -> Vec<u8> {
        encode(SET, &encode(SEQUENCE, &[encode(OID, oid), encode(tag, value)].concat()))
    }

    /// The user of a subject that begins with `CN=root`; `None` if the subject is invalid.
    fn after_root(rest: &[u8]) -> Option<String> {
        let name = encode(SEQUENCE, &[&attribute(COMMON_NAME, UTF8, b"root"), rest].concat());
        DistinguishedName::parse(&name).map(|name| name.common_name.unwrap_or_default())
    }

    #[test]
    fn strings_are_decoded_as_in_go() {
        const VISIBLE: u8 = 26;
        const UNIVERSAL: u8 = 28;
        for (tag, value, expected) in [
            (UTF8, "é\0".as_bytes(), Some("é\0")),
            (UTF8, b"\xe9", None),
            (T61, b"my_\xe9", Some("my_é")),
            (PRINTABLE, b"*.a&b", Some("*.a&b")),
            (PRINTABLE, b"my_app", None),
            (IA5, b"my_app", Some("my_app")),
            (IA5, "é".as_bytes(), None),
            (NUMERIC, b"1 2", Some("1 2")),
            (NUMERIC, b"root", None),
            (BMP, b"\0a\x20\xac\0\0", Some("a€")),
            (BMP, b"\0\0", Some("")),
            (BMP, b"a\0\0", None),
            (BMP, b"\xd8\x3d\xde\x00", None),
            (BMP, b"\xff\xfe", None),
            (VISIBLE, b"a", None),
            (UNIVERSAL, b"\0\0\0a", None),
            (0x80 | UTF8, b"a", None),
        ] {
            let user = after_root(&attribute(COMMON_NAME, tag, value));
            assert_eq!(user.as_deref(), expected, "{tag} {value:?}");
            let with_organization = after_root(&attribute(&[0x55, 4, 10], tag, value));
            assert_eq!(
                with_organization.as_deref(),
                expected.and(Some("root")),
                "{tag} {value:?}"
            );
        }
    }

    #[test]
    fn no_element_hides_a_later_common_name() {
        let app = attribute(COMMON_NAME, UTF8, b"app");
        assert_eq!(after_root(&[&[SET, 0], &app[..]].concat()).as_deref(), Some("app"));
        assert_eq!(after_root(&[&[SEQUENCE, 0], &app[..]].concat()), None);
        assert_eq!(after_root(&attribute(&[0x55, 4, 0x80, 3], UTF8, b"app")), None);
        assert_eq!(after_root(&app[..app.len() - 1]), None);
    }
}
