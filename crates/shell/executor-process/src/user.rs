//! Resolves the user and groups that a command runs as.

use std::ffi::CString;

use executor::ExecError;
use nix::unistd::{Gid, Group, Uid, User, geteuid, getgrouplist, setgid, setgroups, setuid};
use serde::{Deserialize, Serialize};

/// A user with groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// User.
    pub(crate) uid: u32,
    /// Group.
    pub(crate) gid: u32,
    /// Supplementary groups.
    pub(crate) groups: Vec<u32>,
    /// Home directory.
    pub(crate) home: String,
}

/// Switches the current process to this user and these groups.
pub(crate) fn assume(identity: &Identity) -> nix::Result<()> {
    let groups: Vec<_> = identity.groups.iter().copied().map(Gid::from_raw).collect();
    setgroups(&groups)?;
    setgid(Gid::from_raw(identity.gid))?;
    setuid(Uid::from_raw(identity.uid))
}

/// Resolves `name|uid[:group|gid]` and supplementary groups. Returns `None` if both are empty. As
/// in containers, an existing user gets its own groups unless a group is specified.
///
/// # Errors
///
/// [`ExecError::Rejected`] if a name does not exist on this node, or the agent is not root.
pub(crate) fn resolve(user: &str, groups: &[String]) -> Result<Option<Identity>, ExecError> {
    if user.is_empty() && groups.is_empty() {
        return Ok(None);
    }
    let (name, group) = match user.split_once(':') {
        Some((name, group)) => (name, Some(group)),
        None => (user, None),
    };

    // A numeric user needs no account on this node.
    let lookup = if name.is_empty() {
        User::from_uid(geteuid())
    } else if let Ok(uid) = name.parse() {
        User::from_uid(Uid::from_raw(uid))
    } else {
        User::from_name(name)
    };
    let account = lookup.ok().flatten();
    let uid = match (&account, name.parse::<u32>()) {
        (Some(user), _) => user.uid,
        (None, Ok(uid)) => Uid::from_raw(uid),
        (None, Err(_)) => {
            return Err(ExecError::rejected(format!("the user {name:?} is not on this node")));
        }
    };
    if !geteuid().is_root() {
        return Err(ExecError::rejected(
            "users and groups can be set only where the agent runs as root",
        ));
    }

    let gid = match group {
        Some(group) => gid_of(group)?,
        None => account.as_ref().map_or(0, |user| user.gid.as_raw()),
    };
    let mut supplementary = match &account {
        Some(user) if group.is_none() && !name.is_empty() => groups_of(user)?,
        _ => Vec::new(),
    };
    for group in groups {
        supplementary.push(gid_of(group)?);
    }

    let home = account.map(|user| user.dir.display().to_string());
    Ok(Some(Identity {
        uid: uid.as_raw(),
        gid,
        groups: supplementary,
        home: home.unwrap_or_else(|| "/".to_owned()),
    }))
}

/// Returns the groups of a user, including the primary group.
fn groups_of(user: &User) -> Result<Vec<u32>, ExecError> {
    let refuse = |why: &dyn std::fmt::Display| {
        let name = &user.name;
        ExecError::rejected(format!("cannot look up the groups of user {name:?}: {why}"))
    };
    let name = CString::new(user.name.as_str()).map_err(|error| refuse(&error))?;
    let groups = getgrouplist(&name, user.gid).map_err(|error| refuse(&error))?;
    Ok(groups.into_iter().map(Gid::as_raw).collect())
}

fn gid_of(group: &str) -> Result<u32, ExecError> {
    if let Ok(gid) = group.parse() {
        return Ok(Gid::from_raw(gid).as_raw());
    }
    let known = Group::from_name(group).ok().flatten();
    known
        .map(|group| group.gid.as_raw())
        .ok_or_else(|| ExecError::rejected(format!("the group {group:?} is not on this node")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_brings_its_own_groups_unless_one_is_named() {
        if !test_skip::require_root() {
            return;
        }
        let groups = |user: &str| resolve(user, &["56".to_owned()]).unwrap().unwrap().groups;
        let own = groups("root");
        assert!(own.contains(&0) && own.contains(&56), "{own:?}");
        assert_eq!(groups("root:0"), [56]);
        assert_eq!(groups(""), [56]);
    }
}
