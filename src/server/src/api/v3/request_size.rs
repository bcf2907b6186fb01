//! Checks a write against `--max-request-bytes` before it is proposed.

use crate::member::Member;
use quorate_store::command::Principal;
use quorate_types::{Error, Status};

/// Bytes that etcd's internal request adds to the client's request before the size is compared with
/// `--max-request-bytes`: tag and length of the request and of the header, and the tag of the header's id. Valid for
/// requests of 16 KiB to 2 MiB.
const REQUEST_OVERHEAD: usize = 8;

impl Member {
    /// Checks a request of `encoded` bytes against `--max-request-bytes`. As in etcd, the name of its user counts.
    pub fn check_size(&self, encoded: usize, principal: &Principal) -> Result<(), Status> {
        // etcd's request ids are the low 16 bits of the member id, followed by 48 bits of time and count.
        let id = prost::encoding::encoded_len_varint((self.id.0 << 48) | 0xffff_ffff_ffff);
        let user = match principal {
            Principal::User { name, auth_revision } => {
                // A tag and a length before the name, and a tag before the revision.
                3 + name.len() + prost::encoding::encoded_len_varint(*auth_revision)
            }
            Principal::Unnamed | Principal::Member => 0,
        };
        if encoded + REQUEST_OVERHEAD + id + user > self.limits.request_bytes {
            return Err(Error::RequestTooLarge.into());
        }
        Ok(())
    }
}
