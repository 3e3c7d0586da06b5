//! Stack deployment from Compose files, on real engines.

use integration::Cluster;

use crate::support::{SOON, cluster};

const SHOP: &str = r#"
services:
  web:
    image: busybox
    command: sh -c 'mkdir /www; cp /greeting /www/index.html; exec httpd -f -p 80 -h /www'
    ports: ["8080:80"]
    stop_signal: SIGKILL
    depends_on: [db]
    configs: [greeting]
    deploy:
      replicas: ${WEBS:-2}
  db:
    image: busybox
    command: cat
    stdin_open: true
    logging: {options: {tag: db}}
    stop_signal: SIGKILL
    secrets: [password]
secrets: {password: {file: password.txt}}
configs: {greeting: {content: "welcome"}}
"#;

fn running(cluster: &Cluster, service: &str, replicas: usize) -> anyhow::Result<()> {
    cluster.wait_running(0, service, replicas, SOON).map(drop)
}

#[test]
fn a_compose_file_is_deployed_changed_and_removed_under_one_name() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let (file, fewer) = (cluster.dir().join("compose.yaml"), cluster.dir().join("web.yaml"));
    std::fs::write(&file, SHOP)?;
    std::fs::write(cluster.dir().join("password.txt"), "hunter2")?;
    let deploy = |file: &std::path::Path, flags: &[&str]| {
        let file = file.display().to_string();
        let line = ["stack", "deploy", "--quiet", "--timeout=60s", "--no-resolve-image", "-c"];
        cluster.ctl_ok(0, &[&line[..], &[file.as_str()], flags, &["shop"]].concat())
    };
    deploy(&file, &[])?;
    running(&cluster, "shop_web", 2)?;
    running(&cluster, "shop_db", 1)?;
    let rig = cluster.rig()?;
    let url = format!("http://{}:8080", cluster.node(1).address);
    assert_eq!(rig.client(&["wget", "-T", "2", "-qO-", &url])?, "welcome");
    let hosts = [1, 2].into_iter();
    let db = hosts.flat_map(|host| Some((host, rig.containers(host, "shop_db").ok()?.pop()?)));
    for (host, container) in db {
        let ask = "nslookup web | grep -q 'Name:.*web' && cat /run/secrets/password";
        let output = rig.docker(host, &["exec", &container, "sh", "-c", ask])?.ok()?;
        assert_eq!(output, "hunter2");
        let tag = ["inspect", "-f", "{{.HostConfig.LogConfig.Config.tag}}", &container];
        assert_eq!(rig.docker(host, &tag)?.ok()?.trim(), "db");
    }

    let web = SHOP.split("  db:").next().unwrap_or_default();
    let web = web.replace("    depends_on: [db]\n", "").replace("${WEBS:-2}", "1");
    std::fs::write(&fewer, format!("{web}configs: {{greeting: {{content: welcome}}}}\n"))?;
    deploy(&fewer, &["--prune"])?;
    running(&cluster, "shop_web", 1)?;
    let left = cluster.list_services(0)?;
    let left: Vec<_> = left.iter().map(|service| service.name.as_str()).collect();
    assert_eq!(left, ["shop_web"]);

    std::fs::write(&file, SHOP.replace("welcome", "go away"))?;
    let output = deploy(&file, &["--detach"])?;
    assert!(output.contains("created config shop_greeting.v2"), "{output}");

    cluster.ctl_ok(0, &["stack", "rm", "--quiet", "shop"])?;
    let shown = cluster.ctl_ok(0, &["network", "ls", "--format", "{{.Name}}"])?;
    assert_eq!(shown.trim(), "ingress");
    let refused = cluster.ctl(0, &["stack", "ps", "shop"])?.refused(1)?;
    assert!(refused.contains("no such stack: shop"), "{refused}");
    Ok(())
}
