//! What `compose up` does for a service with data, across deploys and `compose down`.

use std::fs;

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::commands::assert_has;

const UP: &str = "compose up -d --pull never --remove-orphans";

struct Shop {
    cluster: Cluster,
    /// The home directories. A host path beside the cluster's files would not count as data.
    homes: tempfile::TempDir,
    account: &'static str,
}

impl Shop {
    fn new() -> Result<Self> {
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form(1, 0)?;
        cluster.ctl_ok(0, &["cluster", "update", "--dispatcher-heartbeat=1m"])?;
        Ok(Self { cluster, homes: tempfile::tempdir()?, account: "ann" })
    }

    /// Runs a command in the account's checkout, and returns its messages. `QUICK` stands for a
    /// short monitor period.
    fn run(&self, line: &str, services: &str) -> Result<String> {
        let home = self.homes.path().join(self.account);
        let checkout = home.join("shop");
        let services = services.replace("QUICK", "update_config: {monitor: 1ms}");
        let file = format!("{{services: {{{services}}}, volumes: {{data: {{}}, files: {{}}}}}}");
        fs::create_dir_all(&checkout)?;
        fs::write(checkout.join("compose.yaml"), file)?;

        let mut command = self.cluster.ctl_command(0, &line.split(' ').collect::<Vec<_>>());
        let output = command.current_dir(&checkout).env("HOME", home).output()?;
        let messages = String::from_utf8(output.stderr)?;
        ensure!(output.status.success(), "{line}: {messages}");
        Ok(messages)
    }

    fn spec(&self, service: &str) -> Result<serde_json::Value> {
        let args = ["service", "inspect", "--format={{json .Spec}}", &format!("shop_{service}")];
        Ok(serde_json::from_str(&self.cluster.ctl_ok(0, &args)?)?)
    }

    fn container(&self, service: &str, key: &str) -> Result<serde_json::Value> {
        Ok(self.spec(service)?["TaskTemplate"]["ContainerSpec"][key].take())
    }

    /// Returns the endpoint mode and the host name.
    fn identity(&self, service: &str) -> Result<String> {
        let mode = self.spec(service)?["EndpointSpec"]["Mode"].take();
        let hostname = self.container(service, "Hostname")?;
        Ok(format!("{} {}", mode.as_str().unwrap_or("vip"), hostname.as_str().unwrap_or("-")))
    }
}

#[test]
fn only_a_new_service_with_data_gets_a_direct_address_and_a_host_name() -> Result<()> {
    let shop = Shop::new()?;
    let first = "db: {image: db, volumes: ['data:/data'], deploy: {QUICK}},
        shard: {image: shard, volumes: [/data], deploy: {QUICK, replicas: 2}},
        web: {image: app, environment: {ID: '{{ .Task.Slot }}'}, deploy: {QUICK}}";
    assert_has(shop.run(UP, first)?, "does not expand the template in ID");
    assert_eq!(shop.identity("db")?, "dnsrr shop-db-{{.Task.Slot}}");
    assert_eq!(shop.identity("shard")?, "vip shop-shard-{{.Task.Slot}}");

    let edited =
        "db: {image: 'db:2', ports: ['5432:5432'], volumes: ['data:/data'], deploy: {QUICK}},
        web: {image: app, volumes: ['files:/files'], deploy: {QUICK}}";
    shop.run(&format!("{UP} --accept"), edited)?;
    assert_eq!(shop.identity("db")?, "dnsrr shop-db-{{.Task.Slot}}");
    assert_eq!(shop.identity("web")?, "vip -");

    let explicit = "db: {image: 'db:2', hostname: main, volumes: ['data:/data'],
        deploy: {QUICK, endpoint_mode: vip}}";
    shop.run(&format!("{UP} --accept"), explicit)?;
    assert_eq!(shop.identity("db")?, "vip main");
    Ok(())
}

#[test]
fn paths_keep_their_data_after_down() -> Result<()> {
    let mut shop = Shop::new()?;
    let db = |project_path: &str| {
        format!(
            "db: {{image: db, deploy: {{QUICK}}, volumes: ['{project_path}:/files',
                {{type: bind, source: ~/db, target: /db, x-copies: one}},
                {{type: bind, source: ../wal, target: /wal, x-copies: one}}]}}"
        )
    };
    shop.run(UP, &db("./data/c++ & más"))?;
    shop.run("compose down", &db("./data"))?;

    shop.account = "bob";
    shop.run(UP, &db("./data"))?;

    let mounts = shop.container("db", "Mounts")?.to_string();
    for path in ["/ann/db", "/ann/wal", "/files/c++ & más"] {
        assert_has(&mounts, path);
    }
    Ok(())
}

#[test]
fn data_keeps_its_image_after_down_until_a_pull() -> Result<()> {
    let shop = Shop::new()?;
    let db = |image: &str| {
        format!("db: {{image: '{image}', volumes: ['data:/data'], deploy: {{QUICK}}}}")
    };
    let tag = "127.0.0.1:9/db:lts";
    let pinned = format!("{tag}@sha256:{}", "a".repeat(64));
    shop.run(UP, &db(&pinned).replacen("db", "old", 1))?;

    // A rename keeps the image too.
    shop.run("compose up -d --remove-orphans", &db(tag))?;
    assert_eq!(shop.container("db", "Image")?, pinned);

    for (pull, expected) in [("missing", pinned.as_str()), ("always", tag), ("missing", tag)] {
        shop.run("compose down", &db(tag))?;
        shop.run(&format!("compose up -d --pull {pull}"), &db(tag))?;
        assert_eq!(shop.container("db", "Image")?, expected);
    }
    Ok(())
}

#[test]
fn a_routine_deploy_prints_a_few_lines_and_no_warning() -> Result<()> {
    let shop = Shop::new()?;
    let blog = |version: u32| {
        format!(
            "db: {{image: mariadb, volumes: ['./db:/var/lib/mysql'], deploy: {{QUICK}}}},
            web: {{image: wordpress, volumes: ['files:/var/www/html'], depends_on: [db],
                environment: {{VERSION: {version}}}, deploy: {{QUICK}}}}"
        )
    };
    assert_has(shop.run(UP, &blog(1))?, "shop would not survive the loss of a machine:");

    let changed = shop.run(UP, &blog(2))?;
    assert!(!changed.contains("warning") && !changed.contains("hint"), "{changed}");
    let unchanged = shop.run(UP, &blog(2))?;
    assert!(unchanged.lines().count() <= 5, "{unchanged}");
    Ok(())
}
