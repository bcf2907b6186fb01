//! The envelope of all objects: a line of JSON, a body, and the SHA-256 of both. A body is a sequence of [`Changes`],
//! compressed and optionally encrypted.

use std::cell::RefCell;
use std::io::{self, BufRead, Read, Write};
use std::rc::Rc;

use aws_lc_rs::digest::{self, SHA256};
use bytes::Bytes;
use prost::Message;
use quorate_types::proto::quorate::Changes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encryption::{Identities, Recipients};
use crate::{Error, Result};

/// In hexadecimal, with a newline.
pub const CHECKSUM_BYTES: usize = 65;
const HEADER_BYTES_MAX: u64 = 1 << 20;
/// Higher levels save little on keys and values, and cost several times the CPU.
const ZSTD_LEVEL: i32 = 1;

/// The first bytes of an encrypted body.
pub const AGE_MAGIC: &[u8] = b"age-encryption.org/";

const MISMATCH: &str = "its checksum does not match, so it was changed or truncated";

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn checksum_line(checksum: digest::Context) -> Vec<u8> {
    (hex(checksum.finish().as_ref()) + "\n").into()
}

fn compare(computed: digest::Context, stored: &[u8]) -> Result<()> {
    if checksum_line(computed) == stored {
        Ok(())
    } else {
        Err(Error::corrupt(MISMATCH))
    }
}

/// An object without a body.
pub fn of_header(header: &impl Serialize) -> Result<Bytes> {
    let mut object = serde_json::to_vec(header).map_err(Error::local)?;
    object.push(b'\n');
    let mut checksum = digest::Context::new(&SHA256);
    checksum.update(&object);
    object.extend(checksum_line(checksum));
    Ok(object.into())
}

/// Checks a whole object. Returns its header and body.
pub fn open<H: DeserializeOwned>(object: &[u8]) -> Result<(H, &[u8])> {
    let (mut content, stored) = object.split_at(object.len().saturating_sub(CHECKSUM_BYTES));
    let mut checksum = digest::Context::new(&SHA256);
    checksum.update(content);
    compare(checksum, stored)?;
    Ok((read_header(&mut content)?, content))
}

pub fn read_header<H: DeserializeOwned>(content: &mut impl BufRead) -> Result<H> {
    let mut line = Vec::new();
    content
        .take(HEADER_BYTES_MAX)
        .read_until(b'\n', &mut line)
        .map_err(Error::corrupt)?;
    serde_json::from_slice(&line).map_err(|error| Error::corrupt(error).context("its header is malformed"))
}

/// Appends one frame of a body: its length and the message.
pub fn append_frame(frames: &mut Vec<u8>, changes: &Changes) {
    frames.extend_from_slice(&(changes.encoded_len() as u64).to_le_bytes());
    changes.encode_raw(frames);
}

pub fn read_frame(frames: &mut impl BufRead) -> io::Result<Option<Changes>> {
    if frames.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; 8];
    frames.read_exact(&mut length)?;
    let length = u64::from_le_bytes(length);
    // The length is unchecked so far, so it must not size an allocation.
    let mut frame = Vec::with_capacity(length.min(1 << 20) as usize);
    if frames.take(length).read_to_end(&mut frame)? as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(Changes::decode(Bytes::from(frame))?))
}

/// Decrypts and decompresses a body. `identities`: `None` if the backup is not encrypted.
pub fn frames<'a>(body: impl BufRead + 'a, identities: Option<&Identities>) -> Result<impl BufRead + 'a> {
    let compressed: Box<dyn Read + 'a> = match identities {
        None => Box::new(body),
        Some(identities) if identities.is_empty() => {
            return Err(Error::WrongKey(
                "it is encrypted: give the secret key with --identity".into(),
            ));
        }
        Some(identities) => {
            let identities = identities.0.iter().map(|identity| &**identity);
            match age::Decryptor::new_buffered(body).and_then(|decryptor| decryptor.decrypt(identities)) {
                Ok(decrypted) => Box::new(decrypted),
                Err(age::DecryptError::NoMatchingKeys) => {
                    return Err(Error::WrongKey("no key of --identity decrypts it".into()));
                }
                Err(error) => return Err(Error::corrupt(error).context("decrypt it")),
            }
        }
    };
    Ok(io::BufReader::new(
        zstd::Decoder::new(compressed).map_err(Error::local)?,
    ))
}

/// Checks an object piece by piece.
pub struct Checksum {
    content_left: u64,
    computed: digest::Context,
    stored: Vec<u8>,
}

