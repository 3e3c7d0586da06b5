//! How a client asks a node what it has at a path.
//!
//! The question travels as a request for the node's engine, and the node answers it itself. Like
//! every such request, it is for admins only.

/// The operation of the `GET` request. Its query is the path, without any encoding.
pub const OPERATION: &str = "swarmd/host-path";

/// The header of the response that names the [`Content`].
pub const HEADER: &str = "content";

/// What a node has at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// Nothing.
    Missing,
    /// An empty directory.
    Empty,
    /// A directory with entries.
    Directory,
    /// A regular file.
    File,
    /// A socket, a named pipe or a device.
    Special,
}

impl Content {
    const ALL: [Self; 5] = [Self::Missing, Self::Empty, Self::Directory, Self::File, Self::Special];

    /// The value of [`HEADER`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Empty => "empty",
            Self::Directory => "directory",
            Self::File => "file",
            Self::Special => "special",
        }
    }

    /// Reads the value of [`HEADER`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == name)
    }
}
