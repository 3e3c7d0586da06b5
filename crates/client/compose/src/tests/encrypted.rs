//! Files that the real `sops` has encrypted, and other placeholders in a checkout.

use std::process::Command;

use types::Entropy;
use types::entropy::SeededEntropy;

use super::Dir;
use super::variables::environment;
use crate::sops::Encrypted;
use crate::{AGE_KEY_VARIABLE, FileKind, Options};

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

#[test]
fn an_encrypted_file_is_never_packed_into_a_volume() {
    let file = "services: {web: {image: app, volumes: ['./data:/data']}}";
    let encrypted = format!("A={CIPHERTEXT}\nsops_mac={CIPHERTEXT}\n");

    for (content, cause) in [(encrypted.as_str(), "SOPS"), (LFS_POINTER, "Git LFS pointer")] {
        let dir = Dir::with(&[("compose.yaml", file), ("data/inner", content)]);
        let pack = |dir: &Dir| dir.stack(&Options::default()).unwrap().seeds[0].parts("shop");

        let error = pack(&dir).unwrap_err().to_string();
        assert!(error.starts_with("inner: ") && error.contains(cause), "{error}");
        assert!(pack(&dir.set("SWARMCTL_RAW_FILES", "1")).is_ok());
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
