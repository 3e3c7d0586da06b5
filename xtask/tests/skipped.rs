//! Ends `cargo test --workspace` with the list of skipped tests. Cargo runs test programs in the
//! order of their packages' names, so this one is the last.

fn main() {
    let skipped = test_skip::take_skipped();
    let count = skipped.lines().count();
    if count > 0 {
        eprintln!("\n{skipped}\n{count} skipped on this machine, and counted as passed above.\n");
    }
}
