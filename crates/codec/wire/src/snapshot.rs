//! Encodes the cluster state as a stream of bounded frames, and decodes it.
//!
//! The writer holds one frame at a time, and the reader accepts chunks of any size. Checksums,
//! encryption and files are the caller's responsibility.
//!
//! A stream is the magic bytes, a header frame, frames of items, and an end frame with the number
//! of items. An item is an object or a *revision*: one version of a service's spec, which is stored
//! once for all tasks that share it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use cluster_state::{LoadError, Object, SnapshotItem, State, StateBuilder};
use prost::Message;
use types::network::Network;
use types::service::{Endpoint, ServiceSpec};
use types::{ClusterId, Driver, NetworkId, Service, ServiceId, Task};

use crate::record::{self, RecordError, Shared};
use crate::swarm::v1::{self, snapshot_frame::Frame, snapshot_item::Item};

/// The newest format. A snapshot's format is the cluster's feature level, so a version that does
/// not support the level rejects the snapshot at its first bytes.
const FORMAT: u8 = types::level::NEWEST as u8;

/// The first bytes of every stream. The last of them is the format.
const MAGIC: [u8; 8] = magic(FORMAT);

const fn magic(format: u8) -> [u8; 8] {
    [b's', b'w', b'a', b'r', b'm', b's', b'n', format]
}

/// The size of a frame's length prefix.
const LENGTH_BYTES: usize = 4;

/// The keys of `SnapshotFrame.items` and `SnapshotItems.items`: number and wire type.
const ITEMS_KEY: u8 = 2 << 3 | 2;
const ITEM_KEY: u8 = 1 << 3 | 2;

/// The target size of a frame. It uses little memory and still amortizes the cost of a message.
pub const FRAME_BYTES: usize = 256 * 1024;

/// The maximum size of a frame that the reader accepts. A frame exceeds [`FRAME_BYTES`] by at most
/// one object, and an object must fit into a log entry. The limit also allows for a service that
/// carries two specs.
pub const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The metadata of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The version of the cluster state.
    pub version: u64,
    /// Feature level that all managers had agreed on.
    pub feature_level: u32,
    /// The cluster, once its object exists.
    pub cluster: Option<ClusterId>,
}

/// A snapshot cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The stream does not begin like a snapshot.
    #[error("this is not a snapshot: it begins with other bytes")]
    Magic,
    /// The stream was written by a newer version.
    #[error("the snapshot has format {found}, this version reads {FORMAT}: upgrade this manager")]
    Format {
        /// Its format.
        found: u8,
    },
    /// A frame exceeds [`FRAME_BYTES_MAX`].
    #[error("the snapshot is corrupt: a frame of {0} bytes, {FRAME_BYTES_MAX} is the most")]
    FrameSize(usize),
    /// A frame cannot be decoded.
    #[error("the snapshot is corrupt: {0}")]
    Corrupt(String),
    /// A frame or item is of a kind, or has a field, that this version does not know.
    #[error("the snapshot holds what this version does not know: upgrade this manager")]
    Unknown,
    /// Frames are not in the order header, items, end.
    #[error("the snapshot is corrupt: its frames are out of order")]
    Order,
    /// The stream ended early, or frames are missing.
    #[error("the snapshot is cut: {found} items are there")]
    Truncated {
        /// Items that were read.
        found: u64,
    },
    /// An item cannot be read.
    #[error("item {index} of the snapshot cannot be read: {source}")]
    Item {
        /// The position of the item in the stream.
        index: u64,
        /// The cause.
        source: RecordError,
    },
    /// The items do not form a valid state.
    #[error("the snapshot is corrupt: {0}")]
    Load(#[from] LoadError),
}

/// Writes a state, frame by frame.
pub struct Writer<'a> {
    items: Box<dyn Iterator<Item = SnapshotItem> + Send + 'a>,
    revisions: BTreeMap<(ServiceId, u64), Arc<ServiceSpec>>,
    next: Next,
    written: u64,
    /// Encoded items that are not yet in a frame.
    pending: Vec<u8>,
}

