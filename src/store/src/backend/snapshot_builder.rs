//! Encodes rows and records from elsewhere as the stream that [`Import`](super::Import) reads. So a restored store goes
//! through the same checks as a received one.

use bytes::Bytes;

use super::change::{Row, SystemWrite};
use super::error::Error;
use super::format;
use super::snapshot_format::{self, Counts, Encoder, Header};

/// Approximate size of a piece.
const PIECE_BYTES: usize = 1 << 20;

/// Takes all rows, ascending, and then all records.
pub(crate) struct SnapshotBuilder {
    encoder: Encoder,
    body: Vec<u8>,
    counts: Counts,
    meta: Vec<u8>,
    value: Vec<u8>,
}

impl SnapshotBuilder {
    /// Returns the first piece, too.
    pub fn begin(applied: super::Applied, revision: i64, compacted: i64) -> (Self, Bytes) {
        let mut encoder = Encoder::default();
        let header = encoder.header(&Header {
            applied,
            revision,
            compacted,
        });
        let builder = Self {
            encoder,
            body: Encoder::body(PIECE_BYTES),
            counts: Counts::default(),
            meta: Vec::new(),
            value: Vec::new(),
        };
        (builder, header)
    }

    /// Returns a piece when one is full.
    pub fn row(&mut self, row: &Row) -> Result<Option<Bytes>, Error> {
        format::encode_meta(row, &mut self.meta);
        format::encode_value(row.id, &row.value, &mut self.value);
        let value = (!row.tombstone).then_some(&self.value[..]);
        snapshot_format::put_row(&mut self.body, row.id, &self.meta, value);
        self.counts.rows += 1;
        if self.body.len() >= PIECE_BYTES {
            self.end_rows().map(Some)
        } else {
            Ok(None)
        }
    }

    /// Returns the last pieces. Of several writes to one record, the last one counts.
    pub fn end(mut self, records: Vec<SystemWrite>) -> Result<Vec<Bytes>, Error> {
        let rows = self.end_rows()?;
        let records: std::collections::BTreeMap<_, _> = records
            .into_iter()
            .map(|(table, name, value)| (format::system_key(table, &name), value))
            .collect();
        let mut body = Encoder::body(0);
        for (key, value) in &records {
            let Some(value) = value else { continue };
            snapshot_format::put_record(&mut body, key, &format::encode_record(key, &value.encode()));
            self.counts.records += 1;
        }
        let records = self.encoder.records(body)?;
        Ok(vec![rows, records, self.encoder.end(self.counts)?])
    }

    fn end_rows(&mut self) -> Result<Bytes, Error> {
        self.encoder
            .rows(std::mem::replace(&mut self.body, Encoder::body(PIECE_BYTES)))
    }
}
