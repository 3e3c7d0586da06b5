//! Restricts the calling thread with seccomp and Landlock.

use std::io;
use std::path::PathBuf;

use landlock::{
    ABI, AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError,
    RulesetStatus, path_beneath_rules,
};
use nix::libc;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter, TargetArch};

/// Makes `listen` and `setsid` fail, where the architecture and the kernel support filters.
pub(crate) fn deny_server_calls() -> io::Result<()> {
    let Ok(architecture) = TargetArch::try_from(std::env::consts::ARCH) else {
        return Ok(());
    };
    let rules = [libc::SYS_listen, libc::SYS_setsid].map(|call| (call as _, Vec::new()));
    let deny = SeccompAction::Errno(libc::EPERM.cast_unsigned());
    let filter = SeccompFilter::new(rules.into(), SeccompAction::Allow, deny, architecture);
    let program = filter.and_then(BpfProgram::try_from);
    match seccompiler::apply_filter(&program.map_err(io::Error::other)?) {
        Err(seccompiler::Error::Seccomp(error))
            if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EINVAL)) =>
        {
            Ok(())
        }
        result => result.map_err(io::Error::other),
    }
}

/// Allows writes only below `directories`. Returns whether the kernel enforces that.
pub(crate) fn limit_writes(directories: &[PathBuf]) -> Result<bool, RulesetError> {
    let write = AccessFs::from_write(ABI::V3);
    // The dot triggers an automount, whose mount point would get the rule otherwise.
    let directories = directories.iter().map(|directory| directory.join("."));
    let status = Ruleset::default()
        // The first version of Landlock forbids hard links between directories, which a restore
        // needs. On such a kernel, nothing is restricted.
        .set_compatibility(CompatLevel::SoftRequirement)
        .handle_access(AccessFs::Refer)?
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(write)?
        .create()?
        .add_rules(path_beneath_rules(directories, write))?
        .add_rules(path_beneath_rules(["/dev/null"], write))?
        .restrict_self()?;
    Ok(status.ruleset != RulesetStatus::NotEnforced)
}
