//! Password hashes in the form that etcd writes and accepts. The `bcrypt` crate computes them.

/// bcrypt ignores the rest of a longer password.
pub const PASSWORD_BYTES_MAX: usize = 72;

const HASH_BYTES: usize = 60;
/// Position of the salt's last letter in a hash. Only two of its six bits count.
const SALT_END: usize = 28;

pub fn hash(password: &[u8], cost: u32) -> String {
    let hash = bcrypt::hash_with_salt(password, cost, rand::random());
    hash.expect("the settings allow only valid costs")
        .format_for_version(bcrypt::Version::TwoA)
}

/// Whether `hash` is that of the password; `None` if it is no valid hash.
pub fn verify(password: &[u8], hash: &[u8]) -> Option<bool> {
    // Go ignores text after the hash, and the unused bits of the salt. The crate refuses both.
    let mut hash: [u8; HASH_BYTES] = *hash.first_chunk()?;
    let alphabet = base64::alphabet::BCRYPT;
    let letters = alphabet.as_str().as_bytes();
    let bits = letters.iter().position(|letter| *letter == hash[SALT_END])?;
    hash[SALT_END] = letters[bits & 0b11_0000];
    bcrypt::verify(password, std::str::from_utf8(&hash).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hash of the empty password.
    const FOREIGN: &str = "$2a$06$DCq7YPn5Rq63x1Lad4cll.TV4S6ytwfsfvkgY8jIucDrjc8deX1s.";

    #[test]
    fn foreign_hashes_are_read_as_in_go() {
        for (from, to) in [
            ("2a", "2b"),
            ("2a", "2x"),
            ("2a", "2y"),
            ("ll.", "llA"),
            ("1s.", "1s.\n"),
        ] {
            let hash = FOREIGN.replace(from, to);
            assert_eq!(verify(b"", hash.as_bytes()), Some(true), "{hash}");
            assert_eq!(verify(b"x", hash.as_bytes()), Some(false), "{hash}");
        }
        for (from, to) in [
            (FOREIGN, ""),
            ("2a", "3a"),
            ("06", "03"),
            ("06", "99"),
            ("DC", "é"),
            ("1s.", ""),
        ] {
            assert_eq!(verify(b"", FOREIGN.replace(from, to).as_bytes()), None, "{to}");
        }
    }

    #[test]
    fn the_first_72_bytes_count_and_nul_ends_nothing() {
        let long = hash(&[b'x'; 72], 4);
        let matches = [71, 72, 80].map(|len| verify(&vec![b'x'; len], long.as_bytes()).unwrap());
        assert_eq!(matches, [false, true, true]);
        let with_nul = hash(b"a\0b", 4);
        let matches = ["a\0b", "a\0c", "a"].map(|given| verify(given.as_bytes(), with_nul.as_bytes()).unwrap());
        assert_eq!(matches, [true, false, false]);
    }
}
