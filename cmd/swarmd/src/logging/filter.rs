//! Turns `--log-level` into the directives of a log filter.

use tracing::level_filters::LevelFilter;

/// Our crates whose names begin like that of the library `raft`.
const OWN_RAFT_CRATES: [&str; 2] = ["raft_node", "raft_store"];

/// Libraries whose warnings are harmless or repeat ours. raft-engine warns of every torn write,
/// raft of each start of a single manager, and sled of a settings file that it then writes again.
const QUIET: &str = "raft=error,raft_engine=error,sled=error";

/// Libraries that log single frames or whole messages at the debug level. The messages of raft and
/// bollard hold secrets and environment variables.
const VERBOSE: &str = "bollard=info,h2=info,hyper=info,raft=info,rustls=info,sled=info,tonic=info,\
                       tower=info,tungstenite=info";

/// Returns the directives for a level or a filter. Noisy libraries are left out of plain levels,
/// and of any filter whose default level is `debug`.
pub(super) fn directives(level: &str) -> String {
    let filter = match level.to_ascii_lowercase().as_str() {
        "info" | "warn" => format!("{level},{QUIET}"),
        // The user's directives come last, so that one for such a library takes precedence.
        _ if level_of("", level).parse().ok() == Some(LevelFilter::DEBUG) => {
            format!("{VERBOSE},{level}")
        }
        _ => level.to_owned(),
    };

    // A target matches every name that begins with it, so `raft` would select these too. Of two
    // directives for one target, the later one applies, which is the user's.
    let mut all =
        OWN_RAFT_CRATES.map(|name| format!("{name}={}", level_of(name, &filter))).to_vec();
    all.push(filter);
    all.join(",")
}

/// Returns the level that a filter gives to a crate, apart from a directive for the library `raft`.
fn level_of<'a>(name: &str, filter: &'a str) -> &'a str {
    let directives = filter.split(',').map(str::trim).filter(|one| !one.is_empty());
    let directives = directives.map(|one| match one.split_once('=') {
        Some(target_and_level) => target_and_level,
        None if one.parse::<LevelFilter>().is_ok() => ("", one),
        None => (one, "trace"),
    });
    let matching = directives.filter(|(target, _)| *target != "raft" && name.starts_with(target));
    matching.max_by_key(|(target, _)| target.len()).map_or("off", |(_, level)| level)
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::prelude::*;

    use super::*;

    #[test]
    fn libraries_that_log_secrets_need_a_directive_of_their_own() {
        for (filter, expected) in [
            ("debug", false),
            ("debug,h2=off", false),
            ("h2=off,DEBUG", false),
            ("debug,bollard=debug", true),
        ] {
            let layer = EnvFilter::try_new(directives(filter)).unwrap();
            let _default =
                tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));

            assert_eq!(enabled!(target: "bollard::docker", Level::DEBUG), expected, "{filter}");
            assert!(enabled!(target: "raft_node::a", Level::DEBUG), "{filter}");
        }
    }

    #[test]
    fn a_directive_for_the_raft_library_leaves_our_crates_alone() {
        for (filter, expected) in [
            ("info", [false, true, true]),
            ("debug", [true, true, true]),
            ("warn", [false, false, false]),
            ("warn,raft=debug", [true, false, false]),
            ("info,raft=off", [false, true, true]),
            ("raft_node=info", [false, true, false]),
            ("info,raft_store::a=off", [true, true, false]),
            ("raft_store=info", [false, false, true]),
        ] {
            let layer = EnvFilter::try_new(directives(filter)).unwrap();
            let _default =
                tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
            let selected = [
                enabled!(target: "raft", Level::INFO),
                enabled!(target: "raft_node::a", Level::INFO),
                enabled!(target: "raft_store::a", Level::INFO),
            ];
            assert_eq!(selected, expected, "{filter}");
        }
    }
}
