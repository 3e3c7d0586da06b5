//! Makes the linker pack relative relocations. Unpacked, they take more than a megabyte, which is
//! read at every start and stays resident. The loader must support the packed format, so this
//! applies only to a build for this machine, with glibc 2.36 or later.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let env = |key: &str| std::env::var(key).unwrap_or_default();
    // A configured linker may link against another glibc. Zig does so, and rejects the flag.
    let native = env("HOST") == env("TARGET") && env("RUSTC_LINKER").is_empty();
    if native && env("PROFILE") == "release" && glibc().is_some_and(|v| v >= (2, 36)) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}

/// The version of this machine's glibc, if it has one.
fn glibc() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let output = String::from_utf8(output.stdout).ok()?;
    let (major, minor) = output.trim().strip_prefix("glibc ")?.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}
