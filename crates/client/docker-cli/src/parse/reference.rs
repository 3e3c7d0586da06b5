//! References to secrets, configs and networks, by name; ids are looked up elsewhere.

use std::collections::BTreeMap;

use wire::api::{FileTarget, NetworkAttachmentConfig};

use super::keyed::{is_long, label, pairs};

type Result<T> = std::result::Result<T, String>;

/// A secret or config by name and the file it becomes.
#[derive(Debug, Clone, PartialEq)]
pub struct FileReference {
    /// Name of the secret or config.
    pub source: String,
    /// The file in the container.
    pub file: FileTarget,
}

/// `NAME`, or `source=NAME,target=FILE,uid=0,gid=0,mode=0444`.
///
/// # Errors
/// If a key is unknown or the source is missing.
pub fn file(text: &str) -> Result<FileReference> {
    let mut source = String::new();
    let mut file = FileTarget::from(&types::container::FileTarget::named(""));
    if !is_long(text) {
        source = text.to_owned();
    } else {
        for (key, value) in pairs(text)? {
            match key.as_str() {
                "source" | "src" => source = value,
                "target" => file.name = value,
                "uid" => file.uid = value,
                "gid" => file.gid = value,
                "mode" => file.mode = mode(&value)?,
                _ => return Err(format!("unknown key \"{key}\"")),
            }
        }
    }

    if source.is_empty() {
        return Err("source is required".into());
    }
    if file.name.is_empty() {
        file.name.clone_from(&source);
    }
    Ok(FileReference { source, file })
}

/// Parses a file mode as octal. Docker instead reads a number without a leading zero as decimal, so
/// 256 means 0400 there. To catch such values, a number without a leading zero is rejected if, as
/// octal, it would let others read the file but not the owner.
fn mode(text: &str) -> Result<u32> {
    let mode = u32::from_str_radix(text.trim_start_matches("0o"), 8).ok();
    let is_meant = |mode: &u32| text.starts_with('0') || mode & 0o404 != 0o004;
    mode.filter(is_meant).ok_or_else(|| "mode must be octal, such as 0444".into())
}

/// `NAME`, or `name=NAME,alias=A,ip=ADDRESS,driver-opt=K=V`.
///
/// # Errors
/// If a key is unknown or the name is missing.
pub fn network(text: &str) -> Result<NetworkAttachmentConfig> {
    let mut config = NetworkAttachmentConfig::default();
    if !is_long(text) {
        config.target = text.to_owned();
    } else {
        for (key, value) in pairs(text)? {
            match key.as_str() {
                "name" => config.target = value,
                "alias" => config.aliases.push(value),
                "ip" | "ip6" => config.addresses.push(value),
                "driver-opt" => config.driver_attachment_opts.extend([label(&value)?]),
                _ => return Err(format!("unknown key \"{key}\"")),
            }
        }
    }

    if config.target.is_empty() {
        Err("the name of a network is required".into())
    } else {
        Ok(config)
    }
}

/// The IDs of the objects that a service refers to, by name.
#[derive(Debug, Default, Clone)]
pub struct Ids {
    /// Secret IDs.
    pub secrets: BTreeMap<String, String>,
    /// Config IDs.
    pub configs: BTreeMap<String, String>,
    /// Network IDs.
    pub networks: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_name_becomes_a_file_of_that_name() {
        let read = file("key").unwrap();
        assert_eq!((read.source.as_str(), read.file.name.as_str()), ("key", "key"));
        assert_eq!(read.file.mode, 0o444);
        let read = file("source=key,target=/run/k,uid=33,mode=0400").unwrap();
        assert_eq!((read.file.uid.as_str(), read.file.mode), ("33", 0o400));
        assert!(file("target=x").is_err() && file("source=a,mode=9").is_err());
    }

    #[test]
    fn networks_take_aliases() {
        let read = network("name=front,alias=a,alias=b").unwrap();
        assert_eq!(read.aliases, ["a", "b"]);
        assert_eq!(network("front").unwrap().target, "front");
        assert!(network("alias=x").is_err());
    }
}
