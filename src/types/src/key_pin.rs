//! Ties a user to the keys of its certificates, so that a leaked certificate can be made worthless without a new CA.
//!
//! A pin is a role without permissions, because roles are replicated, backed up and restored with their user, and etcd's
//! tools can manage them. A user without such a role accepts every certificate that has its name.

const OWNER: &str = "quorate.io/";
const KEY: &str = "/key/";

/// `digest` is the SHA-256 of the certificate's `SubjectPublicKeyInfo`, in lower-case hex.
pub fn role(user: &str, digest: &str) -> String {
    format!("{OWNER}{user}{KEY}{digest}")
}

/// The user and the digest, if the role is a pin.
pub fn parse(role: &str) -> Option<(&str, &str)> {
    let (user, digest) = role.strip_prefix(OWNER)?.rsplit_once(KEY)?;
    let is_digest = digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_digest.then_some((user, digest))
}

/// Whether a user with these roles accepts a certificate with this key.
pub fn accepts(user: &str, roles: &[String], digest: Option<&str>) -> bool {
    let own = roles.iter().filter_map(|role| parse(role));
    let mut pins = own.filter(|(owner, _)| *owner == user).peekable();
    pins.peek().is_none() || pins.any(|(_, pinned)| Some(pinned) == digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_pins_restrict_a_user() {
        let [old, new] = ["a", "b"].map(|digit| digit.repeat(64));
        let roles = ["root".to_owned(), role("shop", &new)];
        assert!(accepts("shop", &roles, Some(&new)));
        assert!(!accepts("shop", &roles, Some(&old)) && !accepts("shop", &roles, None));
        assert!(accepts("other", &roles, Some(&old)));
        assert!(accepts("shop", &[role("shop", "text")], Some(&old)));
    }
}
