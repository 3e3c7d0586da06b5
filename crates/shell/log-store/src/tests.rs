//! Tests of the whole path: from a log through batchers and stores to a merged result.

use std::fs;
use std::ops::Range;

use prost::Message;
use seal::Key;
use tempfile::TempDir;
use types::Entropy;
use types::entropy::SeededEntropy;

use crate::chunk::Decoder;
use crate::*;

const START: u64 = 500_000 * HOUR;
const UNLIMITED: Limits = Limits { not_before: 0, bytes: u64::MAX, disk_bytes: u64::MAX };

struct Keeper {
    store: Store,
    dir: TempDir,
}

fn open(dir: &TempDir) -> Store {
    Store::open(dir.path(), vec![Key::new([7; 32])]).unwrap()
}

fn source(name: &str) -> Source {
    Source {
        id: format!("{name}.1"),
        service: name.into(),
        owner: name.into(),
        ..Source::default()
    }
}

fn line(at: u64, data: impl Into<Vec<u8>>) -> Line {
    Line { at, data: data.into(), ..Line::default() }
}

/// Returns one line for each second.
fn numbered(numbers: Range<u64>) -> Vec<Line> {
    numbers.map(|number| line(START + number * SECOND, format!("line {number}\n"))).collect()
}

fn noise(random: &mut SeededEntropy, bytes: usize) -> Vec<u8> {
    (0..bytes / 8).flat_map(|_| random.next_u64().to_le_bytes()).chain(*b"\n").collect()
}

impl Keeper {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { store: open(&dir), dir }
    }

    fn restart(self) -> Self {
        drop(self.store);
        Self { store: open(&self.dir), dir: self.dir }
    }

    /// Acts as an agent that has just started, and whose engine has `log`.
    fn receive(&mut self, name: &str, log: &[Line]) {
        let stored = self.store.find(&source(name).id, 0).unwrap();
        let mut batcher = Batcher::new(stored.map(|stored| stored.cursor).unwrap_or_default());
        for (index, line) in log.iter().enumerate() {
            batcher.push(line.at, line.is_stderr, &line.data);
            if (batcher.is_full() || index + 1 == log.len())
                && let Some(batch) = batcher.take()
            {
                self.store.append(source(name), &batch, line.at).unwrap();
            }
        }
        self.store.sync().unwrap();
    }
}

/// Reads all pages of a query, which are as short as they can be.
fn search(keepers: &[&Keeper], mut query: Query) -> Page {
    let ask = |query: &Query| {
        let pages =
            keepers.iter().map(|keeper| keeper.store.reader().page(query, || true).unwrap());
        merge::pages(query, pages.collect())
    };
    let coverage = ask(&Query { wants_coverage: true, ..query.clone() }).coverage;

    let mut result = Page::default();
    loop {
        let mut page = ask(&query);
        merge::fill_gaps(&mut page, &coverage);
        let place = if query.is_backward { 0 } else { result.lines.len() };
        result.lines.splice(place..place, page.lines);
        result.gaps.extend(page.gaps);
        result.gaps.dedup();

        let Some(next) = page.next else { return result };
        query.continue_at(next);
    }
}

fn of_service(name: &str) -> Query {
    Query { names: vec![name.into()], ..Query::default() }
}

/// The engine's log grows and rotates, while the agent restarts and the keeper loses its last
/// writes. The two streams are slightly out of order, and some lines share their time.
#[test]
fn every_line_is_stored_once_or_lies_in_a_gap() {
    let mut decoder = Decoder::new().unwrap();
    for seed in 0..200 {
        let mut random = SeededEntropy::new(seed);
        let rotates = seed % 2 == 0;
        let mut log = Vec::new();
        let mut first_in_engine = 0;
        let mut batches: Vec<Batch> = Vec::new();

        for round in 0..20 {
            if rotates && round > 0 && random.below(4) == 0 {
                first_in_engine = log.len();
            }
            let mut at = START + round * 7 * SECOND;
            for _ in 0..=random.below(8) {
                at += random.below(2) * 10;
                let is_stderr = random.below(3) == 0;
                log.push(Line {
                    is_stderr,
                    ..line(at - 15 * u64::from(is_stderr), format!("{}\n", log.len()))
                });
            }

            batches.truncate(batches.len().saturating_sub(random.below(2) as usize).max(1));
            let mut batcher =
                Batcher::new(batches.last().map(|batch| batch.to).unwrap_or_default());
            let since = batcher.read_from();
            let lines_until_crash =
                if round == 19 { usize::MAX } else { 1 + random.below(40) as usize };
            for line in log[first_in_engine..]
                .iter()
                .filter(|line| line.at >= since)
                .take(lines_until_crash)
            {
                batcher.push(line.at, line.is_stderr, &line.data);
            }
            batches.extend(batcher.take());
        }

        let chunks = batches.iter().flat_map(|batch| &batch.chunk);
        let stored: Vec<_> = chunks.flat_map(|chunk| decoder.lines(chunk, None).unwrap()).collect();
        let gaps: Vec<_> = batches.iter().flat_map(|batch| &batch.gaps).collect();
        assert!(rotates || gaps.is_empty(), "seed {seed}");

        let is_in_gap =
            |line: &Line| gaps.iter().any(|gap| (gap.from - 15..=gap.to).contains(&line.at));
        log.retain(|line| stored.contains(line) || !is_in_gap(line));
        assert_eq!(stored, log, "seed {seed}");
    }
}

