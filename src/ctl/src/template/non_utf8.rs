//! Carries any bytes through the template engine, whose strings must be UTF-8. A byte that is not UTF-8 travels as one
//! of the last 256 code points, which are for private use.

const FIRST: u32 = 0x10_FF00;

pub fn to_text(bytes: &[u8]) -> String {
    let escaped = |byte: &u8| char::from_u32(FIRST + u32::from(*byte));
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if u32::from(letter) < FIRST {
                text.push(letter)
            } else {
                text.extend(letter.to_string().as_bytes().iter().filter_map(escaped))
            }
        }
        text.extend(chunk.invalid().iter().filter_map(escaped));
    }
    text
}

pub fn to_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for letter in text.chars() {
        match u32::from(letter).checked_sub(FIRST) {
            Some(byte) => bytes.push(byte as u8),
            None => bytes.extend(letter.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_survive() {
        let bytes: Vec<u8> = (0..=255).chain("ä\u{10ff80}".bytes()).collect();
        assert_eq!(to_bytes(&to_text(&bytes)), bytes);
    }
}
