//! The tree of a snapshot as a file, so that memory does not grow with the volume.
//!
//! A record is a tag byte, the name in the pool and the name in the tree. Both names end with NUL.
//! The file lasts for one backup, so its format is not part of the stored state.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

const LINK: u8 = b'f';
const ENTER: u8 = b'd';
const LEAVE: u8 = b'e';

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// Any entry except a directory.
    Link { version: OsString, name: OsString },
    /// A directory. Its entries follow.
    Enter { version: OsString, name: OsString },
    /// The end of a directory.
    Leave,
}

pub(super) struct Writer(BufWriter<File>);

impl Writer {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        Ok(Self(BufWriter::new(File::create(path)?)))
    }

    pub(super) fn link(&mut self, version: &str, name: &OsStr) -> io::Result<()> {
        self.write(LINK, version, name)
    }

    pub(super) fn enter(&mut self, version: &str, name: &OsStr) -> io::Result<()> {
        self.write(ENTER, version, name)
    }

    pub(super) fn leave(&mut self) -> io::Result<()> {
        self.write(LEAVE, "", OsStr::new(""))
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.0.flush()
    }

    fn write(&mut self, tag: u8, version: &str, name: &OsStr) -> io::Result<()> {
        let parts = [&[tag], version.as_bytes(), &[0], name.as_bytes(), &[0]];
        parts.iter().try_for_each(|part| self.0.write_all(part))
    }
}

pub(super) struct Reader(BufReader<File>);

impl Reader {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(BufReader::new(File::open(path)?)))
    }

    /// Reads the next record. Reaching the end of the file is an error, because callers stop at the
    /// root directory's [`Record::Leave`].
    pub(super) fn read(&mut self) -> io::Result<Record> {
        let mut tag = [0];
        self.0.read_exact(&mut tag)?;
        let version = self.name()?;
        let name = self.name()?;

        match tag {
            [LINK] => Ok(Record::Link { version, name }),
            [ENTER] => Ok(Record::Enter { version, name }),
            [LEAVE] => Ok(Record::Leave),
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }

    fn name(&mut self) -> io::Result<OsString> {
        let mut name = Vec::new();
        self.0.read_until(0, &mut name)?;
        match name.pop() {
            Some(0) => Ok(OsString::from_vec(name)),
            _ => Err(ErrorKind::UnexpectedEof.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_any_name_and_rejects_a_truncated_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let name = OsString::from_vec((1..=255).collect());
        let mut writer = Writer::create(file.path()).unwrap();
        writer.link("1-2", &name).unwrap();
        writer.finish().unwrap();
        let read = || Reader::open(file.path()).unwrap().read();
        let version = "1-2".into();
        assert_eq!(read().unwrap(), Record::Link { version, name });
        for length in (0..file.as_file().metadata().unwrap().len()).rev() {
            file.as_file().set_len(length).unwrap();
            assert_eq!(read().unwrap_err().kind(), ErrorKind::UnexpectedEof);
        }
    }
}
