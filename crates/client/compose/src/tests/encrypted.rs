//! Files that the real `sops` has encrypted, and other placeholders in a checkout.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use types::Entropy;
use types::entropy::SeededEntropy;

use super::Dir;
use super::variables::environment;
use crate::sops::Encrypted;
use crate::{AGE_KEY_VARIABLE, FileKind, Options, Stack};

const LFS_POINTER: &str = "version https://git-lfs.github.com/spec/v1\noid sha256:4d7a\nsize 12\n";

const CIPHERTEXT: &str = "ENC[AES256_GCM,data:cA==,iv:Im/r=,tag:Gf==,type:str]";

const FILE: &str = "
services:
  web:
    image: app
    environment: {KEY: '${SWARMCTL_AGE_KEY:-hidden}', TOKEN: '${TOKEN}'}
    env_file: [app.env, .env.production]
    secrets: [password]
    configs: [settings]
    volumes: ['./app.ini:/app.ini:ro', './app.json:/app.json:ro']
secrets: {password: {file: password.txt}}
configs: {settings: {file: settings.yaml}}
";

const PLAIN: [(&str, &str); 7] = [
    (".env", "TOKEN=telltale\n"),
    ("app.env", "# A comment\nA='tell$tale #1'\n"),
    (".env.production", "B=telltale\n"),
    ("password.txt", "telltale\r\n"),
    ("settings.yaml", "key: telltale\n"),
    ("app.ini", "[main]\nkey = telltale\n"),
    ("app.json", "{\"data\": \"telltale\"}"),
];

/// A key pair of age.
struct Key {
    identity: String,
    recipient: String,
}

/// Returns `None` if the programs are not installed.
fn new_key() -> Option<Key> {
    let has_sops = Command::new("sops").arg("--help").output().is_ok();
    let generated = Command::new("age-keygen").output();
    if !test_skip::require(has_sops && generated.is_ok(), "sops and age are not installed") {
        return None;
    }

    let text = String::from_utf8(generated.unwrap().stdout).unwrap();
    let word = |prefix| text.split_whitespace().find(|word| word.starts_with(prefix)).unwrap();
    Some(Key { identity: word("AGE-SECRET-KEY-").to_owned(), recipient: word("age1").to_owned() })
}

/// Returns a project whose files are encrypted for one key, on a machine that has another or the
/// same one.
fn encrypted_project(encrypted_for: &Key, available: &Key) -> Dir {
    let dir = Dir::with(&PLAIN);
    dir.write("compose.yaml", FILE);
    for (name, _) in PLAIN {
        let mut sops = Command::new("sops");
        sops.args(["--encrypt", "--in-place", "--age", &encrypted_for.recipient, name]);
        assert!(sops.current_dir(dir.path()).status().unwrap().success(), "{name}");
    }
    dir.set("PATH", &std::env::var("PATH").unwrap()).set(AGE_KEY_VARIABLE, &available.identity)
}

fn error_of(dir: &Dir) -> String {
    dir.stack(&Options::default()).unwrap_err().to_string()
}

#[test]
fn every_format_of_sops_is_decrypted_and_stored_as_a_secret() {
    let Some(key) = new_key() else { return };
    let dir = encrypted_project(&key, &key);
    // A checkout on Windows converts the line endings.
    let text = std::fs::read_to_string(dir.path().join("app.env")).unwrap();
    dir.write("app.env", format!("\u{feff}{}", text.replace('\n', "\r\n")));

    let stack = dir.stack(&Options::default()).unwrap();
    let expected = ["A=tell$tale #1", "B=telltale", "KEY=hidden", "TOKEN=telltale"];
    assert_eq!(environment(&stack), expected);

    assert_eq!(stack.files.len(), 4);
    for file in &stack.files {
        assert_eq!(file.kind, FileKind::Secret, "{}", file.name);
        assert!(String::from_utf8_lossy(&file.data).contains("telltale"), "{}", file.name);
        assert!(stack.services[0].files().contains(&(FileKind::Secret, file.name.as_str())));
    }
    assert!(stack.files.iter().any(|file| file.data == b"telltale\r\n"));
}

