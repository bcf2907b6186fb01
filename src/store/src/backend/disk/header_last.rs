//! Writes redb's header only after the pages that it names are durable.
//!
//! redb's compaction syncs header and pages together, and after a crash falls back to the commit before if a page is torn.
//! But [`Checksummed`] reports that page as corrupt before redb sees it. The store's own commits have two phases, and
//! need none of this.

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use super::Checksummed;

#[derive(Debug)]
pub(in crate::backend) struct HeaderLast {
    file: Checksummed,
    /// Written since the last sync.
    header: Mutex<Option<Vec<u8>>>,
}

impl HeaderLast {
    pub fn new(file: Checksummed) -> Self {
        Self {
            file,
            header: Mutex::default(),
        }
    }
}

impl StorageBackend for HeaderLast {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if offset == 0 && self.header.lock().is_some() {
            self.sync_data()?;
        }
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        // The durable header must not name pages that are cut off.
        self.sync_data()?;
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()?;
        let Some(header) = self.header.lock().take() else {
            return Ok(());
        };
        self.file.write(0, &header)?;
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if offset > 0 {
            return self.file.write(offset, data);
        }
        *self.header.lock() = Some(data.to_vec());
        Ok(())
    }
}
