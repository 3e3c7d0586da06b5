//! Compares the metrics, labels, limits and exit codes in `docs/reference/` with the source.

use std::collections::BTreeSet;

use super::{File, literals, markdown};

const METRICS: &str = "docs/reference/metrics.md";
const LABELS: &str = "docs/reference/labels.md";
const CLIENT_LABELS: &str = "crates/core/types/src/settings/client_labels.rs";
const LIMITS: &str = "docs/reference/limits.md";
const EXIT_CODES: &str = "docs/reference/exit-codes.md";

/// Keys that look like labels, but that users neither set nor need to read.
const INTERNAL_KEYS: [&str; 16] = [
    "swarm.localhost",
    "swarm.only:",
    "swarm.option.",
    "swarmd.co-writers",
    "swarmd.compare-files",
    "swarmd.early-checks",
    "swarmd.keep-image-volumes",
    "swarmd.endpoint",
    "swarmd.enforce-deadline",
    "swarmd.first-start",
    "swarmd.local-image-fallback",
    "swarmd.preferred-address",
    "swarmd.required-volumes",
    "swarmd.hostname",
    "swarmd.internal/",
    "swarmd.nameservers",
];

/// For each row of the size limits: its item, a part of a source path, and the constant there.
const SIZE_LIMITS: &str = "\
Replicas of a service | validate/ | REPLICAS_MAX
Characters in the name of a service or network | validate/ | NAME_LEN_MAX
Characters in the name of a secret or config | validate/ | FILE_NAME_LEN_MAX
Size of a secret | validate/ | SECRET_LEN_MAX
Size of a config | validate/ | CONFIG_LEN_MAX
Size of one change to the cluster state | leadership/ | TRANSACTION_BYTES_MAX
Entries in one list or map, such as labels, variables or mounts | validate/ | ENTRIES_MAX
Entries in all lists and maps of an object | validate/ | TOTAL_MAX
Published ports of a service | validate/ | PORTS_MAX
Constraints of a published port | types/src/port_scope | CONSTRAINTS_MAX
Constraints of a service | validate/ | CONSTRAINTS_MAX
Stored images | types/src/image | IMAGES_MAX
Groups of replicated volumes | types/src/volumes/replication | GROUPS_MAX
Replicated volumes in a group | types/src/volumes/replication | VOLUMES_MAX
Size of such a group | types/src/volumes/replication | SIZE_MAX
Floating addresses | types/src/ingress/address | ADDRESSES_MAX
DNS zones | control/src/ingress/dns | ZONES_MAX
Names with managed DNS records | ingress-entry/src/records | NAMES_MAX
Layers of a stored image | types/src/image | LAYERS_MAX
Platforms of a stored image | types/src/image | PLATFORMS_MAX
Size of an image's configuration or manifest | types/src/image | DOCUMENT_BYTES_MAX
Entries in an image archive | image-archive/ | ENTRIES_MAX
Placement preferences of a service | validate/ | PREFERENCES_MAX
Affinities of a service | validate/ | AFFINITIES_MAX
Dependencies of a service | validate/ | DEPENDENCIES_MAX
Restart attempts, if limited | validate/ | RESTART_ATTEMPTS_MAX
Runs in the history of a scheduled job | validate/ | SCHEDULE_HISTORY_MAX
Objects in a stack | control/src/service/check | CHANGES_MAX
Total size of a stack | control/src/service/check | BYTES_MAX
Standalone containers' network attachments on a node | control/src/network/attachment | PER_NODE_MAX
Aliases of such an attachment | control/src/network/attachment | ALIASES_MAX
Engine API request line, with its URL | docker-server/src/rewrite | LINE_BYTES_MAX";

/// Returns the differences between the reference and the source.
pub(super) fn check(pages: &[File], sources: &[File]) -> Vec<String> {
    let page = |name: &str| {
        let page = pages.iter().find(|page| page.name == name);
        page.map_or("", |page| page.text.as_str())
    };
    let mut findings = limits(page(LIMITS), sources, SIZE_LIMITS);
    findings.extend(compare(METRICS, page(METRICS), "", &metrics(sources)));
    findings.extend(compare(LABELS, page(LABELS), "", &labels(sources)));
    findings.extend(client_labels(sources));
    for (program, path) in [("swarmd", "swarmd/src/exit"), ("swarmctl", "manager-client/src/error")]
    {
        let codes = exit_codes(sources, path);
        findings.extend(compare(EXIT_CODES, page(EXIT_CODES), program, &codes));
    }
    findings
}

