//! Recognizes the images of well-known databases, whose servers never share a data directory.

use types::container::Mount;
use types::{ServiceSpec, image};

use crate::continuity::written_mounts;
use crate::upgrades::image_of;

/// The words by which the name of an image is recognized, as in `bitnami/mariadb-galera`.
const NAMES: &str = "cassandra clickhouse cockroach couchdb elasticsearch etcd galera influxdb \
    kafka keydb mariadb mongo mongodb mysql opensearch patroni percona pgvector postgis postgres \
    postgresql rabbitmq redis spilo timescaledb valkey zookeeper";

/// Returns whether a spec has the image of a well-known database. The last word decides, because
/// `postgres-exporter` and `mongo-express` are only tools.
pub fn is_database(spec: &ServiceSpec) -> bool {
    let repository = image::repository(image_of(spec)).trim_end_matches("-server");
    let last_word = repository.rsplit(['/', '-', '_']).next();
    NAMES.split(' ').any(|name| Some(name) == last_word)
}

/// Returns the mounts in which a well-known database keeps its files, as opposed to its dumps.
pub fn data_directories(spec: &ServiceSpec) -> Vec<&Mount> {
    if !is_database(spec) {
        return Vec::new();
    }

    let is_data_directory = |mount: &&Mount| {
        ["/var/lib/", "/bitnami"].iter().any(|prefix| mount.target.starts_with(prefix))
            || mount.target.contains("data")
    };
    written_mounts(spec).filter(is_data_directory).collect()
}
