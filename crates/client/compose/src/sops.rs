//! Recognizes the files that SOPS has encrypted, and decrypts them with the program `sops`.
//!
//! A file's metadata identifies it, not its name. The content travels through pipes in both
//! directions, so no plain text reaches a disk. See `design/variables.md`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};

use serde_json::Value;
use types::variables::has_ciphertext;

use crate::host::Variables;

/// Where `sops` is looked for if there is no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

const BYTE_ORDER_MARK: &str = "\u{feff}";

// The exit codes of `sops` that have a cause of their own.
const EXIT_VALUE_DAMAGED: i32 = 25;
const EXIT_MAC_MISMATCH: i32 = 51;
const EXIT_NO_KEY: i32 = 128;

/// How SOPS has stored a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Format {
    /// Any other file, as the one value of a JSON document.
    Binary,
    Dotenv,
    Ini,
    Json,
    Yaml,
}

impl Format {
    fn name(self) -> &'static str {
        match self {
            Self::Binary => "binary",
            Self::Dotenv => "dotenv",
            Self::Ini => "ini",
            Self::Json => "json",
            Self::Yaml => "yaml",
        }
    }
}

/// A file that SOPS has encrypted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Encrypted {
    pub format: Format,
    /// What `sops` may have written, the most likely first. An editor or Git may have added a byte
    /// order mark and carriage returns since. But in an env file they can also be part of the names
    /// and values, which are authenticated.
    spellings: Vec<String>,
}

impl Encrypted {
    /// Returns the file if it has the metadata of SOPS.
    pub(crate) fn recognize(path: &Path, content: &[u8]) -> Option<Self> {
        let text = text::decode(content).ok().filter(|text| has_ciphertext(text))?;
        let clean = text.replace("\r\n", "\n");
        let format = json_format(path, &clean).or_else(|| line_format(&clean))?;

        let mark =
            if content.starts_with(BYTE_ORDER_MARK.as_bytes()) { BYTE_ORDER_MARK } else { "" };
        let with_mark = [&clean, &text].map(|text| format!("{mark}{text}"));
        let mut spellings = vec![clean];
        spellings.extend(with_mark);
        spellings.dedup();
        Some(Self { format, spellings })
    }

    /// Runs `sops` with these environment variables. An error never quotes the file.
    pub(crate) fn decrypt(&self, environment: &Variables) -> io::Result<Vec<u8>> {
        let Some(program) = find_program(environment) else {
            return Err(io::Error::other(
                "it is encrypted with SOPS, and sops is not installed\nhint: install sops in a \
                 directory of your PATH",
            ));
        };

        let mut first_failure = None;
        for text in &self.spellings {
            let output = self.run(&program, environment, text)?;
            if output.status.success() {
                return Ok(output.stdout);
            }

            first_failure.get_or_insert(output.status);
            if !matches!(output.status.code(), Some(EXIT_VALUE_DAMAGED | EXIT_MAC_MISMATCH)) {
                break;
            }
        }
        Err(failure(first_failure.unwrap_or_default()))
    }

    fn run(&self, program: &Path, environment: &Variables, text: &str) -> io::Result<Output> {
        let format = self.format.name();
        let mut command = Command::new(program);
        command.args(["--decrypt", "--input-type", format, "--output-type", format]);
        // Older versions need a file name, and newer ones also work where this one is missing.
        command.args(Some(Path::new("/dev/stdin")).filter(|stdin| stdin.exists()));
        command.env_clear().envs(environment).env("SOPS_DISABLE_VERSION_CHECK", "1");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());

        let cannot_run = |why| io::Error::other(format!("cannot run sops to decrypt it: {why}"));
        let mut child = command.spawn().map_err(cannot_run)?;
        if let Some(mut input) = child.stdin.take() {
            // It reads everything before it writes. If it ends early, its exit code says why.
            let _may_have_ended = input.write_all(text.as_bytes());
        }

        child.wait_with_output().map_err(cannot_run)
    }
}

fn json_format(path: &Path, text: &str) -> Option<Format> {
    let document: Value = serde_json::from_str(text).ok()?;
    document["sops"]["mac"].as_str()?;

    // SOPS goes by the name too, because a JSON file may have just the key `data`.
    let has_only_data = document["data"].is_string() && document.as_object()?.len() == 2;
    let is_named_json = path.extension().is_some_and(|extension| extension == "json");
    Some(if has_only_data && !is_named_json { Format::Binary } else { Format::Json })
}

fn line_format(text: &str) -> Option<Format> {
    let is_mac = |line: &str| line.trim_start().starts_with("mac") && has_ciphertext(line);
    let has_mac_below = |heading: &str| {
        let mut section = text.lines().skip_while(|line| line.trim_end() != heading);
        section.any(is_mac)
    };

    if text.lines().any(|line| line.starts_with("sops_mac=")) {
        Some(Format::Dotenv)
    } else if has_mac_below("sops:") {
        Some(Format::Yaml)
    } else if has_mac_below("[sops]") {
        Some(Format::Ini)
    } else {
        None
    }
}

/// Prefers the user's own `sops` to the one of the release archive.
fn find_program(environment: &Variables) -> Option<PathBuf> {
    let path = environment.get("PATH").map_or(DEFAULT_PATH, String::as_str);
    // A relative entry could find a program in the project.
    let mut dirs: Vec<_> = std::env::split_paths(path).filter(|dir| dir.is_absolute()).collect();
    if let Ok(own) = std::env::current_exe()
        && let Some(dir) = own.parent()
    {
        dirs.extend([dir.to_owned(), dir.join("../lib/swarmd")]);
    }
    which::which_in("sops", std::env::join_paths(dirs).ok(), "/").ok()
}

fn failure(status: ExitStatus) -> io::Error {
    let (cause, hint) = match status.code() {
        Some(EXIT_NO_KEY) => (
            "none of the available keys can decrypt it".to_owned(),
            "name your key in SOPS_AGE_KEY_FILE, or add its recipient with `sops updatekeys`",
        ),
        Some(EXIT_VALUE_DAMAGED | EXIT_MAC_MISMATCH) => (
            "it was changed afterwards, for example by a merge".to_owned(),
            "restore the file, and change it only with `sops edit`",
        ),
        _ => (format!("sops failed with {status}"), "run `sops decrypt` on it to see the cause"),
    };
    let lacks_key = status.code() == Some(EXIT_NO_KEY);
    let kind = if lacks_key { io::ErrorKind::PermissionDenied } else { io::ErrorKind::Other };
    io::Error::new(kind, format!("it is encrypted with SOPS, and {cause}\nhint: {hint}"))
}
