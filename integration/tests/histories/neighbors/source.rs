//! The stack that the leader deploys from a repository of Gitea, which runs on the only host.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use integration::{Cluster, Output};
use serde_json::json;

use crate::site::{MANAGER, SOON};

pub(super) const STACK: &str = "ops";

const GITEA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rig/gitea.sh");
const REPOSITORY: &str = "127.0.0.1:3000/acme/ops.git";

pub(super) struct Source {
    server_dir: String,
    checkout: PathBuf,
    commits: u32,
}

impl Source {
    /// Starts the server, which ends with its host.
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let server_dir = cluster.dir().join("gitea").display().to_string();
        let checkout = cluster.dir().join(STACK);
        let start = format!(
            "git init -q -b main {}
             setsid -f {GITEA} {server_dir} </dev/null >{server_dir}.log 2>&1",
            checkout.display()
        );
        cluster.rig()?.on(1, &["sh", "-ec", &start])?;
        Ok(Self { server_dir, checkout, commits: 0 })
    }

    /// Pushes a commit whose database mounts the volume of the stack `owner`, and syncs.
    pub(super) fn deploy(&mut self, cluster: &Cluster, owner: &str) -> Result<Output> {
        self.commits += 1;
        let file = json!({
            "services": {"db": {
                "image": "busybox:latest",
                "pull_policy": "never",
                "command": ["sh", "-c", "mktemp -p /data; sleep 9999"],
                "stop_signal": "SIGKILL",
                "environment": {"COMMIT": self.commits.to_string()},
                "volumes": ["data:/data"],
                "deploy": {"update_config": {"monitor": "1ms"}},
            }},
            "volumes": {"data": {"name": format!("{owner}_data")}},
        });
        fs::write(self.checkout.join("compose.yaml"), file.to_string())?;
        self.push(cluster)?;

        // With a long interval, no sync happens during the step of another stack.
        if self.commits == 1 {
            let dir = &self.server_dir;
            let add = format!(
                "git add {STACK} https://{REPOSITORY} --branch main --interval 1h \
                 --token-file {dir}/token --ca-file {dir}/cert.pem"
            );
            cluster.ctl_ok(MANAGER, &add.split(' ').collect::<Vec<_>>())?;
        }
        let output = cluster.ctl(MANAGER, &["git", "sync", STACK])?;
        print!("$ swarmctl git sync {STACK}\n{}{}", output.out, output.err);
        Ok(output)
    }

    fn push(&self, cluster: &Cluster) -> Result<()> {
        let rig = cluster.rig()?;
        let git = format!("git -C {}", self.checkout.display());
        let commit = format!(
            "{git} add compose.yaml
             {git} -c user.name=ann -c user.email=ann@example.com commit -q -m change"
        );
        rig.on(1, &["sh", "-ec", &commit])?;

        let dir = &self.server_dir;
        let push = format!(
            "token=$(cat {dir}/token)
             GIT_SSL_CAINFO={dir}/cert.pem timeout 60 {git} -c http.proxy= push -q \
               https://acme:$token@{REPOSITORY} main"
        );
        cluster.wait("Gitea", SOON, |_| rig.on(1, &["sh", "-ec", &push]).map(|_| Some(())))
    }
}
