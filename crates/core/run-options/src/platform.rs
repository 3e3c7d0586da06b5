//! The value of `--platform`.

use std::fmt;
use std::str::FromStr;

use types::node::normalize_arch;

use crate::device::is_name;

/// The variant of an image that is pulled and run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Platform {
    os: String,
    /// Empty for the node's own architecture.
    architecture: String,
    variant: String,
}

impl Platform {
    /// Returns each operating system and architecture that runs this platform's images without
    /// emulation.
    pub fn nodes(&self) -> Vec<(String, String)> {
        let also: &[&str] = match (&*self.architecture, &*self.variant) {
            ("386", _) => &["amd64", "i386", "i686"],
            ("arm", "v5" | "v6") => &["arm64", "armv8l", "armv7l", "armv6l"],
            ("arm", _) => &["arm64", "armv8l", "armv7l"],
            _ => &[],
        };
        let architectures = also.iter().copied().chain([&*self.architecture]);
        architectures.map(|name| (self.os.clone(), name.to_owned())).collect()
    }
}

impl FromStr for Platform {
    type Err = String;

    /// `OS[/ARCHITECTURE[/VARIANT]]`, or an architecture alone.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.to_lowercase();
        let parts: Vec<_> = text.split('/').collect();
        let expected = || "expected a platform such as linux/amd64".to_owned();
        if !parts.iter().all(|part| is_name(part)) {
            return Err(expected());
        }

        let (os, architecture, variant) = match parts[..] {
            [os @ ("linux" | "windows")] => (os, "", ""),
            [architecture] => ("linux", architecture, ""),
            [os, architecture] => (os, architecture, ""),
            [os, architecture, variant] => (os, architecture, variant),
            _ => return Err(expected()),
        };
        Ok(Self {
            os: os.to_owned(),
            architecture: normalize_arch(architecture),
            variant: variant.to_owned(),
        })
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [&*self.os, &self.architecture, &self.variant];
        f.write_str(parts.join("/").trim_end_matches('/'))
    }
}
