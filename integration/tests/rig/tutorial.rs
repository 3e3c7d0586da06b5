//! Runs the commands of `docs/tutorial.md` on three hosts, with Pebble and SeaweedFS.
//!
//! The test runs each `sh` block, and saves any other block under the last file name that precedes
//! it. It performs manual steps, such as a power cut, when it reaches their sentence. It
//! ends before the steps that need a fourth machine and DRBD, and then follows the guide that
//! restores a file and a row. `tutorial/images.sh` makes the equivalents of the official images.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Rig, S3Server, program_or_skip, rig_or_skip, wait_for};
use tempfile::TempDir;

use crate::backups::SLOW;

const TUTORIAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/tutorial.md");
const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/restore-one-file.md");
const SSHD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rig/sshd.sh");
const IMAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rig/tutorial/images.sh");

/// Replaces Docker Hub. Each host serves the same directory on its loopback, where engines need no
/// TLS. The cluster's image store would not do, because its images get no snapshot in an upgrade.
const REGISTRY: &str = "127.0.0.1:5000";

/// The most lines with text that a deploy of the unchanged file may write into a pipe: two for each
/// service, the URL and the conclusion.
const QUIET_LINES_MAX: usize = 6;

/// Deletes what the guide restores. It first moves the next backup half a day away, because that
/// would store the mistake.
const MISTAKE: &str = r#". ./.env
hour=$(date -u -d '12 hours ago' +%-H)
sed -i "s/cron: \"0 \*/cron: \"0 $hour/" compose.yaml
swarmctl compose up -d
rm note.txt
swarmctl compose exec web rm wp-content/note.txt
swarmctl compose exec db mariadb -u wordpress -p$DB_PASSWORD wordpress \
  -e 'delete from wp_posts where ID = 1'"#;

/// The content of the file that the tutorial adds.
const NOTE: &str = "Remember the milk";

/// The heading of the first step that the hosts cannot follow.
const END: &str = "## 10. Replace the machine";

/// The host number of the floating address.
const FLOATING: usize = 50;

struct Lab {
    rig: Rig,
    dir: TempDir,
    restic: PathBuf,
}

/// A shell block of a page, and what it has printed.
struct Block {
    script: String,
    output: String,
}

/// What has happened while the test followed a page.
#[derive(Default)]
struct Transcript {
    blocks: Vec<Block>,
    manual_steps: usize,
}

impl Lab {
    fn path(&self) -> String {
        self.dir.path().display().to_string()
    }

    /// Runs a script on the user's computer, whose Docker is that of host 1.
    fn run(&self, below: &str, script: &str) -> Result<String> {
        let (dir, programs) = (self.path(), Binaries::built()?);
        let setup = format!(
            "exec >{dir}/output 2>&1
             export PATH={dir}/bin:{}:$PATH CURL_HOME={dir} DOCKER_HOST=ssh://root@m1
             cd {dir}/{below}\n{script}",
            programs.dir().display()
        );
        let line = [SSHD, "client", &dir, "timeout", "600", "bash", "-ec", &setup];
        let result = self.rig.client(&line);

        // The rig discards the output of a command that fails.
        let output = fs::read_to_string(self.dir.path().join("output"))?;
        result.with_context(|| format!("{script}\n{output}"))?;
        Ok(output)
    }