#[test]
fn an_env_file_that_was_saved_on_windows_before_its_encryption_is_decrypted() {
    let Some(key) = new_key() else { return };
    let file = "services: {web: {image: app, env_file: app.env}}";
    let plain = "\u{feff}A=1\r\nB_unencrypted=2\r\n";
    let dir = Dir::with(&[("compose.yaml", file), ("app.env", plain)]);

    let mut sops = Command::new("sops");
    sops.args(["--encrypt", "--in-place", "--age", &key.recipient, "app.env"]);
    assert!(sops.current_dir(dir.path()).status().unwrap().success());

    let dir = dir.set("PATH", &std::env::var("PATH").unwrap()).set(AGE_KEY_VARIABLE, &key.identity);
    assert_eq!(environment(&dir.stack(&Options::default()).unwrap()), ["A=1", "B_unencrypted=2"]);
}

#[test]
fn a_wrong_key_or_a_damaged_file_is_an_error_that_names_the_file() {
    let (Some(key), Some(other)) = (new_key(), new_key()) else { return };
    let error = error_of(&encrypted_project(&key, &other));
    assert!(error.contains("cannot read .env: it is encrypted with SOPS, and none of"), "{error}");

    let dir = encrypted_project(&key, &key);
    let text = std::fs::read_to_string(dir.path().join("app.env")).unwrap();
    let kept: Vec<_> = text.lines().filter(|line| !line.starts_with("A=")).collect();
    dir.write("app.env", kept.join("\n"));
    let error = error_of(&dir);
    assert!(error.contains("app.env") && error.contains("changed afterwards"), "{error}");
}

/// Returns a compose file whose service has these entries in `volumes`.
fn mounting(mounts: &str) -> String {
    format!("services: {{web: {{image: app, volumes: [{mounts}]}}}}")
}

/// Returns a bind mount of `./site` in the long syntax, with more keys.
fn site_with(keys: &str) -> String {
    format!("{{type: bind, source: ./site, target: /www, {keys}}}")
}

/// Returns a project with an encrypted file of this mode in `./site`, on a machine with its key.
fn site(key: &Key, mode: u32) -> Dir {
    let dir = Dir::with(&[("site/index.html", "hello"), ("site/a/token.yaml", "a: telltale\n")]);
    let file = dir.path().join("site/a/token.yaml");
    let mut sops = Command::new("sops");
    sops.args(["--encrypt", "--in-place", "--age", &key.recipient]).arg(&file);
    assert!(sops.status().unwrap().success());

    std::fs::set_permissions(file, std::fs::Permissions::from_mode(mode)).unwrap();
    dir.set("PATH", &std::env::var("PATH").unwrap()).set(AGE_KEY_VARIABLE, &key.identity)
}

/// Converts the project with these mounts, for a cluster that runs `running`.
fn convert(dir: &Dir, mounts: &str, running: Option<&Stack>) -> Stack {
    dir.write("compose.yaml", mounting(mounts));
    let mut project = dir.load(&Options::default()).unwrap();
    let specs: Vec<_> = running.iter().map(|stack| &stack.services[0].spec).collect();
    project.set_deployed(&specs);
    Stack::of(&project, &dir.host()).unwrap()
}

/// Returns the paths at which the service finds the plain text.
fn plain_targets(stack: &Stack) -> Vec<String> {
    let is_plain = |name: &str| {
        let secret = stack.files.iter().find(|f| f.kind == FileKind::Secret && f.name == name);
        String::from_utf8_lossy(&secret.unwrap().data).contains("telltale")
    };
    let mut configs = stack.files.iter().filter(|file| file.kind == FileKind::Config);
    assert!(configs.all(|file| !String::from_utf8_lossy(&file.data).contains("telltale")));

    let secrets = &crate::emptied::container(&stack.services[0].spec).unwrap().secrets;
    let plain = secrets.iter().filter(|secret| is_plain(&secret.secret_name));
    let target = |secret: &wire::api::SecretReference| match secret.target.clone().unwrap() {
        wire::api::secret_reference::Target::File(file) => file.name,
    };
    plain.map(target).collect()
}

