//! Reports targets of speed and memory, which depend on the machine and so fail no test.

use std::io::Write;

/// Reports that a figure has missed its target. The test continues, and the soak records the text,
/// which must be one line.
pub fn report_missed_target(text: &str) {
    // The test harness would hide the output of `eprintln!` in a test that passes.
    let _closed = writeln!(std::io::stderr(), "MISSED TARGET: {text}");
}
