//! The file in which a node stores the spec of a replication group, and the record of its copy.
//!
//! It has the line `swarmd-mirror VERSION`, a length-delimited protocol buffer, and padding. An
//! update overwrites a spare file of the same size and exchanges the two, so that a full disk does
//! not prevent a failover.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use prost::Message;
use types::ClusterId;
use types::replication::GroupSpec;
use volume_replication_lifecycle::Record;

use crate::files::{self, Context, Result};

const FILE: &str = "record";
const SPARE_FILE: &str = "record.spare";
const HEADER: &[u8] = b"swarmd-mirror 1\n";

/// This has room for the largest spec.
const PADDED_BYTES: usize = 32 << 10;

/// What a node stores about a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) spec: GroupSpec,
    pub(crate) record: Record,
}

#[derive(Clone, PartialEq, Message)]
struct Version1 {
    #[prost(string, tag = "1")]
    cluster_id: String,
    #[prost(message, optional, tag = "2")]
    spec: Option<wire::swarm::v1::MirrorSpec>,
    #[prost(uint64, tag = "3")]
    size: u64,
    #[prost(uint64, tag = "4")]
    created_term: u64,
    #[prost(uint64, tag = "5")]
    file_system_size: u64,
    #[prost(string, repeated, tag = "6")]
    finished: Vec<String>,
    #[prost(uint64, tag = "7")]
    sequence: u64,
    #[prost(bool, tag = "8")]
    restored: bool,
}

impl Stored {
    /// Reads the record in a copy's directory, if there is one.
    pub(crate) fn load(dir: &Path, cluster: ClusterId) -> Result<Option<Self>> {
        let path = dir.join(FILE);
        let bytes = files::if_present(fs::read(&path)).cannot("read", &path)?;
        let stored = bytes.map(|bytes| Self::decode(&bytes, cluster));
        stored.transpose().cannot("read", &path)
    }

    /// Replaces the record durably.
    pub(crate) fn save(&self, dir: &Path, cluster: ClusterId) -> Result<()> {
        let path = dir.join(FILE);
        let spare = dir.join(SPARE_FILE);
        let bytes = self.encode(cluster);
        let write_spare = || {
            let mut file = File::options().write(true).create(true).truncate(false).open(&spare)?;
            file.write_all(&bytes)?;
            file.sync_all()
        };

        if files::exists(&path)? {
            write_spare().cannot("write", &spare)?;
            return files::exchange(&spare, &path);
        }

        files::create_private(dir)?;
        let created = write_spare().and_then(|()| fs::rename(&spare, &path));
        created.and_then(|()| write_spare()).cannot("write", &path)?;

        // The directories of the copy, of the cluster and of all copies may be new too.
        path.ancestors().take(4).try_for_each(files::sync_parent)
    }

    fn encode(&self, cluster: ClusterId) -> Vec<u8> {
        let message = Version1 {
            cluster_id: cluster.to_string(),
            spec: Some(wire::replication::spec(&self.spec)),
            size: self.record.size,
            created_term: self.record.created_term,
            file_system_size: self.record.file_system_size,
            finished: self.record.finished.iter().cloned().collect(),
            sequence: self.record.sequence,
            restored: self.record.is_restored,
        };
        let mut bytes = [HEADER, &message.encode_length_delimited_to_vec()].concat();
        bytes.resize(bytes.len().next_multiple_of(PADDED_BYTES), 0);
        bytes
    }