#[test]
fn a_file_in_a_directory_is_decrypted_only_where_it_is_named_or_the_mount_asks() {
    let Some(key) = new_key() else { return };
    let named = "'./site/a/token.yaml:/token.yaml:ro'";
    let named_raw = "{type: bind, source: ./site/a/token.yaml, target: /t, x-decrypt: false}";

    for mode in [0o644, 0o600] {
        let dir = site(&key, mode);
        for (mounts, plain, is_warned) in [
            ("'./site:/www:ro'".to_owned(), &[][..], true),
            (site_with("read_only: true, x-decrypt: false"), &[], false),
            (site_with("read_only: true, x-decrypt: true"), &["/www/a/token.yaml"], false),
            (format!("{named}, './site:/www:ro'"), &["/token.yaml"], true),
            (format!("'./site:/www:ro', {named}"), &["/token.yaml"], true),
            (format!("{named}, {named_raw}"), &["/token.yaml"], false),
        ] {
            let stack = convert(&dir, &mounts, None);
            assert_eq!(plain_targets(&stack), plain, "{mode:o} {mounts}");
            let warns = |line: &String| line.starts_with("./site/a/token.yaml: encrypted");
            assert_eq!(stack.warnings.iter().any(warns), is_warned, "{mounts}");
        }
    }
}

#[test]
fn files_that_a_running_service_has_decrypted_stop_its_deploy_until_the_mount_decides() {
    let Some(key) = new_key() else { return };
    for mode in [0o644, 0o600] {
        let dir = site(&key, mode);
        // Stored by 0.6.0, which made this spec without the key.
        let old = convert(&dir, &site_with("read_only: true, x-decrypt: true"), None);

        for mounts in ["'./site:/www:ro'", "'./site:/srv:ro'", "'./site:/www'"] {
            let error = convert(&dir, mounts, Some(&old)).check_decryption().unwrap_err();
            assert!(error.to_string().contains("decrypted ./site/a/token.yaml for"), "{error}");
        }
        for value in [true, false] {
            let mount = site_with(&format!("read_only: true, x-decrypt: {value}"));
            convert(&dir, &mount, Some(&old)).check_decryption().unwrap();
        }

        // Neither ciphertext nor a file that is mounted by its name needs a decision.
        let in_place = "'./site:/www:ro', './site/a/token.yaml:/www/a/token.yaml:ro'";
        let beside = "'./site:/www:ro', './site/a/token.yaml:/token.yaml:ro'";
        for mounts in ["'./site:/www:ro'", in_place, beside] {
            let running = convert(&dir, mounts, None);
            convert(&dir, mounts, Some(&running)).check_decryption().unwrap();
        }
    }
}

#[test]
fn a_decrypted_file_is_reported_even_after_it_has_left_the_directory() {
    let Some(key) = new_key() else { return };
    let dir = site(&key, 0o644);
    let old = convert(&dir, &site_with("read_only: true, x-decrypt: true"), None);

    std::fs::remove_file(dir.path().join("site/a/token.yaml")).unwrap();
    assert!(convert(&dir, "'./site:/www:ro'", Some(&old)).check_decryption().is_err());
}

#[test]
fn a_directory_needs_no_key_and_may_hold_placeholders() {
    let encrypted = format!("A={CIPHERTEXT}\nsops_mac={CIPHERTEXT}\n");
    for (content, cause) in [(encrypted.as_str(), "SOPS"), (LFS_POINTER, "Git LFS")] {
        let dir = Dir::with(&[("site/inner", content)]);
        let warns = |line: &String| line.starts_with("./site/inner: ") && line.contains(cause);

        let small = convert(&dir, "'./site:/www:ro'", None);
        assert_eq!(small.files[0].data, content.as_bytes());
        assert!(small.warnings.iter().any(warns), "{:?}", small.warnings);

        let seed = &convert(&dir, "'./site:/www'", None).seeds[0];
        assert!(seed.parts("shop").is_ok() && seed.warnings().iter().any(warns));
        assert!(convert(&dir, &site_with("x-decrypt: false"), None).seeds[0].warnings().is_empty());
    }
}