enum Next {
    Header(v1::SnapshotHeader),
    Items,
    Done,
}

impl<'a> Writer<'a> {
    /// Creates a writer for `state`.
    pub fn new(state: &'a State) -> Self {
        let cluster = state.cluster();
        Self {
            items: Box::new(state.snapshot_items()),
            revisions: BTreeMap::new(),
            next: Next::Header(v1::SnapshotHeader {
                version: state.version(),
                feature_level: cluster.map_or(0, |c| c.feature_level),
                cluster_id: cluster.map_or_else(Bytes::new, |c| record::id_bytes(c.id.to_bytes())),
            }),
            written: 0,
            pending: Vec::new(),
        }
    }

    fn next_item(&mut self) -> Option<v1::SnapshotItem> {
        let item = match self.items.next()? {
            SnapshotItem::Object(object) => {
                let revisions = &self.revisions;
                Item::Object(record::object_with(&object, |task| has_revision(revisions, task)))
            }
            SnapshotItem::Revision { service, version, spec } => {
                let record = Item::Revision(v1::RevisionRecord {
                    service_id: record::id_bytes(service.to_bytes()),
                    version,
                    spec: Some(Box::new((&*spec).into())),
                });
                self.revisions.insert((service, version), spec);
                record
            }
        };
        Some(v1::SnapshotItem { item: Some(item) })
    }

    /// Returns the next frame of items, or `None` at the end. Each item is encoded right after its
    /// conversion, while it is still in the CPU cache.
    fn next_items(&mut self) -> Option<Bytes> {
        // An item that overflows the frame stays in `pending`, unless it is the frame's first.
        let mut length = self.pending.len();
        while self.pending.len() <= FRAME_BYTES
            && let Some(item) = self.next_item()
        {
            self.written += 1;
            self.pending.push(ITEM_KEY);
            put_length(item.encoded_len(), &mut self.pending);
            item.encode_raw(&mut self.pending);
            if self.pending.len() <= FRAME_BYTES || length == 0 {
                length = self.pending.len();
            }
        }

        (length > 0).then(|| {
            let framed = 1 + prost::length_delimiter_len(length) + length;
            let mut out = begin_frame(&[], framed);
            out.push(ITEMS_KEY);
            put_length(length, &mut out);
            out.extend(self.pending.drain(..length));
            out.into()
        })
    }
}

fn put_length(length: usize, out: &mut Vec<u8>) {
    // Writing to a `Vec` cannot fail.
    let _written = prost::encode_length_delimiter(length, out);
}

/// Whether a task's spec was already written as a revision, so that the task can omit it.
fn has_revision(revisions: &BTreeMap<(ServiceId, u64), Arc<ServiceSpec>>, task: &Task) -> bool {
    let Some(spec) = task.service_id.zip(task.spec_version).and_then(|key| revisions.get(&key))
    else {
        return false;
    };
    Arc::ptr_eq(spec, &task.service_spec) || **spec == *task.service_spec
}

impl Iterator for Writer<'_> {
    type Item = Bytes;

    /// Returns the next frame. The first frame is preceded by the magic bytes.
    fn next(&mut self) -> Option<Bytes> {
        match std::mem::replace(&mut self.next, Next::Items) {
            Next::Header(header) => {
                let format = u8::try_from(header.feature_level.max(1)).unwrap_or(u8::MAX);
                Some(frame(&magic(format), Frame::Header(header)))
            }
            Next::Items => {
                if let Some(items) = self.next_items() {
                    return Some(items);
                }
                self.next = Next::Done;
                Some(frame(&[], Frame::End(v1::SnapshotEnd { items: self.written })))
            }
            Next::Done => {
                self.next = Next::Done;
                None
            }
        }
    }
}

