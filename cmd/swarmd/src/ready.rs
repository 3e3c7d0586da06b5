//! What a node prints when it is ready.

use std::io::Write;

use node::Ready;

use crate::{detach, report};

const UNDONE: &str = "\
Every change made after that time is undone:
  - Tasks created since then are stopped. No volume is deleted: a container with anonymous volumes
    is kept, and its node logs its name.
  - Volumes moved since then are found again. Until every node has reconnected or is removed, tasks
    with pinned volumes may wait to start.
  - Nodes removed since then are members again. Remove each with `swarmctl node rm --force NODE`.
  - Users, their tokens, stored variables and alert receivers are those of the backup. If you have
    removed a user or revoked a token since then, check `swarmctl user ls` and do it again.
  - Secrets, configs, the unlock key and the root CA are those of the backup.
The join tokens are new.";

/// Reports readiness to systemd and on standard output, and ignores write failures.
pub(crate) fn announce(ready: &Ready) {
    report::notify("READY=1");
    let _ignored = write_ready(&mut std::io::stdout(), ready);
}

fn write_ready(out: &mut impl Write, ready: &Ready) -> std::io::Result<()> {
    let addr = &ready.advertise_addr;
    if let Some(restored) = &ready.restored {
        write_summary(out, restored)?;
    }

    if let Some(worker) = &ready.worker_token {
        if !ready.other_addrs.is_empty() {
            let others = ready.other_addrs.join(", ");
            writeln!(
                out,
                "advertising {addr}; this machine also has {others}, which --advertise-addr selects"
            )?;
        }
        writeln!(out, "to add a worker:  swarmd join --token {worker} --detach {addr}")?;
        writeln!(
            out,
            "that token expires within two days; `swarmctl join-token` prints the current ones"
        )?;
    }

    if !ready.unreached_managers.is_empty() {
        writeln!(
            out,
            "warning: this node cannot reach the managers at the addresses that they advertise \
             ({}), so it keeps using the address at which it joined\n\
             hint: restart each manager with an --advertise-addr that all nodes reach",
            ready.unreached_managers.join(", ")
        )?;
    }

    if ready.lacks_wireguard {
        writeln!(
            out,
            "note: before another machine joins, install wireguard-tools here, and wireguard-go if \
             the kernel has no WireGuard"
        )?;
    } else if let Some(public) = ready.exposed_addr {
        writeln!(
            out,
            "note: this machine has the public address {public}, and traffic between tasks is not \
             encrypted; see \"Encrypt traffic between tasks\" in the manual"
        )?;
    }

    if let Some(key) = &ready.unlock_key {
        let key = key.expose_text();
        writeln!(
            out,
            "to unlock a manager after a restart, `swarmctl cluster unlock` needs {key}"
        )?;
    }

    let Ready { node_id, cluster_id, role, .. } = ready;
    let role = role.name();
    writeln!(out, "{} id={node_id} role={role} cluster={cluster_id} addr={addr}", detach::READY)?;
    out.flush()
}

/// Tells the operator what a restore has done, and what it has undone.
fn write_summary(out: &mut impl Write, done: &node::Restored) -> std::io::Result<()> {
    writeln!(out, "Restored the backup taken at {}.", done.taken_at)?;
    for note in &done.kit_notes {
        writeln!(out, "{note}")?;
    }
    if done.is_drill {
        return writeln!(out, "This drill is a separate cluster, and its node is drained.");
    }
    writeln!(out, "{UNDONE}")?;
    if let Some(node) = done.kept_node {
        writeln!(out, "This machine remains node {node} and keeps its tasks.")?;
    }
    if let Some(dir) = &done.replaced {
        let dir = dir.display();
        writeln!(
            out,
            "The previous state, with its keys, is in {dir}. Delete it when you no longer need it."
        )?;
    }
    if !done.kit_notes.is_empty() {
        writeln!(
            out,
            "If the old machines are lost, restore the volumes: `swarmctl cluster recover`"
        )?;
    }
    Ok(())
}
