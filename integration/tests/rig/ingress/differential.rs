//! Compares the ingress with nginx and Traefik on generated requests and responses.

use anyhow::Result;
use integration::{Binaries, Cluster, program_or_skip, rig_or_skip};

use super::{SCRIPTS, ctl};

/// The features of `differential.py` in which the ingress behaves like neither of the others, each
/// with the words by which the manual lists it.
const LISTED: [(&str, &str); 8] = [
    ("Latin-1 in the target", "not UTF-8"),
    ("backtick in the path", "backtick"),
    ("conflicting lengths", "different `Content-Length`"),
    ("dot segment", "`..` segment"),
    ("early hints", "103 Early Hints"),
    ("more than 100 request headers", "more than 100 headers"),
    ("quotation mark in the query", "quotation mark"),
    ("space before a response's colon", "before the colon"),
];

const GUIDE: &str = include_str!("../../../../docs/reference/ingress.md");

#[test]
#[ignore = "soak: needs nginx and Traefik"]
fn the_manual_lists_every_difference_from_nginx_and_traefik() -> Result<()> {
    for program in ["nginx", "traefik", "openssl", "python3"] {
        if program_or_skip(program)?.is_none() {
            return Ok(());
        }
    }
    let Some(rig) = rig_or_skip(1)? else {
        return Ok(());
    };
    let mut cluster = Cluster::on_rig_with(rig, Binaries::built()?, "process")?;
    cluster.form(1, 0)?;
    ctl(&cluster, 0, "ingress enable")?;
    ctl(&cluster, 0, "service create -d --name web --route web.test:8000 none sleep 900")?;
    let (script, dir) = (format!("{SCRIPTS}/differential.py"), cluster.dir().display());
    let address = &cluster.node(0).address;
    let line = format!("python3 {script} {dir} {address} 1 8 2>{dir}/details");
    let found = cluster.rig()?.on(1, &["sh", "-c", &line]);
    println!("{}", std::fs::read_to_string(cluster.dir().join("details"))?);
    assert_eq!(found?.lines().collect::<Vec<_>>(), LISTED.map(|(feature, _)| feature));
    let (_, section) =
        GUIDE.split_once("## Differences from nginx and Traefik").unwrap_or_default();
    for (feature, words) in LISTED {
        assert!(section.contains(words), "the manual lacks {feature}");
    }
    Ok(())
}