#[test]
fn a_repeated_batch_is_rejected_also_after_a_restart() {
    let mut keeper = Keeper::new();
    let mut batcher = Batcher::default();
    batcher.push(START, false, b"once\n");
    let batch = batcher.take().unwrap();
    keeper.store.append(source("web"), &batch, START).unwrap();

    let repeated = keeper.restart().store.append(source("web"), &batch, START + HOUR);
    assert!(matches!(repeated, Err(Error::WrongCursor)));
}

#[test]
fn keepers_fill_the_gaps_of_each_other_in_both_directions() {
    let mut first = Keeper::new();
    first.receive("web", &numbered(0..10));
    first.receive("web", &numbered(30..60));
    let mut second = Keeper::new();
    second.receive("web", &numbered(0..20));

    let found = search(&[&first, &second], Query::default());
    assert_eq!(
        found.gaps,
        [Gap::new(START + 19 * SECOND, START + 30 * SECOND, GapReason::Rotated)]
    );

    second.receive("web", &numbered(0..40));
    second.receive("web", &numbered(50..70));
    for is_backward in [false, true] {
        let found = search(&[&first, &second], Query { is_backward, ..Query::default() });
        assert_eq!(found.lines, numbered(0..70));
        assert_eq!(found.gaps, []);
    }
}

#[test]
fn a_clock_that_was_set_back_repeats_no_line() {
    let log = [numbered(7_200..7_205), numbered(0..10)].concat();
    let mut keeper = Keeper::new();
    for length in [3, 8, 15] {
        keeper = keeper.restart();
        keeper.receive("web", &log[..length]);
    }
    assert_eq!(search(&[&keeper], Query::default()).lines, [&log[5..], &log[..5]].concat());
}

#[test]
fn a_search_selects_by_pattern_period_and_owner() {
    let mut keeper = Keeper::new();
    keeper.receive("web", &numbered(0..30));
    let grep = |pattern: &str| Query { pattern: pattern.into(), ..Query::default() };
    let lines = |query| search(&[&keeper], query).lines;

    assert_eq!(lines(grep("^line 2$")), numbered(2..3));
    assert_eq!(lines(grep("(?i)LINE 1.")), numbered(10..20));
    assert_eq!(lines(grep(r"1\sline")), []);
    assert_eq!(lines(grep("x*")), numbered(0..30));
    assert_eq!(
        lines(Query { since: START + SECOND, until: Some(START + 3 * SECOND), ..grep("") }),
        numbered(1..4)
    );
    assert_eq!(lines(Query { is_confined: true, owners: vec!["db".into()], ..grep("") }), []);
    assert!(Pattern::new("(a{1000}){1000}").is_err());
}

#[test]
fn a_huge_binary_line_is_cut_and_found_whole() {
    let mut log = vec![line(START, [0xff; 16 << 10]); 100];
    log[1].data[..6].copy_from_slice(b"needle");
    log.extend([line(START, "end\n"), line(START + 1, "next\n")]);
    let mut keeper = Keeper::new();
    keeper.receive("web", &log);

    let found = search(&[&keeper], Query { pattern: "needle|next".into(), ..Query::default() });
    assert_eq!(found.lines[..4], log[..4]);
    assert_eq!(found.lines[4..], [line(START, " [cut at 64 KiB]\n"), line(START + 1, "next\n")]);
}

