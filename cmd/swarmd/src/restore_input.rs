//! Reads the beginning of the file of `restore`, to tell a kit from a backup.
//!
//! The reader of backups and the process in the background open the file again. A pipe can be read
//! only once, so its content is forwarded through a new one. No secret reaches a disk.

use std::fs::File;
use std::io::{self, PipeReader, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use text::decode_lossy;

use crate::{detach, join_token};

/// The environment variable that tells the background child where to read the file.
pub(crate) const PATH_ENV: &str = "SWARMD_RESTORE_INPUT";

/// How much of a file is searched for a kit.
const KIT_BYTES_MAX: u64 = 1 << 20;

/// The file of a restore.
pub(crate) struct RestoreInput {
    /// Where this process or its child can read the whole file, once.
    pub(crate) path: PathBuf,
    /// The beginning of the file.
    pub(crate) text: String,
    /// Keeps `path` valid.
    _pipe: Option<PipeReader>,
}

impl RestoreInput {
    /// Opens a file, a pipe, or standard input for `-`.
    pub(crate) fn open(given: &Path) -> io::Result<Self> {
        let path = match std::env::var_os(PATH_ENV) {
            Some(forwarded) if detach::is_child() => PathBuf::from(forwarded),
            _ => given.to_owned(),
        };
        if path.is_file() || (!path.exists() && path != Path::new(join_token::STDIN)) {
            // The reader of backups reports a file that cannot be read.
            let head = File::open(&path).and_then(|mut file| read_head(&mut file));
            return Ok(Self {
                text: decode_lossy(&head.unwrap_or_default()).into_owned(),
                path,
                _pipe: None,
            });
        }

        if path == Path::new(join_token::STDIN) {
            Self::forward(io::stdin())
        } else {
            Self::forward(File::open(&path)?)
        }
    }

    fn forward(mut source: impl Read + Send + 'static) -> io::Result<Self> {
        let head = read_head(&mut source)?;
        let text = decode_lossy(&head).into_owned();

        // A copy that fails looks like a file that is cut short, which its reader reports.
        let (reader, mut writer) = io::pipe()?;
        let mut content = io::Cursor::new(head).chain(source);
        std::thread::Builder::new().spawn(move || io::copy(&mut content, &mut writer))?;

        let path = Path::new("/proc/self/fd").canonicalize()?.join(reader.as_raw_fd().to_string());
        Ok(Self { path, text, _pipe: Some(reader) })
    }
}

fn read_head(source: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    source.take(KIT_BYTES_MAX).read_to_end(&mut head)?;
    Ok(head)
}
