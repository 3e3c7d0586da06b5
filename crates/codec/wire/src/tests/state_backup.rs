//! Round trips of state backups, and rejection of damaged files.

use proptest::prelude::*;
use types::Timestamp;

use super::snapshot::state;
use crate::state_backup::{BackupError, Header, read, write};

fn file(header: &Header, state: &cluster_state::State) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(header, state, |chunk| std::io::Write::write_all(&mut bytes, &chunk)).unwrap();
    bytes
}

fn header() -> Header {
    Header {
        taken_at: Timestamp(7),
        term: 3,
        version: "1.2.3".into(),
        managers: vec!["m1:2377".into()],
    }
}

fn seeded() -> ProptestConfig {
    ProptestConfig {
        cases: 64,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn backup_round_trips_and_detects_damage(seed: u64, at: prop::sample::Index) {
        let mut bytes = file(&header(), &state(seed, 3));
        let (header, cluster_state) = read(&bytes[..], None).unwrap();
        prop_assert_eq!(&file(&header, &cluster_state), &bytes);
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << (seed % 8);
        for damaged in [&bytes[..at], &bytes[..]] {
            let refused = read(damaged, None).err();
            prop_assert!(matches!(refused, Some(BackupError::Damaged | BackupError::NoBackup)));
        }
    }
}

#[test]
fn newer_formats_are_not_reported_as_damage() {
    let whole = file(&header(), &state(1, 1));
    let line = whole.iter().position(|byte| *byte == b'\n').unwrap();
    for at in ["swarmd-backup ".len(), line + "\nswarmsn".len()] {
        let mut bytes = whole[..whole.len() - 4].to_vec();
        bytes[at] = b'9';
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        assert!(matches!(read(&bytes[..], None), Err(BackupError::Newer)));
    }
}

#[test]
fn an_endless_file_of_another_kind_is_refused_at_once() {
    assert!(matches!(read(std::io::repeat(0), None), Err(BackupError::NoBackup)));
}

#[test]
fn an_encrypted_backup_needs_its_key_and_detects_tampering() {
    let key = seal::Key::generate();
    let mut cluster = types::Cluster::new(types::ClusterId::MIN, Default::default());
    cluster.root_ca.ca_cert_hash = "canary".into();
    seal::set_unlock_key(&mut cluster, Some(&key));
    let mut draft = cluster_state::Draft::new(&cluster_state::State::default(), Timestamp::ZERO);
    let create = cluster_state::Action::Create(cluster.into());
    draft.add(cluster_state::Step::together(vec![create])).unwrap();
    let cluster_state = draft.finish().2;
    let whole = file(&header(), &cluster_state);
    assert!(!whole.windows(6).any(|bytes| bytes == b"canary"));
    let (_, restored) = read(&whole[..], Some(&key)).unwrap();
    assert_eq!(restored.cluster(), cluster_state.cluster());
    assert!(matches!(read(&whole[..], None), Err(BackupError::Sealed)));
    let wrong = read(&whole[..], Some(&seal::Key::generate()));
    assert!(matches!(wrong, Err(BackupError::WrongKey)));
    // Deliberate tampering can fix up the checksum, so authentication must detect it.
    let content = &whole[..whole.len() - 4];
    for at in 0..content.len() {
        let mut changed = content.to_vec();
        changed[at] ^= 1;
        for mut bytes in [changed, content[..at].to_vec()] {
            bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
            assert!(read(&bytes[..], Some(&key)).is_err(), "byte {at}");
        }
    }
}
