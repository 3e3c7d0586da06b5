//! Runs the commands of `docs/tutorial.md` on three hosts, with Pebble and SeaweedFS.
//!
//! The test runs each `sh` block, and saves any other block under the last file name that precedes
//! it. It performs manual steps, such as a power cut, when it reaches their sentence. It
//! ends before the steps that need a fourth machine and DRBD.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Rig, S3Server, program_or_skip, rig_or_skip, wait_for};
use tempfile::TempDir;

use crate::backups::SLOW;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/tutorial.md");
const SSHD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rig/sshd.sh");
const IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rig/postgres-image.sh");

/// Builds the two base images for the user's Docker from this machine's packages.
const BASE_IMAGES: &str = r#"mkdir -p root/var/lib/postgresql/data root/uploads root/bin
cat > root/start <<END
[ -e \$PGDATA/PG_VERSION ] || {
  echo \$POSTGRES_PASSWORD > /tmp/password
  initdb --no-sync --pwfile /tmp/password
  echo host all all all scram-sha-256 >> \$PGDATA/pg_hba.conf
}
exec postgres -h 0.0.0.0
END
cat > root/bin/pg_isready <<END
#!/bin/sh
PGPASSWORD=\$POSTGRES_PASSWORD exec psql "\$@" -c 'select 1'
END
chmod -R 755 root
ln -s busybox root/bin/cat
ln -s busybox root/bin/httpd
tar -C root --owner=999 --group=999 --numeric-owner -rf postgres.tar \
  var/lib/postgresql uploads start bin/pg_isready bin/cat bin/httpd
docker import -c 'USER postgres' -c 'ENV PGDATA=/var/lib/postgresql/data' \
  -c 'CMD ["sh", "/start"]' postgres.tar postgres:17
docker tag postgres:17 alpine:3.22"#;

/// The heading of the first step that the hosts cannot follow.
const END: &str = "## 10. Replace the machine";

/// The host number of the floating address.
const FLOATING: usize = 50;

struct Lab {
    rig: Rig,
    dir: TempDir,
}

impl Lab {
    fn path(&self) -> String {
        self.dir.path().display().to_string()
    }

    /// Runs a script on the user's computer, whose Docker is that of host 1.
    fn run(&self, below: &str, script: &str) -> Result<String> {
        let (dir, programs) = (self.path(), Binaries::built()?);
        let setup = format!(
            "exec 2>&1; export PATH={dir}/bin:{}:$PATH CURL_HOME={dir} DOCKER_HOST=ssh://root@m1
             cd {dir}/{below}\n{script}",
            programs.dir().display()
        );
        let line = [SSHD, "client", &dir, "timeout", "600", "bash", "-ec", &setup];
        self.rig.client(&line)
    }

    /// Sets up a host with SSH, restic, and a state directory that survives a power cut.
    fn set_up(&self, host: usize, restic: &Path) -> Result<()> {
        let (dir, restic) = (self.path(), restic.display());
        let script = format!(
            "{SSHD} serve {dir}; hostname m{host}; install {restic} /usr/local/bin
             mkdir -p {dir}/state{host} /var/lib/swarmd
             mount --bind {dir}/state{host} /var/lib/swarmd"
        );
        self.rig.on(host, &["sh", "-ec", &script]).map(drop)
    }

    /// Starts Pebble on host 1, and points `curl` at that host and at the floating address.
    fn start_pebble(&self) -> Result<()> {
        let (dir, own) = (self.path(), self.rig.address(1));
        let floating = self.rig.address(FLOATING);
        let config = serde_json::json!({"pebble": {
            "listenAddress": format!("{own}:14000"),
            "managementListenAddress": format!("{own}:15000"),
            "certificate": "api.pem", "privateKey": "api.key", "httpPort": 80, "tlsPort": 443,
        }});
        let start = format!(
            "cd {dir}; exec >pebble.log 2>&1 </dev/null; echo '{config}' > pebble.json
             openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \
               -addext subjectAltName=IP:{own} -addext basicConstraints=CA:FALSE \
               -keyout api.key -out api.pem
             printf '%s\\n' noproxy=* max-time=30 cacert={dir}/root.pem \
               resolve=m1:8000:{own} resolve=shop.example.com:443:{floating} > .curlrc
             pebble-challtestsrv -dns01 {own}:8053 -management {own}:8055 -defaultIPv4 {own} \
               -defaultIPv6 '' -http01 '' -https01 '' -tlsalpn01 '' &
             PEBBLE_VA_NOSLEEP=1 pebble -config pebble.json -dnsserver {own}:8053 &"
        );
        self.rig.on(1, &["sh", "-ec", &start])?;
        let root = format!("curl -fsS --cacert api.pem -o root.pem https://{own}:15000/roots/0");
        wait_for("Pebble", SLOW, || self.run("", &root).map(Some)).map(drop)
    }