    /// Sets up a host with SSH, restic, the registry, and a state directory that survives a power
    /// cut.
    fn set_up(&self, host: usize) -> Result<()> {
        let (dir, restic) = (self.path(), self.restic.display());
        let config = serde_json::json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": format!("{dir}/registry")}},
            "http": {"addr": REGISTRY},
        });
        let script = format!(
            "{SSHD} serve {dir}; hostname m{host}; install {restic} /usr/local/bin
             mkdir -p {dir}/state{host} /var/lib/swarmd
             mount --bind {dir}/state{host} /var/lib/swarmd
             echo '{config}' > /run/registry.yml
             setsid -f docker-registry serve /run/registry.yml </dev/null >/dev/null 2>&1"
        );
        self.rig.on(host, &["sh", "-ec", &script])?;

        let url = format!("http://{REGISTRY}/v2/");
        let probe = ["curl", "-fsS", "--noproxy", "*", "-m", "10", &url];
        wait_for("the registry", SLOW, || self.rig.on(host, &probe).map(Some)).map(drop)
    }

    /// Puts the images into the registry, from which every host must then pull them.
    fn publish_images(&self) -> Result<()> {
        let script = format!(
            "images=$({IMAGES} import {REGISTRY}/)
             docker tag busybox {REGISTRY}/busybox
             for image in $images {REGISTRY}/busybox; do docker push $image; done
             docker rmi $images"
        );
        self.run("", &script).map(drop)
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
    fn perform(&self, text: &str) -> Result<usize> {
        if text.contains("Cut the power of `m3`") {
            self.rig.cut_power(3)?;
        } else if text.contains("Switch `m3` on again") {
            self.rig.boot(3)?;
            self.set_up(3)?;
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

    /// Saves the files of a page, and runs its commands in the project's directory.
    fn follow(&self, page: &str) -> Result<Transcript> {
        let page = page.replace("image: ", &format!("image: {REGISTRY}/"));
        let parts: Vec<_> = page.split("```").collect();
        let began = Instant::now();

        let mut transcript = Transcript::default();
        for pair in parts.chunks_exact(2) {
            transcript.manual_steps += self.perform(pair[0])?;

            let (language, body) = pair[1].split_once('\n').context("an empty block")?;
            if language == "sh" {
                let output = self.run("shop", body)?;
                println!("{body}{output}# {:.0?}\n", began.elapsed());
                transcript.blocks.push(Block { script: body.to_owned(), output });
            } else {
                let name = pair[0].rsplit('`').nth(1).context("a file has no name")?;
                fs::write(self.dir.path().join("shop").join(name), body)?;
            }
        }
        Ok(transcript)
    }
}

impl Transcript {
    /// Returns the output of the first block that has a text in its commands.
    fn output_of(&self, text: &str) -> Result<&str> {
        let block = self.blocks.iter().find(|block| block.script.contains(text));
        block.map(|block| block.output.as_str()).with_context(|| format!("no block has {text}"))
    }
}

/// Returns the tutorial with the addresses and keys of the test's servers substituted.
fn adapted(lab: &Lab, s3: &S3Server) -> Result<String> {
    let (own, dir) = (lab.rig.address(1), lab.path());
    let acme = format!("--acme-directory=https://{own}:14000/dir --acme-ca={dir}/api.pem");
    let floating = lab.rig.address(FLOATING);
    let mut page = fs::read_to_string(TUTORIAL)?;
    let end = page.find(END).context("the page has other steps")?;
    page.truncate(end);
    for (from, to) in [
        ("s3:https://s3.example.com/shop", s3.location.as_str()),
        ("AWS_ACCESS_KEY_ID=YOUR_KEY", S3Server::CREDENTIALS[0]),
        ("AWS_SECRET_ACCESS_KEY=YOUR_SECRET", S3Server::CREDENTIALS[1]),
        ("--acme-email", &format!("{acme} --acme-email")),
        ("192.168.1.50", floating.as_str()),
        // Docker Compose is not installed as a plugin.
        ("docker --host ssh://root@m1 compose", "docker-compose-5"),
    ] {
        ensure!(page.contains(from), "the page no longer has {from}");
        page = page.replace(from, to);
    }
    Ok(page)
}

/// Checks that the title and the note have survived each step.
fn check_data(transcript: &Transcript) -> Result<()> {
    for step in ["cp note.txt", "--take-over", "x-routes", "compose history", "address ls"] {
        let output = transcript.output_of(step)?;
        assert!(output.contains("<title>My shop</title>"), "{output}");
    }

    // Only the last backup has this title.
    let recovery = transcript.output_of("node recover")?;
    assert!(recovery.contains("<title>Our shop</title>") && recovery.contains(NOTE), "{recovery}");
    Ok(())
}

fn check_releases(lab: &Lab, transcript: &Transcript) -> Result<()> {
    let statuses = fs::read_to_string(lab.dir.path().join("shop/statuses.txt"))?;
    assert!(statuses.lines().count() >= 5, "{statuses}");
    assert!(statuses.lines().all(|status| status == "200"), "{statuses}");

    let good = transcript.output_of("compose snapshots")?;
    for volume in ["shop_data", "shop_html"] {
        let is_snapshot = |line: &str| line.contains(volume) && line.contains("ready until");
        assert!(good.lines().any(is_snapshot), "{good}");
    }

    let broken = transcript.output_of("compose history")?;
    assert!(broken.contains("failed, and was rolled back"), "{broken}");
    assert!(broken.lines().any(|line| line == "exit code 1"), "{broken}");
    Ok(())
}

fn check_unchanged_deploy(transcript: &Transcript) -> Result<()> {
    let block = transcript.blocks.iter().find(|block| block.script == "swarmctl compose up -d\n");
    let output = &block.context("the page does not deploy the unchanged file")?.output;

    assert!(output.ends_with("Project shop is up to date.\n"), "{output}");
    assert!(output.lines().filter(|line| !line.is_empty()).count() <= QUIET_LINES_MAX, "{output}");
    for noise in ["warning", "hint:", "note:", "worst case"] {
        assert!(!output.to_lowercase().contains(noise), "{output}");
    }
    Ok(())
}

/// Deletes the note and the post that WordPress begins with, and gets both back with the guide.
fn restore_a_file_and_a_row(lab: &Lab) -> Result<()> {
    let visit = "curl -sS https://shop.example.com/ https://shop.example.com/wp-content/note.txt";
    let contents = [NOTE, "Hello world!"];

    lab.run("shop", MISTAKE)?;
    let damaged = lab.run("", visit)?;
    ensure!(!contents.iter().any(|text| damaged.contains(text)), "{damaged}");

    lab.follow(&fs::read_to_string(GUIDE)?)?;
    let restored = lab.run("", visit)?;
    ensure!(contents.iter().all(|text| restored.contains(text)), "{restored}");
    Ok(())
}

#[test]
#[ignore = "soak: the whole tutorial on three hosts"]
fn the_tutorial_leads_from_bare_machines_to_a_restored_site() -> Result<()> {
    for program in ["weed", "mmdebstrap", "docker-registry", "pebble", "docker-compose-5"] {
        if program_or_skip(program)?.is_none() {
            return Ok(());
        }
    }
    let (Some(restic), Some(rig)) = (program_or_skip("restic")?, rig_or_skip(3)?) else {
        return Ok(());
    };

    // The hosts reach no mirror, so this runs outside the rig.
    let built = Command::new(IMAGES).arg("build").output()?;
    ensure!(built.status.success(), "{built:?}");

    let lab = Lab { rig, dir: tempfile::tempdir()?, restic };
    lab.rig.client(&[SSHD, "keys", &lab.path()])?;
    for host in 1..=3 {
        lab.set_up(host)?;
        let address = lab.rig.address(host);
        lab.run("", &format!("printf 'Host m{host}\\nHostName {address}\\n' >> config"))?;
    }
    let s3 = S3Server::start(&lab.rig, &lab.dir.path().join("s3"))?;
    lab.start_pebble()?;
    lab.publish_images()?;
    fs::create_dir(lab.dir.path().join("shop"))?;

    let transcript = lab.follow(&adapted(&lab, &s3)?)?;
    restore_a_file_and_a_row(&lab)?;

    assert_eq!(transcript.manual_steps, 3);
    check_data(&transcript)?;
    check_releases(&lab, &transcript)?;
    check_unchanged_deploy(&transcript)
}