/// Compares the one-word first cells of each table under a heading with what the source defines.
fn compare(name: &str, page: &str, heading: &str, defined: &BTreeSet<String>) -> Vec<String> {
    let rows = markdown::rows(page, heading);
    let keys = rows.iter().map(|row| row[0].trim_matches('`'));
    // A label with placeholders is defined by its prefix.
    let keys = keys.filter_map(|key| key.split_inclusive('/').next());
    let listed: BTreeSet<_> = keys.filter(|key| !key.contains(' ')).map(str::to_owned).collect();
    let missing = defined.difference(&listed);
    let missing = missing.map(|key| format!("{name}: add a row for {key}, which the code defines"));
    let extra = listed.difference(defined);
    let extra = extra.map(|key| format!("{name}: has a row for {key}, which the code lacks"));
    missing.chain(extra).collect()
}

fn literals_below(sources: &[File], path: &str) -> Vec<String> {
    let files = sources.iter().filter(|file| file.name.contains(path));
    files.flat_map(literals::of).map(|(_, text)| text).collect()
}

fn metrics(sources: &[File]) -> BTreeSet<String> {
    let literals = literals_below(sources, "/metrics");
    // The counts of objects share one name, which is filled in with the plural of their kind.
    let is_plural = |text: &&String| text.ends_with('s') && text.chars().all(char::is_lowercase);
    let kinds: Vec<_> = literals.iter().filter(is_plural).collect();
    let mut names = BTreeSet::new();
    for name in literals.iter().filter(|text| text.starts_with("swarm_")) {
        if name.contains("{kind}") {
            names.extend(kinds.iter().map(|kind| name.replace("{kind}", kind)));
        } else {
            names.insert(name.clone());
        }
    }
    names
}

fn labels(sources: &[File]) -> BTreeSet<String> {
    let is_label = |text: &String| {
        let key = text.strip_prefix("swarm.").or(text.strip_prefix("swarmd."));
        key.is_some_and(|key| !key.is_empty() && !key.contains([' ', '{']))
            && !INTERNAL_KEYS.contains(&text.as_str())
    };
    let mut literals = literals_below(sources, "crates/core/types/");
    literals.extend(literals_below(sources, "crates/core/pki/"));
    literals.extend(literals_below(sources, "crates/core/ingress-entry/"));
    literals.into_iter().filter(is_label).chain(client_label_rows(sources)).collect()
}

/// Returns the key with which a literal begins, if it is that of a `swarmctl.` label.
fn client_label_key(literal: &str) -> Option<&str> {
    let key = literal.split(['=', '{', ' ']).next()?;
    key.strip_prefix("swarmctl.")?.starts_with(char::is_lowercase).then_some(key)
}

fn client_label_rows(sources: &[File]) -> BTreeSet<String> {
    let literals = literals_below(sources, CLIENT_LABELS).into_iter();
    literals.filter(|literal| client_label_key(literal).is_some()).collect()
}

/// Compares the `swarmctl.` labels that the code uses with the rows of their table.
fn client_labels(sources: &[File]) -> Vec<String> {
    let rows = client_label_rows(sources);
    let is_in_family = |key: &str, prefix: &str| prefix.ends_with('.') && key.starts_with(prefix);
    let mut unused = rows.clone();
    let mut findings = Vec::new();

    for file in sources.iter().filter(|file| file.name != CLIENT_LABELS) {
        for (line, literal) in literals::of(file) {
            let Some(key) = client_label_key(&literal) else { continue };
            unused.retain(|row| key != row && !is_in_family(key, row));

            let covers =
                |row: &String| key == row || is_in_family(key, row) || is_in_family(row, key);
            if !rows.iter().any(covers) {
                findings.push(format!(
                    "{}:{line}: the label {key} needs a row with its writers, readers and role in \
                     {CLIENT_LABELS}, and the same row in {LABELS}",
                    file.name
                ));
            }
        }
    }

    findings.extend(unused.iter().map(|key| format!("{CLIENT_LABELS}: no code uses {key}")));
    findings
}

fn exit_codes(sources: &[File], path: &str) -> BTreeSet<String> {
    let codes = constants(sources, path).filter(|(_, kind, _)| *kind == "u8");
    let codes = codes.map(|(_, _, value)| value);
    // Success and failure may come from the standard library.
    codes.chain(["0", "1"]).map(str::to_owned).collect()
}

fn limits(page: &str, sources: &[File], origins: &str) -> Vec<String> {
    let mut findings = Vec::new();
    for row in markdown::rows(page, "Size limits") {
        let (item, stated) = (row[0], row.get(1).copied().unwrap_or_default());
        let origin = origins.lines().find_map(|line| {
            let origin = line.strip_prefix(item)?.strip_prefix(" | ")?;
            origin.split_once(" | ")
        });
        let value = origin.and_then(|(path, wanted)| {
            let (_, _, value) = constants(sources, path).find(|(name, ..)| *name == wanted)?;
            evaluate(value)
        });
        match value {
            Some(value) if quantity(stated) == Some(value as f64) => {}
            Some(value) => findings.push(format!("{LIMITS}: \"{item}\" is {value}, not {stated}")),
            None => findings.push(format!(
                "{LIMITS}: no constant found for \"{item}\"; name it in {}",
                file!()
            )),
        }
    }
    findings
}