impl Checksum {
    pub fn new(object_bytes: u64) -> Self {
        Self {
            content_left: object_bytes.saturating_sub(CHECKSUM_BYTES as u64),
            computed: digest::Context::new(&SHA256),
            stored: Vec::new(),
        }
    }

    /// Returns the part of the piece that is content.
    pub fn update(&mut self, mut piece: Bytes) -> Bytes {
        let content = piece.split_to(self.content_left.min(piece.len() as u64) as usize);
        self.content_left -= content.len() as u64;
        self.computed.update(&content);
        self.stored.extend(piece);
        content
    }

    pub fn verify(self) -> Result<()> {
        compare(self.computed, &self.stored)
    }
}

/// Builds an object piece by piece.
pub struct Encoder {
    compressor: zstd::Encoder<'static, Body>,
    output: Output,
    checksum: digest::Context,
}

#[derive(Clone, Default)]
struct Output(Rc<RefCell<Vec<u8>>>);

enum Body {
    Plain(Output),
    Encrypted(Box<age::stream::StreamWriter<Output>>),
}

impl Encoder {
    pub fn new(header: &impl Serialize, recipients: &Recipients) -> io::Result<Self> {
        let mut output = Output::default();
        serde_json::to_writer(&mut output, header)?;
        output.write_all(b"\n")?;
        let body = if recipients.keys.is_empty() {
            Body::Plain(output.clone())
        } else {
            let recipients = recipients.keys.iter().map(|recipient| &**recipient);
            let encryptor = age::Encryptor::with_recipients(recipients)
                .map_err(|error| io::Error::other(format!("encrypt: {error}")))?;
            Body::Encrypted(Box::new(encryptor.wrap_output(output.clone())?))
        };
        Ok(Self {
            compressor: zstd::Encoder::new(body, ZSTD_LEVEL)?,
            output,
            checksum: digest::Context::new(&SHA256),
        })
    }

    /// Returns the next piece of the object, which may be empty.
    pub fn write(&mut self, frames: &[u8]) -> io::Result<Vec<u8>> {
        self.compressor.write_all(frames)?;
        let piece = self.output.0.take();
        self.checksum.update(&piece);
        Ok(piece)
    }

    /// Returns the last piece.
    pub fn finish(mut self) -> io::Result<Vec<u8>> {
        if let Body::Encrypted(writer) = self.compressor.finish()? {
            writer.finish()?;
        }
        let mut piece = self.output.0.take();
        self.checksum.update(&piece);
        piece.extend(checksum_line(self.checksum));
        Ok(piece)
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Write for Body {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(output) => output.write(bytes),
            Self::Encrypted(writer) => writer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::proto::quorate::Row;

    use super::*;

    #[test]
    fn an_object_reads_back_and_any_damage_is_detected() {
        let key = age::pq::Identity::generate();
        let recipients = Recipients::parse(&[key.to_public().to_string()]).unwrap();
        let identities = Identities(vec![Box::new(key)]);
        let row = Row {
            key: "key".into(),
            value: "a secret value".into(),
            ..Row::default()
        };
        let rows = vec![row];
        let checkpoint = None;
        let changes = Changes { rows, checkpoint };
        let mut plain = Vec::new();
        append_frame(&mut plain, &changes);
        let mut encoder = Encoder::new(&7, &recipients).unwrap();
        let object = [encoder.write(&plain).unwrap(), encoder.finish().unwrap()].concat();
        assert!(!object.windows(6).any(|bytes| bytes == b"secret"));
        let (header, body) = open::<u32>(&object).unwrap();
        let mut read = frames(body, Some(&identities)).unwrap();
        assert_eq!((header, read_frame(&mut read).unwrap()), (7, Some(changes)));
        assert_eq!(read_frame(&mut read).unwrap(), None);
        let other = Identities(vec![Box::new(age::pq::Identity::generate())]);
        assert!(matches!(frames(body, Some(&other)), Err(Error::WrongKey(_))));
        let verify_in_pieces = |object: &[u8]| {
            let mut checksum = Checksum::new(object.len() as u64);
            for piece in object.chunks(50) {
                checksum.update(Bytes::copy_from_slice(piece));
            }
            checksum.verify()
        };
        verify_in_pieces(&object).unwrap();
        for at in 0..object.len() {
            let mut changed = object.clone();
            changed[at] ^= 1;
            for damaged in [&changed[..], &object[..at]] {
                assert!(open::<u32>(damaged).is_err(), "{at}");
                assert!(verify_in_pieces(damaged).is_err(), "{at}");
            }
        }
    }
}