    fn decode(bytes: &[u8], cluster: ClusterId) -> Result<Self> {
        let body = bytes.strip_prefix(HEADER).ok_or("it is damaged, or from a newer release")?;
        let message = Version1::decode_length_delimited(body).map_err(|error| error.to_string())?;
        if message.cluster_id != cluster.to_string() {
            return Err(format!("it belongs to cluster {:?}", message.cluster_id));
        }

        let spec = wire::replication::read_spec(message.spec).map_err(|error| error.to_string())?;

        // Stored by 0.7.0 and earlier releases without a number. It would be at least the term.
        let sequence = message.sequence.max(spec.term);

        Ok(Self {
            spec,
            record: Record {
                size: message.size,
                created_term: message.created_term,
                file_system_size: message.file_system_size,
                finished: message.finished.into_iter().collect(),
                sequence,
                is_restored: message.restored,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use types::claim::VOLUME_NAME_BYTES_MAX;
    use types::replication::{GroupPhase, MemberStage, VOLUMES_MAX};

    use super::*;
    use crate::testing::{self, Tmpfs};

    fn stored(term: u64) -> Stored {
        let record = Record {
            size: 3,
            created_term: 4,
            file_system_size: 5,
            finished: ["db".to_owned()].into(),
            sequence: term,
            is_restored: false,
        };
        let spec = testing::spec(term, GroupPhase::Paired, MemberStage::Active);
        Stored { spec, record }
    }

    #[test]
    fn reads_the_last_record_of_its_own_cluster_only() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("all/cluster/group");
        assert_eq!(Stored::load(&dir, ClusterId::MIN), Ok(None));
        for term in [u64::MAX, 1, 2] {
            stored(term).save(&dir, ClusterId::MIN).unwrap();
            assert_eq!(Stored::load(&dir, ClusterId::MIN), Ok(Some(stored(term))));
        }
        let mut restored = stored(3);
        (restored.record.sequence, restored.record.is_restored) = (9, true);
        restored.save(&dir, ClusterId::MIN).unwrap();
        assert_eq!(Stored::load(&dir, ClusterId::MIN), Ok(Some(restored)));

        let foreign = Stored::load(&dir, ClusterId::MAX).unwrap_err();
        assert!(foreign.contains("belongs to cluster"), "{foreign}");
        fs::write(dir.join(FILE), "swarmd-mirror 2\n").unwrap();
        let newer = Stored::load(&dir, ClusterId::MIN).unwrap_err();
        assert!(newer.contains("newer release"), "{newer}");
    }

    #[test]
    fn the_format_of_version_1_never_changes() {
        let cluster = ClusterId::MIN.to_string();
        let spec = wire::replication::spec(&stored(1).spec).encode_to_vec();
        let tail = b"\x18\x03\x20\x04\x28\x05\x32\x02db";
        let spec_head = [0x12, spec.len() as u8];
        let body = [b"\x0a\x19", cluster.as_bytes(), &spec_head, &spec, tail].concat();
        let bytes = [b"swarmd-mirror 1\n", &[body.len() as u8][..], &body].concat();
        assert_eq!(Stored::decode(&bytes, ClusterId::MIN), Ok(stored(1)));
    }

    #[test]
    fn stores_the_largest_spec_on_a_full_disk() {
        let Some(disk) = Tmpfs::new("1m") else { return };
        let dir = disk.path().join("all/cluster/group");
        stored(1).save(&dir, ClusterId::MIN).unwrap();
        fs::write(disk.path().join("filler"), vec![1; 1 << 20]).unwrap_err();
        let mut large = stored(2);
        let member = large.spec.volumes["db"];
        let names = (0..VOLUMES_MAX).map(|at| format!("{at:0VOLUME_NAME_BYTES_MAX$}"));
        large.spec.volumes = names.clone().map(|name| (name, member)).collect();
        large.record.finished = names.collect();
        for _ in 0..2 {
            large.save(&dir, ClusterId::MIN).unwrap();
        }
        assert_eq!(Stored::load(&dir, ClusterId::MIN), Ok(Some(large)));
    }

    proptest! {
        #[test]
        fn a_truncated_record_is_never_read_as_another(length in 0..200usize) {
            let bytes = stored(1).encode(ClusterId::MIN);
            if let Ok(read) = Stored::decode(&bytes[..length], ClusterId::MIN) {
                prop_assert_eq!(read, stored(1));
            }
        }
    }
}