/// The name, type and value of each one-line constant in the files whose path contains `path`.
fn constants<'a>(
    sources: &'a [File],
    path: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str, &'a str)> {
    let files = sources.iter().filter(move |file| file.name.contains(path));
    files.flat_map(|file| file.text.lines()).filter_map(|line| {
        let (name, rest) = line.split_once("const ")?.1.split_once(": ")?;
        let (kind, value) = rest.strip_suffix(';')?.split_once(" = ")?;
        Some((name, kind, value))
    })
}

/// Evaluates a number, a product or a shift, such as `3 << 19`.
fn evaluate(expression: &str) -> Option<u64> {
    if let Some((left, right)) = expression.split_once(" << ") {
        return evaluate(left)?.checked_shl(right.parse().ok()?);
    }
    if let Some((left, right)) = expression.split_once(" * ") {
        return evaluate(left)?.checked_mul(evaluate(right)?);
    }
    expression.replace('_', "").parse().ok()
}

/// Reads a cell such as `4,096` or `less than 1.5 MiB`.
fn quantity(cell: &str) -> Option<f64> {
    let cell = cell.trim_start_matches("less than ").replace(',', "");
    let (number, factor) = match cell.split_once(' ') {
        None => (cell.as_str(), 1_u64),
        Some((number, "KiB")) => (number, 1 << 10),
        Some((number, "MiB")) => (number, 1 << 20),
        Some((number, "TiB")) => (number, 1 << 40),
        Some(_) => return None,
    };
    Some(number.parse::<f64>().ok()? * factor as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manual::file;

    #[test]
    fn a_metric_that_is_missing_on_either_side_is_reported() {
        let code = r#"g("swarm_up"); g("swarm_new"); ["configs"]; f!("swarm_{kind}_total");"#;
        let defined = metrics(&[file("crates/shell/node/src/metrics.rs", code)]);
        let page = "| Metric |\n|---|\n| `swarm_up` |\n| `swarm_configs_total` |\n| `swarm_old` |";
        let expected = [
            "page: add a row for swarm_new, which the code defines",
            "page: has a row for swarm_old, which the code lacks",
        ];
        assert_eq!(compare("page", page, "", &defined), expected);
    }

    #[test]
    fn labels_are_whole_keys_or_prefixes_and_not_internal() {
        let code = r#"["swarm.", "swarm.priority", "swarmd.node/", "swarm.localhost"]"#;
        let defined = labels(&[file("crates/core/types/src/a.rs", code)]);
        let page = "| Label |\n|---|\n| `swarm.priority` |\n| `swarmd.node/HOST/KEY` |";
        assert_eq!(compare("page", page, "", &defined), [""; 0]);
    }

    #[test]
    fn a_swarmctl_label_needs_a_row_and_a_row_needs_a_user() {
        let table = r#"row("swarmctl.a.b"); row("swarmctl.srv."); row("swarmctl.old");"#;
        let code = r#"["swarmctl.", "swarmctl.a.", "swarmctl.a.b=1", "swarmctl.srv.{name}",
            "swarmctl.new={value}"]"#;
        let findings =
            client_labels(&[file(CLIENT_LABELS, table), file("crates/a/src/a.rs", code)]);

        assert_eq!(findings.len(), 2, "{findings:?}");
        assert!(findings[0].starts_with("crates/a/src/a.rs:2: the label swarmctl.new needs a row"));
        assert!(findings[1].ends_with("no code uses swarmctl.old"));
    }

    #[test]
    fn a_new_exit_code_needs_a_row_under_its_program() {
        let defined = exit_codes(&[file("a/exit.rs", "pub const GONE: u8 = 4;")], "exit");
        let page = "## a\n| Code |\n|---|\n| 0 |\n| 1 |\n## b\n| Code |\n|---|\n| 4 |";
        let expected = ["page: add a row for 4, which the code defines"];
        assert_eq!(compare("page", page, "a", &defined), expected);
    }

    #[test]
    fn a_limit_must_equal_its_constant() {
        let code = "pub const A: usize = 3 << 19;\nconst B: u64 = 1_000 * 1024;\nconst C: u8 = 9;";
        let sources = [file("x/lib.rs", code)];
        let page = "## Size limits\n| Item | Maximum |\n|---|---|\n| a | 1.5 MiB |\n\
                    | b | less than 1,000 KiB |\n| c | 8 |\n| d | 1 |";
        let findings = limits(page, &sources, "a | x/ | A\nb | x/ | B\nc | x/ | C");
        assert_eq!(findings.len(), 2);
        assert!(findings[0].ends_with("\"c\" is 9, not 8"));
        assert!(findings[1].contains("no constant found for \"d\""));
    }
}
