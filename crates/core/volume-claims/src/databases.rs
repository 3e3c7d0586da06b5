//! Recognizes the images of well-known databases, their servers, and their data directories.

use std::path::Path;

use types::container::Mount;
use types::{ServiceSpec, image, image_volume};

use crate::continuity::written_mounts;
use crate::mounts::VolumeUse;
use crate::upgrades::image_of;

/// Databases that can open each other's files.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Family {
    /// The words by which the name of an image is recognized, as in `bitnami/mariadb-galera`.
    images: &'static str,
    /// The programs that run a server.
    servers: &'static str,
    /// The ports on which a server listens by default.
    ports: &'static str,
}

const FAMILIES: [Family; 14] = [
    Family { images: "cassandra", servers: "cassandra", ports: "7000 7199 9042" },
    Family {
        images: "clickhouse",
        servers: "clickhouse-server",
        ports: "8123 9000 9004 9005 9009",
    },
    Family { images: "cockroach", servers: "start start-single-node", ports: "8080 26257" },
    Family { images: "couchdb", servers: "couchdb", ports: "5984" },
    Family {
        images: "elasticsearch opensearch",
        servers: "elasticsearch eswrapper opensearch",
        ports: "9200 9300",
    },
    Family { images: "etcd", servers: "etcd", ports: "2379 2380" },
    Family { images: "influxdb", servers: "influxd", ports: "8086 8088 8181" },
    Family { images: "kafka", servers: "kafka-server-start.sh", ports: "9092 9093 9094" },
    Family {
        images: "galera mariadb mysql percona",
        servers: "mariadbd mysqld mysqld_safe",
        ports: "3306 4444 4567 4568 33060",
    },
    Family { images: "mongo mongodb", servers: "mongod", ports: "27017 27018 27019" },
    Family {
        images: "patroni pgvector postgis postgres postgresql spilo timescaledb",
        servers: "patroni postgres postmaster",
        ports: "5432 8008",
    },
    Family { images: "rabbitmq", servers: "rabbitmq-server", ports: "4369 5671 5672 15672 25672" },
    Family {
        images: "keydb redis valkey",
        servers: "keydb-server redis-server valkey-server",
        ports: "6379 16379 26379",
    },
    Family { images: "zookeeper", servers: "zkServer.sh", ports: "2181 2888 3888" },
];

/// Words in the last part of a mount's target that show it to hold other files than the database's.
const OTHER_FILES: &str = "archive archives backup backups cert certs conf config dump dumps \
    export exports files import imports initdb log logs run scripts sock socket ssl tls tmp";

fn has_word(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

pub(crate) fn family(spec: &ServiceSpec) -> Option<&'static Family> {
    family_of_image(image_of(spec))
}

/// The last word of the image's name decides, because `postgres-exporter` and `mongo-express` are
/// only tools.
fn family_of_image(name: &str) -> Option<&'static Family> {
    let repository = image::repository(name).trim_end_matches("-server");
    let last_word = repository.rsplit(['/', '-', '_']).next()?;
    FAMILIES.iter().find(|family| has_word(family.images, last_word))
}

/// Returns whether a spec has the image of a well-known database.
pub fn is_database(spec: &ServiceSpec) -> bool {
    family(spec).is_some()
}

/// Returns the ports on which an image may listen if it is a well-known database: its usual ones,
/// and every number in `arguments` and in its own variables, such as `PGPORT`.
pub fn possible_ports(image: &str, arguments: &str, variables: &[String]) -> Vec<u16> {
    let Some(family) = family_of_image(image) else {
        return Vec::new();
    };

    // An `env_file` often has the ports of the other services too.
    let own_values = variables.iter().filter_map(|variable| {
        let (name, value) = variable.split_once('=')?;
        let first_word = name.split('_').next()?.to_lowercase();
        (first_word == "pgport" || has_word(family.images, &first_word)).then_some(value)
    });

    let texts = [family.ports, arguments].into_iter().chain(own_values);
    let words = texts.flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric()));
    words.filter_map(|word| word.parse().ok()).collect()
}

/// Returns whether the command of a spec is known to start the server of its image. A backup
/// container has the image of its database too, but another command.
pub(crate) fn runs_server(spec: &ServiceSpec) -> bool {
    let Some((family, container)) = family(spec).zip(spec.task.container()) else {
        return false;
    };
    let has_only_options = container.args.first().is_none_or(|first| first.starts_with('-'));
    if container.command.is_empty() && has_only_options {
        return true;
    }

    // The argument of a shell has several commands.
    let line = [&container.command[..], &container.args[..]].concat().join(" ");
    let mut programs = line.split([';', '&', '|', '\n']).filter_map(program);
    programs.any(|program| has_word(family.servers, program))
}

/// Returns the file name of the program that a command runs, behind shells and entry points.
fn program(command: &str) -> Option<&str> {
    let mut names = command.split_whitespace().filter_map(|word| word.rsplit('/').next());
    loop {
        let name = names.next()?;
        let only_starts_another = has_word("ash bash do else env exec sh then", name)
            || name.starts_with('-')
            || name.contains('=')
            || name.contains("entrypoint");

        if has_word("gosu su-exec", name) {
            // The next word is a user.
            names.next();
        } else if !only_starts_another {
            return Some(name);
        }
    }
}

/// Returns the directory that `PGDATA` names.
fn named_directory(spec: &ServiceSpec) -> Option<&Path> {
    let mut variables = spec.task.container()?.env.iter().rev();
    variables.find_map(|variable| variable.strip_prefix("PGDATA=")).map(Path::new)
}

/// Returns where a spec says that its database is inside a mount.
pub(crate) fn directory_within<'a>(spec: &'a ServiceSpec, mount: &Mount) -> Option<&'a Path> {
    named_directory(spec)?.strip_prefix(&mount.target).ok()
}

/// Returns the mounts in which a well-known database keeps its files, as opposed to its dumps.
/// Recognition is a guess, so a mount that allows several writers overrules it.
pub(crate) fn data_directories(spec: &ServiceSpec) -> Vec<&Mount> {
    let mut mounts = written_mounts(spec).filter(|mount| !mount.is_multi_writer()).peekable();
    if mounts.peek().is_none() || !is_database(spec) {
        return Vec::new();
    }

    mounts
        .filter(|mount| directory_within(spec, mount).is_some() || is_usual_target(&mount.target))
        .collect()
}

/// Returns whether a server would create a new database if it found this volume empty. A member of
/// a set fetches the data from the others instead.
pub fn initializes(spec: &ServiceSpec, volume: &VolumeUse<'_>) -> bool {
    if !runs_server(spec) || types::members::is_member(spec) {
        return false;
    }

    match image_volume::parse(&volume.volume).and_then(|name| name.target()) {
        Some(target) => is_usual_target(&target),
        None => data_directories(spec).contains(&volume.mount),
    }
}

fn is_usual_target(target: &str) -> bool {
    let is_usual = ["/var/lib/", "/bitnami"].iter().any(|prefix| target.starts_with(prefix))
        || target.contains("data");
    let last_part = target.trim_end_matches('/').rsplit('/').next().unwrap_or_default();

    is_usual && !last_part.split(['-', '_', '.']).any(|word| has_word(OTHER_FILES, word))
}