fn frame(prefix: &[u8], frame: Frame) -> Bytes {
    let message = v1::SnapshotFrame { frame: Some(frame) };
    let mut out = begin_frame(prefix, message.encoded_len());
    message.encode_raw(&mut out);
    out.into()
}

fn begin_frame(prefix: &[u8], length: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(prefix.len() + LENGTH_BYTES + length);
    out.put_slice(prefix);
    // An object is far smaller than 4 GiB; a frame that is too large is refused on reading.
    out.put_u32_le(u32::try_from(length).unwrap_or(u32::MAX));
    out
}

/// Decodes a snapshot incrementally.
#[derive(Default)]
pub struct Reader {
    buffer: BytesMut,
    begun: bool,
    header: Option<Header>,
    builder: StateBuilder,
    shared: SharedParts,
    items: u64,
    ended: bool,
}

impl Reader {
    /// A reader at the beginning of a stream.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the header, once it has been read.
    pub fn header(&self) -> Option<Header> {
        self.header
    }

    /// Decodes the next chunk of the stream.
    ///
    /// # Errors
    /// Fails if the stream is corrupt or has an unknown format. The reader must then be discarded.
    pub fn feed(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        self.buffer.extend_from_slice(chunk);
        if !self.begun {
            let Some(magic) = self.buffer.first_chunk::<{ MAGIC.len() }>() else {
                return Ok(());
            };
            check_magic(magic)?;
            self.buffer.advance(MAGIC.len());
            self.begun = true;
        }
        while let Some(frame) = self.next_frame()? {
            self.read_frame(frame)?;
        }
        Ok(())
    }

    /// Returns the state after the whole stream has been fed.
    ///
    /// # Errors
    ///
    /// When the stream ended too early.
    pub fn finish(self) -> Result<State, SnapshotError> {
        let truncated = SnapshotError::Truncated { found: self.items };
        match self.header {
            Some(header) if self.ended && self.buffer.is_empty() => {
                Ok(self.builder.finish(header.version))
            }
            _ => Err(truncated),
        }
    }

    fn next_frame(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_le_bytes(*length) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(SnapshotError::FrameSize(length));
        }
        if self.buffer.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        self.buffer.advance(LENGTH_BYTES);
        Ok(Some(self.buffer.split_to(length).freeze()))
    }

    fn read_frame(&mut self, bytes: Bytes) -> Result<(), SnapshotError> {
        let length = bytes.len();
        let decoded = v1::SnapshotFrame::decode(bytes);
        let frame = decoded.map_err(|e| SnapshotError::Corrupt(e.to_string()))?;
        // prost skips unknown fields, so the frame re-encodes to a shorter length if there were
        // any.
        if frame.encoded_len() != length {
            return Err(SnapshotError::Unknown);
        }

        match frame.frame.ok_or(SnapshotError::Unknown)? {
            Frame::Header(header) if self.header.is_none() => {
                self.header = Some(read_header(&header)?);
            }
            Frame::Items(frame) if self.header.is_some() && !self.ended => {
                frame.items.into_iter().try_for_each(|item| self.read_item(item))?;
            }
            Frame::End(end) if self.header.is_some() && !self.ended => {
                if end.items != self.items {
                    return Err(SnapshotError::Truncated { found: self.items });
                }
                self.ended = true;
            }
            _ => return Err(SnapshotError::Order),
        }
        Ok(())
    }

    fn read_item(&mut self, item: v1::SnapshotItem) -> Result<(), SnapshotError> {
        let index = self.items;
        let item = match item.item.ok_or(SnapshotError::Unknown)? {
            Item::Object(object) => self.shared.object(object),
            Item::Revision(revision) => self.shared.revision(revision),
        };
        self.builder.add(item.map_err(|source| SnapshotError::Item { index, source })?)?;
        self.items += 1;
        Ok(())
    }
}

