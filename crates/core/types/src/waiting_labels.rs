//! Waiting labels: node labels that are set before the node joins.
//!
//! Each is stored as the cluster label `swarmd.node/HOSTNAME/KEY`, and is applied to the first new
//! node that reports this host name.

use crate::meta::Labels;

/// The key prefix of waiting labels.
pub(crate) const PREFIX: &str = "swarmd.node/";

/// Returns the key of the cluster label that holds a waiting node label.
pub fn key(hostname: &str, key: &str) -> String {
    format!("{PREFIX}{hostname}/{key}")
}

/// Returns the node labels that wait for a host name.
pub fn of(cluster: &Labels, hostname: &str) -> Labels {
    let prefix = key(hostname, "");
    let from_there = cluster.range(prefix.clone()..);
    from_there
        .map_while(|(key, value)| Some((key.strip_prefix(&prefix)?.to_owned(), value.clone())))
        .filter(|(key, _)| !key.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_only_the_labels_of_the_host() {
        let keys = [("w1", "a/b"), ("w1", ""), ("w10", "c"), ("w", "d")];
        let cluster = keys.map(|(host, name)| (key(host, name), host.to_owned()));
        let expected = Labels::from([("a/b".to_owned(), "w1".to_owned())]);
        assert_eq!(of(&cluster.into(), "w1"), expected);
    }
}