#[test]
fn a_flood_leaves_one_gap_and_the_next_second_is_kept() {
    let text = format!("{:1007}\n", "");
    let mut log: Vec<_> = (0..3_000).map(|number| line(START + number, &*text)).collect();
    log.extend(numbered(1..2));
    let mut keeper = Keeper::new();
    keeper.receive("web", &log);

    let found = search(&[&keeper], Query::default());
    assert_eq!(found.lines.len(), 1_024 + 1);
    assert_eq!(found.gaps, [Gap::new(START + 1_023, START + 2_999, GapReason::Flood)]);
}

#[test]
fn limits_take_the_oldest_lines_of_the_largest_service_first() {
    let mut random = SeededEntropy::new(1);
    let mut keeper = Keeper::new();
    let mut quiet = Vec::new();
    let mut noisy = Vec::new();
    for at in (0..8).map(|hour| START + hour * HOUR) {
        quiet.push(line(at, "hello\n"));
        noisy.extend((0..4).map(|offset| line(at + offset, noise(&mut random, 60_000))));
        keeper.receive("quiet", &quiet);
        keeper.receive("noisy", &noisy);
    }

    keeper.store.enforce(Limits { bytes: 1 << 20, ..UNLIMITED }).unwrap();
    assert!(keeper.store.bytes() <= 1 << 20);
    assert_eq!(search(&[&keeper], of_service("quiet")).lines, quiet);
    let found = search(&[&keeper], of_service("noisy"));
    assert!(found.lines.len() >= 8 && noisy.ends_with(&found.lines));
    assert_eq!(found.gaps[0].reason(), GapReason::Evicted);

    keeper.store.enforce(Limits { not_before: START + 2 * HOUR, ..UNLIMITED }).unwrap();
    assert_eq!(search(&[&keeper], of_service("quiet")).lines, quiet[2..]);
    keeper.store.enforce(Limits { disk_bytes: 400_000, ..UNLIMITED }).unwrap();
    assert_eq!(search(&[&keeper], of_service("quiet")).lines, quiet[7..]);
}

#[test]
fn a_damaged_file_is_set_aside_and_the_others_are_read() {
    let damages: [fn(&mut Vec<u8>); 3] = [
        |file| file[..100].fill(1),
        |file| file.truncate(5_000),
        |file| *file.iter_mut().nth_back(6_000).unwrap() ^= 1,
    ];
    for damage in damages {
        let log =
            [line(START, noise(&mut SeededEntropy::new(1), 30_000)), line(START + HOUR, "b\n")];
        let mut keeper = Keeper::new();
        keeper.receive("web", &log[..1]);
        keeper.receive("web", &log);

        let path = keeper.store.files[0].path.clone();
        let mut bytes = fs::read(&path).unwrap();
        assert!(!bytes.windows(32).any(|window| *window == log[0].data[..32]), "not encrypted");
        damage(&mut bytes);
        fs::write(path, bytes).unwrap();

        let mut keeper = keeper.restart();
        let mut reader = keeper.store.reader();
        assert_eq!(reader.page(&Query::default(), || false).unwrap().lines.len(), 1);
        reader.into_damaged().iter().for_each(|path| keeper.store.set_aside(path));
        assert_eq!(keeper.restart().store.damaged_files().count(), 1);
    }
}

#[test]
fn malformed_chunks_are_rejected_without_a_panic() {
    let mut decoder = Decoder::new().unwrap();
    let mut builder = chunk::Builder::default();
    builder.push(START, false, &vec![0; 8 << 20]);
    assert!(matches!(decoder.validate(&builder.take().unwrap()), Err(Error::Malformed)));

    numbered(0..5).iter().for_each(|line| builder.push(line.at, false, &line.data));
    let valid = builder.take().unwrap().encode_to_vec();
    let mut random = SeededEntropy::new(1);
    for _ in 0..5_000 {
        let mut bytes = valid.clone();
        bytes[random.next_u64() as usize % valid.len()] = random.next_u64() as u8;
        if let Ok(chunk) = Chunk::decode(&bytes[..]) {
            assert_eq!(decoder.validate(&chunk).is_ok(), decoder.lines(&chunk, None).is_ok());
        }
    }
}

#[test]
fn keys_survive_the_rotation_of_the_data_key() {
    let dir = tempfile::tempdir().unwrap();
    let data_keys = [Key::generate(), Key::generate()];
    let before = keys::load(dir.path(), &data_keys[1..]).unwrap();
    let during = keys::load(dir.path(), &data_keys).unwrap();

    assert_eq!(during[1..], before);
    assert_eq!(keys::load(dir.path(), &data_keys[..1]).unwrap(), during);
}
