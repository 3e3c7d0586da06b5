//! Checks that replicated volumes will still work after the machine has booted its newest kernel.

use std::fs;
use std::path::Path;

/// Orders releases such as `6.8.0-101-generic`.
fn version_numbers(release: &str) -> Vec<u64> {
    release.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

/// Returns the newest installed kernel if it has no DRBD, although DRBD is loaded now.
pub(super) fn newest_without_drbd(root: &Path) -> Option<String> {
    if !root.join("proc/drbd").exists() {
        return None;
    }

    // A removed kernel leaves its directory of modules behind, but not its image.
    let newest = fs::read_dir(root.join("boot"))
        .ok()?
        .flatten()
        .filter_map(|file| Some(file.file_name().to_str()?.strip_prefix("vmlinuz-")?.to_owned()))
        .max_by_key(|release| version_numbers(release))?;

    let modules = root.join("lib/modules").join(&newest);
    let lists_drbd = |list: &str| {
        fs::read_to_string(modules.join(list)).is_ok_and(|text| text.contains("/drbd.ko"))
    };
    (!lists_drbd("modules.dep") && !lists_drbd("modules.builtin")).then_some(newest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_kernel_needs_the_module_only_while_it_is_loaded() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let install = |release: &str, module: &str| {
            write(&format!("boot/vmlinuz-{release}"), "");
            write(
                &format!("lib/modules/{release}/modules.dep"),
                &format!("kernel/{module}.ko.zst:"),
            );
        };

        install("6.8.0-99-generic", "drbd");
        install("6.8.0-101-generic", "loop");
        assert_eq!(newest_without_drbd(root.path()), None);

        write("proc/drbd", "");
        assert_eq!(newest_without_drbd(root.path()).unwrap(), "6.8.0-101-generic");

        install("6.8.0-101-generic", "drbd");
        assert_eq!(newest_without_drbd(root.path()), None);
    }
}
