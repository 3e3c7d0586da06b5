//! Calls every RPC that is open to viewers, and searches the answers for others' values.

use std::time::Duration;

use anyhow::{Context, Result};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use integration::Cluster;
use policy::CallerKind;
use types::access::Role;

use crate::support::{SOON, reserve_port};
use crate::users::Site;

const MARKER: &[u8] = b"telltale";

/// The start of an encoded registry login: `{"username":` in base64.
const LOGIN: &[u8] = b"eyJ1c2VybmFtZSI6";

/// Whether the answer to a request whose first field is `id` holds the marker.
async fn shows(
    sender: &mut SendRequest<Full<Bytes>>,
    token: &str,
    method: &str,
    id: &str,
    marker: &[u8],
) -> Result<bool> {
    let length = u8::try_from(id.len())?;
    let message = [&[0, 0, 0, 0, length + 2, 0x0a, length], id.as_bytes()].concat();
    let request = hyper::Request::post(format!("https://swarmd{method}"))
        .header("content-type", "application/grpc")
        .header("authorization", format!("Bearer {token}"))
        .body(Full::new(Bytes::from(message)))?;
    let answer = sender.send_request(request).await?;
    let status = answer.headers().get("grpc-status");
    assert!(status.is_none_or(|code| code != "16"), "{method}: {answer:?}");
    let mut seen = format!("{:?}", answer.headers()).into_bytes();
    let mut body = answer.into_body();
    // Some streams never end, and begin with what they know.
    let until = tokio::time::Instant::now() + Duration::from_secs(1);
    while let Ok(Some(frame)) = tokio::time::timeout_at(until, body.frame()).await {
        seen.extend(frame?.into_data().unwrap_or_default());
    }
    Ok(seen.windows(marker.len()).any(|part| part == marker))
}

/// The RPCs of a role whose answers hold the marker.
async fn walk(
    port: u16,
    token: &str,
    role: Role,
    ids: &[&str],
    marker: &[u8],
) -> Result<Vec<&'static str>> {
    let pinned = pki::users::pinned_by(token).context("a token")?;
    let stream =
        Box::pin(manager_client::https::dial(("127.0.0.1".to_owned(), port), pinned)).await?;
    let (mut sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let mut found = Vec::new();
    let rows = policy::TABLE.iter().filter(|row| row.allows(CallerKind::User(role)));
    for row in rows {
        for id in ids {
            if shows(&mut sender, token, row.method, id, marker).await? {
                found.push(row.method);
            }
        }
    }
    found.dedup();
    Ok(found)
}

#[test]
fn no_rpc_shows_a_viewer_or_a_deployer_the_values_of_another_stack() -> Result<()> {
    let reserved = reserve_port()?;
    let address = reserved.local_addr()?;
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form_with(1, 0, &["--api", &format!("tcp://{address}")])?;
    let root = |line: &str| -> Result<String> {
        Ok(cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())?.trim().to_owned())
    };
    let file = cluster.dir().join("value");
    std::fs::write(&file, MARKER)?;
    let config = root(&format!("config create site {}", file.display()))?;
    let secret = root(&format!("secret create key {}", file.display()))?;
    let service = root(
        "service create -d --name=other --env=A=telltale --health-cmd=telltale --log-driver=splunk \
         --log-opt=splunk-token=telltale --config=site --secret=key busybox echo telltale",
    )?;
    let task = cluster.wait_running(0, "other", 1, SOON)?.remove(0).id;
    root("compose -p blog env set A=telltale")?;
    let ids = ["", "blog", &service, &task, &config, &secret];
    let runtime = tokio::runtime::Runtime::new()?;
    for (user, rows, is_shown) in [
        ("eye --role=viewer", Role::Viewer, false),
        ("ci --role=deployer --stack=shop", Role::Deployer, false),
        ("boss --role=admin", Role::Viewer, true),
    ] {
        let token = root(&format!("user token {}", root(&format!("user add {user}"))?))?;
        let found = runtime.block_on(Box::pin(walk(address.port(), &token, rows, &ids, MARKER)))?;
        // The admin proves that these requests do reach the values.
        assert!(if is_shown { found.len() >= 8 } else { found.is_empty() }, "{user}: {found:?}");
    }
    Ok(())
}

#[test]
#[ignore = "soak: deploys many times"]
fn a_registry_login_reaches_neither_a_deployer_nor_a_different_registry() -> Result<()> {
    let site = Site::new()?;
    site.ok(r#"mkdir docker; for u in ci boss; do root user token $u > $u.token; done
        echo '{"auths":{"a.test":{"username":"u","password":"p"}}}' > docker/config.json
        root service create -q --name shop_api --label com.docker.stack.namespace=shop \
            --with-registry-auth --no-resolve-image a.test/api:1
        rm docker/config.json"#)?;
    site.eventually("as boss user whoami")?;
    let service = site.ok("root service inspect --format '{{.ID}}' shop_api")?;
    let port = site.address.parse::<std::net::SocketAddr>()?.port();
    let runtime = tokio::runtime::Runtime::new()?;
    let shown_to = |user: &str| {
        let token = site.ok(&format!("cat {user}.token"))?;
        let ids = ["", service.trim()];
        runtime.block_on(Box::pin(walk(port, token.trim(), Role::Viewer, &ids, LOGIN)))
    };
    // Two updates, so that the previous spec is the deployer's too.
    let is_kept_with = |image: &str| -> Result<bool> {
        let update = format!("as ci service update -q --no-resolve-image --image {image}");
        site.ok(&format!("{update}:2 shop_api; {update}:3 shop_api"))?;
        Ok(shown_to("boss")?.contains(&"/docker.swarmkit.v1.Control/GetService"))
    };
    assert!(is_kept_with("a.test/api")?);
    assert_eq!(shown_to("ci")?, [] as [&str; 0]);
    assert!(!is_kept_with("b.test/api")?);
    Ok(())
}