fn check_magic(magic: &[u8; MAGIC.len()]) -> Result<(), SnapshotError> {
    let format_index = magic.len() - 1;
    if magic[..format_index] != MAGIC[..format_index] {
        return Err(SnapshotError::Magic);
    }
    if !(1..=FORMAT).contains(&magic[format_index]) {
        return Err(SnapshotError::Format { found: magic[format_index] });
    }
    Ok(())
}

fn read_header(header: &v1::SnapshotHeader) -> Result<Header, SnapshotError> {
    let cluster = if header.cluster_id.is_empty() {
        None
    } else {
        let id = record::id("cluster_id", &header.cluster_id, ClusterId::from_bytes);
        Some(id.map_err(|source| SnapshotError::Item { index: 0, source })?)
    };
    Ok(Header { version: header.version, feature_level: header.feature_level, cluster })
}

/// The values that the records of a snapshot share, so that each is in memory only once.
#[derive(Default)]
struct SharedParts {
    revisions: BTreeMap<(ServiceId, u64), Arc<ServiceSpec>>,
    endpoints: BTreeMap<ServiceId, Arc<Endpoint>>,
    log_drivers: BTreeMap<ServiceId, Arc<Driver>>,
    networks: BTreeMap<(NetworkId, u64), Arc<Network>>,
}

impl SharedParts {
    fn object(&mut self, record: v1::ObjectRecord) -> Result<SnapshotItem, RecordError> {
        let mut object = record::read_object(record, self)?;
        if let Object::Service(service) = &mut object {
            self.share_specs(Arc::make_mut(service));
        }
        Ok(SnapshotItem::Object(object))
    }

    fn share_specs(&self, service: &mut Service) {
        let share = |spec: &mut Arc<ServiceSpec>, version: u64| {
            if let Some(kept) = self.revisions.get(&(service.id, version))
                && **kept == **spec
            {
                spec.clone_from(kept);
            }
        };
        share(&mut service.spec, service.spec_version);
        if let (Some(spec), Some(version)) =
            (&mut service.previous_spec, service.previous_spec_version)
        {
            share(spec, version);
        }
    }

    fn revision(&mut self, record: v1::RevisionRecord) -> Result<SnapshotItem, RecordError> {
        let service = record::id("revision.service_id", &record.service_id, ServiceId::from_bytes)?;
        let spec = record.spec.ok_or(RecordError::Unknown("revision.spec"))?;
        let spec = Arc::new(ServiceSpec::try_from(*spec)?);
        self.revisions.insert((service, record.version), Arc::clone(&spec));
        Ok(SnapshotItem::Revision { service, version: record.version, spec })
    }
}

impl Shared for SharedParts {
    fn spec(&self, record: &v1::TaskRecord) -> Option<Arc<ServiceSpec>> {
        let service = ServiceId::from_bytes(&record.service_id)?;
        self.revisions.get(&(service, record.spec_version?)).cloned()
    }

    fn share(&mut self, task: &mut Task) {
        // The task was just decoded, so `get_mut` succeeds.
        for attachment in Arc::get_mut(&mut task.networks).into_iter().flatten() {
            let network = &attachment.network;
            let key = (network.id, network.meta.version);
            share_in(&mut self.networks, key, &mut attachment.network);
        }

        let Some(service) = task.service_id else {
            return;
        };
        if let Some(endpoint) = &mut task.endpoint {
            share_in(&mut self.endpoints, service, endpoint);
        }
        if let Some(driver) = &mut task.log_driver {
            share_in(&mut self.log_drivers, service, driver);
        }
    }
}

/// Replaces a value by the equal one seen before under the same key, or remembers it.
fn share_in<K: Ord, V: PartialEq>(seen: &mut BTreeMap<K, Arc<V>>, key: K, value: &mut Arc<V>) {
    match seen.entry(key) {
        Entry::Occupied(mut kept) if **kept.get() == **value => value.clone_from(kept.get_mut()),
        Entry::Occupied(mut kept) => {
            kept.insert(Arc::clone(value));
        }
        Entry::Vacant(free) => {
            free.insert(Arc::clone(value));
        }
    }
}
