//! Runs the commands of `docs/tutorial.md` on three hosts, with Pebble and SeaweedFS.
//!
//! The test runs each `sh` block, and saves any other block under the last file name that precedes
//! it. It performs manual steps, such as a power cut, when it reaches their sentence. It
//! ends before the steps that need a fourth machine and DRBD, and then follows the guide that
//! restores a file and a row. `tutorial/images.sh` makes the equivalents of the official images.

pub(crate) mod lab;

use std::fs;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use integration::{S3Server, program_or_skip, rig_or_skip, wait_for};

use self::lab::{Lab, REGISTRY};
use crate::backups::SLOW;

const TUTORIAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/tutorial.md");
const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/restore-one-file.md");
const IMAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rig/tutorial/images.sh");

/// The most lines with text that a deploy of the unchanged file may write into a pipe: two for each
/// service, the URL and the conclusion.
const QUIET_LINES_MAX: usize = 6;

/// Deletes what the guide restores. It first takes the backup that follows a recovery, and moves
/// the next one half a day away, because those would store the mistake.
const MISTAKE: &str = r#". ./.env
swarmctl volume backup shop_data
swarmctl volume backup shop_html
hour=$(date -u -d '12 hours ago' +%-H)
sed -i "s/cron: \"0 \*/cron: \"0 $hour/" compose.yaml
swarmctl compose up -d
rm note.txt
swarmctl compose exec web rm wp-content/note.txt
swarmctl compose exec db mariadb -u wordpress -p$DB_PASSWORD wordpress \
  -e 'delete from wp_posts where ID = 1'"#;

/// The content of the file that the tutorial adds.
const NOTE: &str = "Remember the milk";

/// The headings of the step that creates the cluster, and of the next one.
const CREATION: [&str; 2] = ["## 2. Create the cluster", "## 3. Take the project over"];

/// The heading of the first step that the hosts cannot follow.
const END: &str = "## 10. Replace the machine";

/// The host number of the floating address.
pub(crate) const FLOATING: usize = 50;

/// What the machines are when the reader begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Machines {
    Bare,
    /// They are a cluster already, so the step that creates one is left out.
    Clustered,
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

impl Transcript {
    /// Returns the output of the first block that has a text in its commands.
    fn output_of(&self, text: &str) -> Result<&str> {
        let block = self.blocks.iter().find(|block| block.script.contains(text));
        block.map(|block| block.output.as_str()).with_context(|| format!("no block has {text}"))
    }
}

/// Puts the images into the registry, from which every host must then pull them.
fn publish_images(lab: &Lab) -> Result<()> {
    let script = format!(
        "images=$({IMAGES} import {REGISTRY}/)
         docker tag busybox {REGISTRY}/busybox
         for image in $images {REGISTRY}/busybox; do docker push $image; done
         docker rmi $images"
    );
    lab.rig.on(1, &["bash", "-ec", &script]).map(drop)
}

/// Starts Pebble on host 1, and points `curl` at that host and at the floating address.
fn start_pebble(lab: &Lab) -> Result<()> {
    let (dir, own) = (lab.path(), lab.rig.address(1));
    let floating = lab.rig.address(FLOATING);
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
    lab.rig.on(1, &["sh", "-ec", &start])?;
    let root = format!("curl -fsS --cacert api.pem -o root.pem https://{own}:15000/roots/0");
    wait_for("Pebble", SLOW, || lab.run("", &root).map(Some)).map(drop)
}

/// Performs the manual step that a paragraph requires, if any. Returns the number of steps.
fn perform(lab: &Lab, text: &str) -> Result<usize> {
    if text.contains("Cut the power of `m3`") {
        lab.rig.cut_power(3)?;
    } else if text.contains("Switch `m3` on again") {
        lab.power_on(3)?;
    } else if text.contains("Cut the power of `m1`") {
        lab.rig.cut_power(1)?;
    } else {
        return Ok(0);
    }
    Ok(1)
}

/// Saves the files of a page, and runs its commands in the project's directory.
fn follow(lab: &Lab, page: &str) -> Result<Transcript> {
    let page = page.replace("image: ", &format!("image: {REGISTRY}/"));
    let parts: Vec<_> = page.split("```").collect();
    let began = Instant::now();

    let mut transcript = Transcript::default();
    for pair in parts.as_chunks::<2>().0 {
        transcript.manual_steps += perform(lab, pair[0])?;

        let (language, body) = pair[1].split_once('\n').context("an empty block")?;
        if language == "sh" {
            let output = lab.run("shop", body)?;
            println!("{body}{output}# {:.0?}\n", began.elapsed());
            transcript.blocks.push(Block { script: body.to_owned(), output });
        } else {
            let name = pair[0].rsplit('`').nth(1).context("a file has no name")?;
            fs::write(lab.dir().join("shop").join(name), body)?;
        }
    }
    Ok(transcript)
}

/// Returns the tutorial with the addresses and keys of the test's servers substituted.
fn adapted(lab: &Lab, s3: &S3Server, machines: Machines) -> Result<String> {
    let (own, dir) = (lab.rig.address(1), lab.path());
    let acme = format!("--acme-directory=https://{own}:14000/dir --acme-ca={dir}/api.pem");
    let floating = lab.rig.address(FLOATING);
    let mut page = fs::read_to_string(TUTORIAL)?;
    let end = page.find(END).context("the page has other steps")?;
    page.truncate(end);
    if machines == Machines::Clustered {
        let [start, next] = CREATION.map(|heading| page.find(heading).context(heading));
        page.replace_range(start?..next?, "");
    }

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
    let statuses = fs::read_to_string(lab.dir().join("shop/statuses.txt"))?;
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

    follow(lab, &fs::read_to_string(GUIDE)?)?;
    let restored = lab.run("", visit)?;
    ensure!(contents.iter().all(|text| restored.contains(text)), "{restored}");
    Ok(())
}

/// Builds the images, and returns whether this machine has the programs that the tutorial needs.
pub(crate) fn prepare() -> Result<bool> {
    for program in ["weed", "mmdebstrap", "pebble", "docker-compose-5"] {
        if program_or_skip(program)?.is_none() {
            return Ok(false);
        }
    }

    // The hosts reach no mirror, so this runs outside the rig.
    let built = Command::new(IMAGES).arg("build").output()?;
    ensure!(built.status.success(), "{built:?}");
    Ok(true)
}

/// Follows the tutorial and the guide on the first three hosts, and checks what they promise.
pub(crate) fn follow_and_check(lab: &Lab, machines: Machines) -> Result<()> {
    let s3 = S3Server::start(&lab.rig, &lab.dir().join("s3"))?;
    start_pebble(lab)?;
    publish_images(lab)?;
    fs::create_dir(lab.dir().join("shop"))?;

    let transcript = follow(lab, &adapted(lab, &s3, machines)?)?;
    restore_a_file_and_a_row(lab)?;

    assert_eq!(transcript.manual_steps, 3);
    check_data(&transcript)?;
    check_releases(lab, &transcript)?;
    check_unchanged_deploy(&transcript)
}

#[test]
#[ignore = "soak: the whole tutorial on three hosts"]
fn the_tutorial_leads_from_bare_machines_to_a_restored_site() -> Result<()> {
    if !prepare()? {
        return Ok(());
    }
    let Some(lab) = rig_or_skip(3)?.map(Lab::new).transpose()?.flatten() else {
        return Ok(());
    };

    (1..=3).try_for_each(|host| lab.add_machine(host, &lab.rig.address(host), ""))?;
    follow_and_check(&lab, Machines::Bare)
}
