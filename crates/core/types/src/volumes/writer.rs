//! The record of the images that have written the data of a volume.
//!
//! A claim has it, a backup carries it, and a restore brings it back with the data. See
//! `design/snapshots.md`.

use crate::time::Timestamp;

/// The maximum number of writers that a claim or a backup records.
pub const WRITERS_MAX: usize = 12;

/// The maximum length of a service's name and its image together. A longer pair is not recorded.
pub const WRITER_BYTES_MAX: usize = 512;

/// An image that has started on the data of a claim.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Writer {
    /// The name of the service. A one-off command counts as the service that it was made from.
    pub service: String,
    /// The image.
    pub image: String,
    /// When it started, or when its data was restored.
    pub started_at: Timestamp,
    /// When its task was created, which orders tasks that overlap. Zero after a restore.
    pub task_created_at: Timestamp,
    /// Whether a task of the service has come up with this image. One-off commands do not count.
    pub has_run: bool,
}

/// The image with which a service had last written the data of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceImage {
    /// The name of the service.
    pub service: String,
    /// The image.
    pub image: String,
}

impl ServiceImage {
    /// Whether it may be recorded. It becomes a tag of restic, which splits tags at commas.
    pub fn is_valid(&self) -> bool {
        let is_plain = |text: &str| {
            !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
        };
        self.service.len() + self.image.len() <= WRITER_BYTES_MAX
            && is_plain(&self.service)
            && is_plain(&self.image)
    }

    /// Returns the record for data that was restored at this time.
    pub fn restored_at(self, time: Timestamp) -> Writer {
        Writer {
            service: self.service,
            image: self.image,
            started_at: time,
            task_created_at: Timestamp::ZERO,
            has_run: true,
        }
    }
}

impl From<&Writer> for ServiceImage {
    fn from(writer: &Writer) -> Self {
        Self { service: writer.service.clone(), image: writer.image.clone() }
    }
}

/// Returns the last image of each service in a record, oldest first.
pub fn last_images(writers: &[Writer]) -> Vec<ServiceImage> {
    let mut images: Vec<ServiceImage> = Vec::new();
    for writer in writers {
        images.retain(|earlier| earlier.service != writer.service);
        images.push(writer.into());
    }
    images
}
