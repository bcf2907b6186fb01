//! How many files and connections the process may have open.

use anyhow::anyhow;
use rustix::process::{Resource, getrlimit};

/// File descriptors that connections may not use.
pub(super) const RESERVED: u64 = 150;

pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

pub fn check(limit: u64) -> anyhow::Result<()> {
    if limit <= RESERVED {
        return Err(anyhow!(
            "file descriptor limit[{limit}] of the process is too low, and should be set higher than {RESERVED} to ensure \
             internal usage"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_few_descriptors_end_the_process() {
        let text = check(RESERVED).unwrap_err().to_string();
        assert!(
            text.contains("limit[150]") && text.contains("higher than 150"),
            "{text}"
        );
        check(RESERVED + 1).unwrap();
    }
}
