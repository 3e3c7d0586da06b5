//! The values of `--device` and `--device-cgroup-rule`.

use std::str::FromStr;

const ALL_PERMISSIONS: &str = "rwm";

/// A device that a container may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Device {
    /// A device file of the node, or a directory of them.
    Path {
        /// Its path on the node.
        source: String,
        /// Its path in the container.
        target: String,
        /// Letters for read, write and mknod.
        permissions: String,
    },
    /// A device of the Container Device Interface: `VENDOR/CLASS=NAME`.
    Cdi(String),
}

impl Device {
    /// Returns the key that is unique within a container: the target path or the CDI name.
    pub fn target(&self) -> &str {
        match self {
            Self::Path { target, .. } | Self::Cdi(target) => target,
        }
    }
}

impl FromStr for Device {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if is_cdi_name(text) {
            return Ok(Self::Cdi(text.to_owned()));
        }

        let (source, target, permissions) = match text.split(':').collect::<Vec<_>>()[..] {
            [source] => (source, source, ALL_PERMISSIONS),
            [source, last] if are_permissions(last) => (source, source, last),
            [source, target] => (source, target, ALL_PERMISSIONS),
            [source, target, permissions] => (source, target, permissions),
            _ => ("", "", ""),
        };

        let is_path = |path: &str| path.starts_with('/') && !path.contains(char::is_control);
        if !(is_path(source) && is_path(target) && are_permissions(permissions)) {
            let why = "expected /PATH[:/PATH][:rwm], or a CDI name such as vendor.com/gpu=0";
            return Err(why.to_owned());
        }

        Ok(Self::Path {
            source: source.to_owned(),
            target: target.to_owned(),
            permissions: permissions.to_owned(),
        })
    }
}

/// Whether a text has the form `VENDOR/CLASS=NAME`.
pub fn is_cdi_name(text: &str) -> bool {
    cdi_parts(text).is_some()
}

/// Vendor, class and name of a CDI device.
pub(crate) fn cdi_parts(text: &str) -> Option<(&str, &str, &str)> {
    let (kind, name) = text.split_once('=')?;
    let (vendor, class) = kind.split_once('/')?;
    let parts = [vendor, class, name];
    parts.into_iter().all(is_name).then_some((vendor, class, name))
}

/// Whether a text can be the name of a device, a driver or a runtime.
pub(crate) fn is_name(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
    text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_plain)
}

fn are_permissions(text: &str) -> bool {
    let once = |letter| text.matches(letter).count() == 1 && ALL_PERMISSIONS.contains(letter);
    !text.is_empty() && text.chars().all(once)
}

/// Checks a rule of the device cgroup: `TYPE MAJOR:MINOR PERMISSIONS`.
pub(crate) fn cgroup_rule(text: &str) -> Result<String, String> {
    let is_number = |part: &str| part == "*" || is_digits(part);
    match text.split([' ', ':']).collect::<Vec<_>>()[..] {
        [kind @ ("a" | "b" | "c"), major, minor, permissions]
            if is_number(major) && is_number(minor) && are_permissions(permissions) =>
        {
            Ok(format!("{kind} {major}:{minor} {permissions}"))
        }
        _ => Err("expected a rule such as \"c 189:* rwm\"".to_owned()),
    }
}

pub(crate) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
