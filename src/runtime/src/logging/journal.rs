//! systemd's journal as an output. Each line is sent as one datagram of fields, in journald's own protocol. As in etcd,
//! a line that the journal doesn't accept is written to standard error.
//!
//! The crate `tracing-journald` (0.3) does not fit. It sends from the thread that logs, which a slow journal would block,
//! and drops what the journal refuses. Its `MESSAGE` is only the event's message, where etcd's is the whole line.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use super::Format;

pub(super) struct Journal {
    socket: UnixDatagram,
    format: Format,
    /// `SYSLOG_IDENTIFIER`, by which `journalctl -t` finds the program's lines.
    program: String,
}

impl Journal {
    pub fn open(path: impl AsRef<Path>, format: Format) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(path)?;
        let program = std::env::args_os().next().unwrap_or_default();
        let program = Path::new(&program).file_name().unwrap_or(OsStr::new("quorate"));
        Ok(Self {
            socket,
            format,
            program: program.to_string_lossy().into_owned(),
        })
    }
}

impl Write for Journal {
    /// Sends the first line of `bytes`; the caller repeats the call for the others.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes
            .iter()
            .position(|byte| *byte == b'\n')
            .map_or(bytes.len(), |at| at + 1);
        let line = bytes[..taken].trim_ascii_end();
        if line.is_empty() {
            return Ok(taken);
        }
        let priority = priority(line, self.format);
        let head = format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER={}\nMESSAGE=", self.program);
        if self.socket.send(&[head.as_bytes(), line, b"\n"].concat()).is_err() {
            return io::stderr().write(&bytes[..taken]);
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The syslog priority for the level at the start of a line.
fn priority(line: &[u8], format: Format) -> u8 {
    let level = match format {
        Format::Json => line.split(|byte| *byte == b'"').nth(3),
        Format::Console => line.split(|byte| *byte == b'\t').nth(1),
    };
    match level {
        Some(b"debug") => 7,
        Some(b"warn") => 4,
        Some(b"error") => 3,
        Some(b"dpanic" | b"panic" | b"fatal") => 2,
        _ => 6,
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Level, Record};
    use super::*;

    #[test]
    fn each_line_is_a_datagram_with_its_priority() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        assert!(Journal::open(&path, Format::Json).is_err());
        let journald = UnixDatagram::bind(&path).unwrap();
        for format in [Format::Json, Format::Console] {
            let mut journal = Journal::open(&path, format).unwrap();
            let mut lines = Vec::new();
            let levels = [
                (Level::Debug, 7),
                (Level::Info, 6),
                (Level::Warn, 4),
                (Level::Error, 3),
                (Level::Fatal, 2),
            ];
            for (level, _) in levels {
                Record::new(level, "two\nlines").encode(format, &mut lines);
            }
            journal.write_all(&lines).unwrap();
            for (level, priority) in levels {
                let mut datagram = [0; 1024];
                let length = journald.recv(&mut datagram).unwrap();
                let text = std::str::from_utf8(&datagram[..length]).unwrap();
                let fields: Vec<&str> = text.lines().collect();
                assert_eq!(fields.len(), 3, "{text}");
                assert_eq!(fields[0], format!("PRIORITY={priority}"));
                assert!(fields[1].starts_with("SYSLOG_IDENTIFIER=quorate_runtime"), "{text}");
                assert!(
                    fields[2].starts_with("MESSAGE=") && fields[2].contains(level.name()),
                    "{text}"
                );
            }
        }
    }
}