#[test]
fn a_file_that_is_to_be_decrypted_is_never_packed_into_a_volume() {
    let encrypted = format!("A={CIPHERTEXT}\nsops_mac={CIPHERTEXT}\n");
    let named = "'./site:/www', './site/inner:/inner:ro'".to_owned();

    for (content, cause) in [(encrypted.as_str(), "SOPS"), (LFS_POINTER, "Git LFS pointer")] {
        for mounts in [&site_with("x-decrypt: true"), &named] {
            let dir = Dir::with(&[("site/inner", content)]);
            let pack = |dir: &Dir| convert(dir, mounts, None).seeds[0].parts("shop");

            let error = pack(&dir).unwrap_err().to_string();
            assert!(error.starts_with("inner: ") && error.contains(cause), "{error}");
            assert!(error.contains("x-decrypt: false"), "{error}");
            assert!(pack(&dir.set("SWARMCTL_RAW_FILES", "1")).is_ok());
        }
    }
}

#[test]
fn placeholders_and_bare_ciphertext_are_never_values() {
    let line = format!("A={CIPHERTEXT}\n");
    let as_secret = "secrets: [key]}}\nsecrets: {key: {file: value}}";

    for (keys, content, cause) in [
        (as_secret, LFS_POINTER, "Git LFS pointer"),
        (as_secret, "\0GITCRYPT\0abc", "git-crypt"),
        (as_secret, CIPHERTEXT, "still encrypted"),
        ("env_file: value}}", LFS_POINTER, "Git LFS pointer"),
        ("env_file: value}}", line.as_str(), "the value of A is still encrypted"),
        ("volumes: ['./value:/value:ro']}}", LFS_POINTER, "Git LFS pointer"),
    ] {
        let file = format!("services: {{web: {{image: app, {keys}");
        let error = error_of(&Dir::with(&[("compose.yaml", &file), ("value", content)]));
        assert!(error.contains(cause), "{keys}: {error}");
    }
}

#[test]
fn a_file_without_the_metadata_of_sops_is_not_taken_for_encrypted() {
    let pieces =
        [CIPHERTEXT, "\n", "\r\n", "sops:", "[sops]", "sops_version=3", "{", "\"", "ä", " "];
    let mut entropy = SeededEntropy::new(1);

    for _ in 0..2_000 {
        let choices = entropy.next_u128().to_le_bytes();
        let text: String = choices.iter().map(|&n| pieces[usize::from(n) % pieces.len()]).collect();
        assert_eq!(Encrypted::recognize("file".as_ref(), text.as_bytes()), None, "{text}");
    }
}

#[test]
fn a_preview_skips_the_env_file_of_production_and_no_other_file() {
    let (Some(production), Some(previews)) = (new_key(), new_key()) else { return };
    let dir = encrypted_project(&production, &previews);
    let load = |keys: &str| {
        dir.write("compose.yaml", format!("services: {{web: {{image: nginx, {keys}}}}}"));
        let mut host = dir.host();
        host.read_for_preview();
        (crate::Project::load(&host, &Options::default()), host.has_unreadable_file())
    };

    let (project, is_held) = load("env_file: .env, environment: {A: '${TOKEN:-test}'}");
    let warning = "the preview skips .env, which is encrypted for production";
    assert_eq!((project.unwrap().warnings, is_held), (vec![warning.to_owned()], false));

    let (project, is_held) = load("env_file: app.env");
    let error = project.unwrap_err().to_string();
    assert!(is_held && error.contains("app.env") && !error.contains("updatekeys"), "{error}");

    let (project, is_held) = load("env_file: missing.env");
    assert!(project.is_err() && !is_held);
}
