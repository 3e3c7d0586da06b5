//! The values of `--security-opt`.

/// The option that unmasks `/proc` and `/sys`. The Engine API uses separate fields for it.
pub const UNMASKED_PATHS: &str = "systempaths=unconfined";

/// Options that cannot give a container more than it has by default.
const HARMLESS: [&str; 3] =
    ["no-new-privileges=true", "seccomp=builtin", "apparmor=docker-default"];

const SELINUX_PARTS: [&str; 5] = ["user", "role", "type", "level", "filetype"];

/// Normalizes an option to `NAME=VALUE`; Docker also accepts `NAME:VALUE`. A seccomp profile must
/// be inline JSON.
///
/// # Errors
/// If the engine would reject the option.
pub fn security_option(text: &str) -> Result<String, String> {
    let (name, value) = text.split_once(['=', ':']).unwrap_or((text, ""));
    let value = match (name, value) {
        _ if text.contains(char::is_control) => None,
        ("no-new-privileges" | "writable-cgroups", _) => match &*value.to_lowercase() {
            "" | "true" | "1" => Some("true"),
            "false" | "0" => Some("false"),
            _ => None,
        },
        ("seccomp", "builtin") | ("seccomp" | "systempaths", "unconfined") => Some(value),
        ("seccomp", _) => value.starts_with('{').then_some(value),
        ("apparmor", _) => (!value.is_empty()).then_some(value),
        ("label", _) => {
            let part = value.split_once(':').filter(|(_, text)| !text.is_empty());
            let is_part = part.is_some_and(|(part, _)| SELINUX_PARTS.contains(&part));
            (is_part || value == "disable").then_some(value)
        }
        _ => None,
    };

    value.map(|value| format!("{name}={value}")).ok_or_else(|| {
        "expected no-new-privileges, seccomp=PROFILE, apparmor=PROFILE, label=disable, \
         label=PART:VALUE, systempaths=unconfined or writable-cgroups"
            .to_owned()
    })
}

/// Returns whether an option may weaken isolation. Any custom profile or label is assumed to.
pub(crate) fn may_weaken(option: &str) -> bool {
    !HARMLESS.contains(&option) && option != "writable-cgroups=false"
}
