//! Takes the daemon's protection from the out-of-memory killer away from its children.
//!
//! The systemd unit lowers the daemon's OOM score, and every child inherits it. The proxy and the
//! keep-alive process should. A task or a backup must not, or the kernel would kill others for it.

use std::fs;
use std::path::Path;

/// Resets the score of a process if it is negative. A higher score is the administrator's choice.
pub fn reset_oom_score(pid: u32) {
    reset_in(Path::new(&format!("/proc/{pid}/oom_score_adj")));
}

fn reset_in(file: &Path) {
    if fs::read_to_string(file).is_ok_and(|score| score.starts_with('-')) {
        let _it_may_have_exited = fs::write(file, "0");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_negative_score_is_reset() {
        let file = tempfile::NamedTempFile::new().unwrap();

        for (inherited, expected) in [("-900\n", "0"), ("500\n", "500\n")] {
            fs::write(file.path(), inherited).unwrap();
            reset_in(file.path());
            assert_eq!(fs::read_to_string(file.path()).unwrap(), expected);
        }
    }
}
