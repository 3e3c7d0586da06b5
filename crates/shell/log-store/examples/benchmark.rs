//! Measures what keeping lines costs, and compares a search with `zstdgrep`.
//!
//! ```sh
//! cargo run --release -p log-store --example benchmark [MEGABYTES]
//! ```
//!
//! All figures are processor time. They leave out the engine, TLS and gRPC, which the rig's test
//! `kept_logs::reports_the_cost_of_a_thousand_lines_a_second` includes.

use std::error::Error;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use log_store::{Batcher, HOUR, Query, SECOND, Source, Store};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use seal::Key;
use types::Entropy;
use types::entropy::SeededEntropy;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const TASKS: usize = 10;
const LINES_PER_SECOND: u64 = 1_000;
const KEEPERS: f64 = 2.0;
const PATTERNS: [&str; 2] = ["order 4711 ", "status=50[0-9] .* order 47"];

fn processor_secs(who: UsageWho) -> Result<f64> {
    let used = getrusage(who)?;
    Ok((used.user_time() + used.system_time()).num_microseconds() as f64 / 1e6)
}

fn request_line(random: &mut SeededEntropy) -> String {
    format!(
        "198.18.{}.{} GET /shop/items/{} HTTP/1.1 status={} bytes={} order {} \
         \"Mozilla/5.0 (X11; Linux x86_64)\"\n",
        random.below(4),
        random.below(256),
        random.below(5_000),
        if random.below(100) == 0 { 502 } else { 200 },
        random.below(20_000),
        random.below(100_000),
    )
}

/// Writes the same lines to the store and to a zstd file. Returns the share of a core that the
/// store would take in real time.
fn fill(store: &mut Store, archive: &Path, bytes_wanted: usize) -> Result<f64> {
    let mut archive = zstd::Encoder::new(File::create(archive)?, 0)?;
    let mut random = SeededEntropy::new(1);
    let mut batchers: [Batcher; TASKS] = Default::default();
    let mut bytes = 0;
    let mut seconds = 0_u64;
    let mut busy = 0.0;

    while bytes < bytes_wanted {
        let lines: Vec<_> = (0..LINES_PER_SECOND).map(|_| request_line(&mut random)).collect();
        let text = lines.concat();
        archive.write_all(text.as_bytes())?;
        bytes += text.len();
        seconds += 1;

        let before = processor_secs(UsageWho::RUSAGE_SELF)?;
        let mut now = 500_000 * HOUR + seconds * SECOND;
        for (number, line) in lines.iter().enumerate() {
            now += 1 + random.below(SECOND / LINES_PER_SECOND);
            batchers[number % TASKS].push(now, false, line.as_bytes());
        }
        for (task, batch) in batchers.iter_mut().filter_map(Batcher::take).enumerate() {
            store.append(Source { id: task.to_string(), ..Source::default() }, &batch, now)?;
        }
        if seconds.is_multiple_of(5) {
            store.sync()?;
        }
        busy += processor_secs(UsageWho::RUSAGE_SELF)? - before;
    }

    archive.finish()?;
    store.sync()?;
    Ok(busy / seconds as f64)
}

fn count_matches(store: &Store, pattern: &str) -> Result<usize> {
    let mut query = Query { pattern: pattern.into(), ..Query::default() };
    let mut count = 0;
    loop {
        let page = store.reader().page(&query, || false)?;
        count += page.lines.len();
        let Some(next) = page.next else { return Ok(count) };
        query.continue_at(next);
    }
}

fn main() -> Result<()> {
    let megabytes: usize = std::env::args().nth(1).map_or(Ok(1_000), |text| text.parse())?;
    let dir = tempfile::tempdir()?;
    let archive = dir.path().join("text.zst");
    let mut store = Store::open(&dir.path().join("store"), vec![Key::generate()])?;

    let share = fill(&mut store, &archive, megabytes * 1_000_000)?;
    println!("1,000 lines a second on two keepers: {:.2} % of a core", 100.0 * KEEPERS * share);
    println!("{megabytes} MB of text take {} MB", store.bytes() / 1_000_000);

    let mut counts_agree = true;
    for pattern in PATTERNS {
        let before = processor_secs(UsageWho::RUSAGE_SELF)?;
        let count = count_matches(&store, pattern)?;
        let ours = processor_secs(UsageWho::RUSAGE_SELF)? - before;

        let before = processor_secs(UsageWho::RUSAGE_CHILDREN)?;
        let output = Command::new("zstdgrep").args(["-c", pattern]).arg(&archive).output()?;
        let theirs = processor_secs(UsageWho::RUSAGE_CHILDREN)? - before;

        let their_count: usize = String::from_utf8(output.stdout)?.trim().parse()?;
        println!("{pattern:?}: {count} lines in {ours:.2} s, {:.2} times zstdgrep", ours / theirs);
        println!("  zstdgrep: {their_count} lines in {theirs:.2} s");
        counts_agree &= count == their_count;
    }
    if counts_agree { Ok(()) } else { Err("zstdgrep finds other lines".into()) }
}