    /// Performs the manual step that a paragraph requires, if any. Returns the number of steps.
    fn follow(&self, text: &str, restic: &Path) -> Result<usize> {
        if text.contains("Preview the take-over") {
            // The hosts reach no registry.
            self.run("", "swarmctl image push postgres:17")?;
        } else if text.contains("Cut the power of `m3`") {
            self.rig.cut_power(3)?;
        } else if text.contains("Switch `m3` on again") {
            self.rig.boot(3)?;
            self.set_up(3, restic)?;
            // The host has no systemd.
            let swarmd = Binaries::built()?.dir().join("swarmd");
            let start = format!("{} run --detach </dev/null >/run/log 2>&1", swarmd.display());
            self.rig.on(3, &["sh", "-ec", &start])?;
        } else if text.contains("Cut the power of `m1`") {
            self.rig.cut_power(1)?;
        } else {
            return Ok(0);
        }
        Ok(1)
    }
}

/// Returns the tutorial with the addresses and keys of the test's servers substituted.
fn adapted(lab: &Lab, s3: &S3Server) -> Result<String> {
    let (own, dir) = (lab.rig.address(1), lab.path());
    let acme = format!("--acme-directory=https://{own}:14000/dir --acme-ca={dir}/api.pem");
    let floating = lab.rig.address(FLOATING);
    let mut page = std::fs::read_to_string(PAGE)?;
    let end = page.find(END).context("the page has other steps")?;
    page.truncate(end);
    for (from, to) in [
        ("s3:https://s3.example.com/shop", s3.location.as_str()),
        ("AWS_ACCESS_KEY_ID=YOUR_KEY", S3Server::CREDENTIALS[0]),
        ("AWS_SECRET_ACCESS_KEY=YOUR_SECRET", S3Server::CREDENTIALS[1]),
        ("--acme-email", &format!("{acme} --acme-email")),
        ("192.168.1.50", floating.as_str()),
        // The base image has these programs, and the hosts reach no mirror.
        ("RUN apk add", "# RUN apk add"),
        // Docker Compose and buildx are not installed as plugins.
        (
            "docker --host ssh://root@m1 compose up -d --build",
            "docker build -t shop-app .; docker-compose-5 up -d --no-build",
        ),
        ("docker --host ssh://root@m1 compose", "docker-compose-5"),
    ] {
        ensure!(page.contains(from), "the page no longer has {from}");
        page = page.replace(from, to);
    }
    Ok(page)
}

#[test]
#[ignore = "soak: the whole tutorial on three hosts"]
fn the_tutorial_leads_from_bare_machines_to_a_restored_site() -> Result<()> {
    for program in ["weed", "pgbench", "pebble", "docker-compose-5"] {
        if program_or_skip(program)?.is_none() {
            return Ok(());
        }
    }
    let (Some(restic), Some(rig)) = (program_or_skip("restic")?, rig_or_skip(3)?) else {
        return Ok(());
    };
    let dir = tempfile::tempdir()?;
    let lab = Lab { rig, dir };
    lab.rig.client(&[SSHD, "keys", &lab.path()])?;
    for host in 1..=3 {
        lab.set_up(host, &restic)?;
        let address = lab.rig.address(host);
        lab.run("", &format!("printf 'Host m{host}\\nHostName {address}\\n' >> config"))?;
    }
    let s3 = S3Server::start(&lab.rig, &lab.dir.path().join("s3"))?;
    lab.start_pebble()?;
    lab.run("", &format!("mkdir shop; {IMAGE} postgres.tar; {BASE_IMAGES}"))?;

    let (page, began) = (adapted(&lab, &s3)?, Instant::now());
    let parts: Vec<_> = page.split("```").collect();
    let (mut commands, mut manual_steps, mut visits) = (0, 0, Vec::new());
    let mut transcript = String::new();
    for pair in parts.chunks_exact(2) {
        manual_steps += lab.follow(pair[0], &restic)?;
        let (language, body) = pair[1].split_once('\n').context("an empty block")?;
        if language != "sh" {
            let name = pair[0].rsplit('`').nth(1).context("a file has no name")?;
            std::fs::write(lab.dir.path().join("shop").join(name), body)?;
            continue;
        }
        let output = lab.run("shop", body).with_context(|| body.to_owned())?;
        println!("{body}{output}# {:.0?}\n", began.elapsed());
        commands += body.lines().count();
        let counts = output.lines().filter_map(|line| line.split_once(", visitor "));
        visits.extend(counts.filter_map(|(_, count)| count.parse::<u64>().ok()));
        transcript.push_str(&output);
    }
    println!("{commands} commands in {:.0?}", began.elapsed());
    assert_eq!((manual_steps, visits.len()), (4, 7), "{visits:?}");
    assert!(visits.is_sorted_by(|a, b| a < b) && visits[3] > 100, "{visits:?}");
    assert!(transcript.contains("failed, and was rolled back"));
    assert_eq!(transcript.matches("Remember the milk").count(), 2);
    Ok(())
}
