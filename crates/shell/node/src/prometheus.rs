//! Writes the Prometheus text format.

use std::fmt::Write;

/// Appends the `HELP` and `TYPE` lines of a metric.
pub(crate) fn head(out: &mut String, name: &str, kind: &str, help: &str) {
    // Writing to a string cannot fail.
    let _infallible = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

/// Appends a gauge that has one value and no labels.
pub(crate) fn single_gauge(out: &mut String, name: &str, help: &str, value: usize) {
    gauge(out, name, help, [(String::new(), value)]);
}

/// Appends a gauge. Each value comes with its labels, already formatted.
pub(crate) fn gauge(
    out: &mut String,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (String, usize)>,
) {
    head(out, name, "gauge", help);
    for (labels, value) in values {
        let _infallible = writeln!(out, "{name}{labels} {value}");
    }
}

/// Escapes the value of a label.
pub(crate) fn escape_label(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}
