//! Encrypts a stream of any length as a sequence of sealed records.
//!
//! Every record but the last holds [`CONTENT_BYTES`], and the last one holds less. A record is
//! bound to its position, so records cannot be reordered, and a stream that is cut short lacks its
//! last record.

use std::io::{self, Cursor, Read, Write};

use crate::key::Key;
use crate::record::{OVERHEAD_BYTES, Opener, Sealer};

/// The content of a full record.
const CONTENT_BYTES: usize = 256 << 10;

/// Encrypts what is written to it. The stream is complete only after [`Self::finish`].
#[derive(Debug)]
pub struct StreamSealer<W> {
    out: W,
    sealer: Sealer,
    position: u64,
    pending: Vec<u8>,
}

impl<W: Write> StreamSealer<W> {
    /// Begins a stream. A key must encrypt only one stream, or their records could be mixed.
    pub fn new(key: &Key, out: W) -> Self {
        Self {
            out,
            sealer: Sealer::new(key),
            position: 0,
            pending: Vec::with_capacity(CONTENT_BYTES),
        }
    }

    /// Writes the last record, and returns the output.
    ///
    /// # Errors
    /// If the output fails.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_record()?;
        Ok(self.out)
    }

    fn write_record(&mut self) -> io::Result<()> {
        let (context, mut record) = (self.position.to_be_bytes(), Vec::new());
        self.sealer.seal(&context, &self.pending, &mut record);
        self.position += 1;
        self.pending.clear();
        self.out.write_all(&record)
    }
}

impl<W: Write> Write for StreamSealer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CONTENT_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..length]);
        if self.pending.len() == CONTENT_BYTES {
            self.write_record()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Decrypts a stream. It returns only authenticated bytes, and ends only where the stream did.
#[derive(Debug)]
pub struct StreamOpener<R> {
    input: R,
    opener: Opener,
    position: u64,
    content: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<R: Read> StreamOpener<R> {
    /// Begins to read a stream.
    pub fn new(key: Key, input: R) -> Self {
        Self {
            input,
            opener: Opener::new(vec![key]),
            position: 0,
            content: Cursor::default(),
            has_ended: false,
        }
    }

    fn read_record(&mut self) -> io::Result<()> {
        let mut record = Vec::with_capacity(CONTENT_BYTES + OVERHEAD_BYTES);
        let length = (CONTENT_BYTES + OVERHEAD_BYTES) as u64;
        self.input.by_ref().take(length).read_to_end(&mut record)?;
        let opened = self.opener.open(&self.position.to_be_bytes(), &record);
        let content = opened.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        self.position += 1;
        self.has_ended = content.len() < CONTENT_BYTES;
        self.content = Cursor::new(content);
        Ok(())
    }
}

impl<R: Read> Read for StreamOpener<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let is_drained = self.content.position() == self.content.get_ref().len() as u64;
        if is_drained && !self.has_ended {
            self.read_record()?;
        }
        self.content.read(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD_BYTES: usize = CONTENT_BYTES + OVERHEAD_BYTES;

    fn sealed(key: &Key, content: &[u8]) -> Vec<u8> {
        let mut sealer = StreamSealer::new(key, Vec::new());
        for piece in content.chunks(100_003) {
            sealer.write_all(piece).unwrap();
        }
        sealer.finish().unwrap()
    }

    fn opened(key: &Key, stream: &[u8]) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        StreamOpener::new(key.clone(), stream).read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn streams_of_every_length_around_a_record_are_read_back() {
        let key = Key::generate();
        let full = CONTENT_BYTES;
        for length in [0, 1, full - 1, full, full + 1, 2 * full] {
            let content: Vec<_> = (0..length).map(|at| (at % 251) as u8).collect();
            assert!(opened(&key, &sealed(&key, &content)).unwrap() == content);
        }
    }

    #[test]
    fn a_stream_that_is_cut_extended_or_reordered_is_an_error() {
        let key = Key::generate();
        let stream = sealed(&key, &vec![7; 2 * CONTENT_BYTES + 5]);
        let records: Vec<_> = stream.chunks(RECORD_BYTES).collect();
        let cuts = [0, 1, RECORD_BYTES, 2 * RECORD_BYTES, stream.len() - 1];
        let mut damaged = cuts.map(|length| stream[..length].to_vec()).to_vec();
        damaged.push([&stream[..], b"x"].concat());
        damaged.push([records[1], records[0], records[2]].concat());
        damaged.push([records[0], records[2]].concat());
        for (at, stream) in damaged.iter().enumerate() {
            assert!(opened(&key, stream).is_err(), "stream {at}");
        }
        assert!(opened(&Key::generate(), &stream).is_err());
    }
}
