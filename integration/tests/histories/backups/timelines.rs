//! Generated histories of wrong clocks, older disks, restores and losses, on hosts with disks.
//!
//! The test commits numbered rows, and keeps the list of those that were acknowledged. The rules:
//!
//! - A recovery returns every row of the last backup or restore, and no row that was discarded.
//! - Data that goes backwards is a critical problem, whose commands work. Nothing else is one.
//! - Where two backups may be the right one, a recovery names both, and fails.

mod machines;
mod stores;

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use integration::Faketime;

use self::machines::{Layout, Machines};
use self::stores::{FILES, MARIADB, POSTGRESQL, Store};
use crate::generator::draw;
use crate::script::{Harm, Player, explore, require};
use crate::seeds;

const START: &str = "write ; mark";

const STEPS: &[&str] = &[
    "write ; backup ; restore ; lose",
    "write ; backup ; restore ; write ; backup ; lose",
    "clock +2d ; backup ; clock +0 ; write ; backup ; lose",
    "write ; clock -10m ; backup ; clock +0 ; lose",
    "save ; write ; backup ; revert ; repair|accept|lose",
    "save ; write ; backup ; revert ; write ; backup ; repair|accept|lose",
    "write ; wipe ; write ; backup ; repair|accept|lose",
    "write ; backup ; cut ; backup",
];

/// Histories that have shown a fault, or that pass through bad input.
const REGRESSIONS: [&str; 5] = [
    "write; mark; write; backup; restore; lose",
    "write; clock +2d; backup; clock +0; write; backup; lose",
    "write; save; write; nightly; revert; write; nightly; repair",
    "write; wipe; write; backup; lose",
    "write; backup; spoil; write; backup; accept; lose",
];

/// Takes a database through every kind of step.
const EVERYTHING: &str = "write; mark; write; cut; backup; save; write; backup; revert; repair; \
                          wipe; write; backup; repair; write; clock +2d; backup; clock +0; write; \
                          backup; lose; restore; lose";

const SETBACK: &str = "volume-went-backwards";
const DOUBT: &str = "volume-unproven";

type Rows = BTreeSet<u32>;

#[derive(Debug, Clone, Default)]
struct Backup {
    snapshot: String,
    rows: Rows,
}

/// A setback that the cluster has reported.
struct Setback {
    /// The text of the problem, with its hint.
    report: String,
    /// The last snapshot that was taken since.
    later_snapshot: Option<String>,
}

struct Ledger {
    machines: Machines,
    /// The acknowledged rows that the user has not given up.
    rows: Rows,
    last_row: u32,
    /// What a recovery must return. During a setback, it is the last good backup.
    safe: Backup,
    /// The backup that `restore` returns to.
    marked: Option<Backup>,
    /// The rows on the saved disk.
    saved: Option<Rows>,
    setback: Option<Setback>,
}

impl Player for Ledger {
    fn perform(&mut self, words: &[&str]) -> Result<()> {
        match *words {
            ["write"] => self.write()?,
            ["backup"] => self.back_up(Machines::back_up)?,
            ["nightly"] => self.back_up(Machines::await_scheduled_backup)?,
            ["clock", offset] => self.machines.set_clock(offset)?,
            ["cut"] => self.machines.cut_power()?,
            ["lose"] => self.lose()?,
            ["repair"] => self.repair()?,
            ["accept"] => self.accept()?,
            ["mark" | "restore" | "save" | "revert" | "wipe" | "spoil"]
                if self.setback.is_some() => {}
            ["mark"] => self.mark()?,
            ["restore"] => self.restore()?,
            ["save"] => self.save()?,
            ["revert"] => self.revert()?,
            ["wipe"] => self.wipe()?,
            ["spoil"] => self.spoil()?,
            _ => bail!("there is no such step"),
        }
        self.check()
    }
}

// === impl Ledger: steps ===

impl Ledger {
    fn start(layout: Layout, store: &'static Store) -> Result<Self> {
        let machines = Machines::start(layout, store)?;
        let safe = Backup { snapshot: machines.back_up()?, rows: Rows::new() };
        Ok(Self {
            machines,
            rows: Rows::new(),
            last_row: 0,
            safe,
            marked: None,
            saved: None,
            setback: None,
        })
    }

    fn write(&mut self) -> Result<()> {
        self.last_row += 1;
        self.machines.insert(self.last_row)?;
        self.rows.insert(self.last_row);
        Ok(())
    }

    fn back_up(&mut self, take: fn(&Machines) -> Result<String>) -> Result<()> {
        let snapshot = take(&self.machines)?;
        match &mut self.setback {
            Some(setback) => setback.later_snapshot = Some(snapshot),
            None => self.safe = Backup { snapshot, rows: self.rows.clone() },
        }
        Ok(())
    }

    fn mark(&mut self) -> Result<()> {
        self.back_up(Machines::back_up)?;
        self.marked = Some(self.safe.clone());
        Ok(())
    }

    fn restore(&mut self) -> Result<()> {
        let Some(marked) = self.marked.clone() else {
            return Ok(());
        };
        self.machines
            .ctl(&format!("volume restore shop_data --snapshot {}", marked.snapshot))?
            .ok()?;

        self.rows.clone_from(&marked.rows);
        self.safe = marked;
        self.saved = None;
        Ok(())
    }

    fn save(&mut self) -> Result<()> {
        // Otherwise the backup that a restore starts might be due again with the saved state.
        self.back_up(Machines::back_up)?;
        self.machines.save_disk()?;
        self.saved = Some(self.rows.clone());
        Ok(())
    }

    /// Returns to the saved disk, if a backup has rows that it lacks.
    fn revert(&mut self) -> Result<()> {
        let Some(saved) = self.saved.take().filter(|saved| !self.safe.rows.is_subset(saved)) else {
            return Ok(());
        };
        self.machines.revert_disk()?;
        self.rows = saved;
        self.expect_setback(SETBACK)
    }

    fn wipe(&mut self) -> Result<()> {
        // Otherwise the backup that a restore starts might see the volume while it is empty.
        self.back_up(Machines::back_up)?;
        self.machines.wipe()?;
        self.rows.clear();
        self.expect_setback(SETBACK)
    }

    fn spoil(&mut self) -> Result<()> {
        self.machines.damage_record()?;
        self.expect_setback(DOUBT)
    }

    /// Runs the advised restore.
    fn repair(&mut self) -> Result<()> {
        let Some(setback) = self.setback.take() else {
            return Ok(());
        };
        let output = self.machines.ctl(command_in(&setback.report, "volume restore")?)?;
        require(output.code == 0, || format!("the last good backup is gone: {}", output.err))?;

        self.rows.clone_from(&self.safe.rows);
        self.saved = None;
        Ok(())
    }

    fn accept(&mut self) -> Result<()> {
        let Some(setback) = self.setback.take() else {
            return Ok(());
        };
        self.machines.ctl(command_in(&setback.report, "volume pin")?)?.ok()?;

        self.saved = None;
        self.back_up(Machines::back_up)
    }

    fn lose(&mut self) -> Result<()> {
        let Some(recover) = self.machines.lose()? else {
            return Ok(());
        };

        let setback = self.setback.take();
        let mut output = self.machines.ctl(&recover)?;
        if let Some(later) = setback.as_ref().and_then(|setback| setback.later_snapshot.as_ref()) {
            let good = &self.safe.snapshot[..8];
            let names_both =
                [good, &later[..8], "--snapshot"].map(|part| output.err.contains(part));
            require(output.code == 1 && names_both == [true; 3], || {
                format!("the recovery has not asked for {good} or {later}: {}", output.err)
            })?;
            output = self.machines.ctl(&format!("{recover} --snapshot {good}"))?;
        }
        require(output.code == 0, || format!("the recovery has failed: {}", output.err))?;
        self.machines.after_recovery()?;

        // A backup that a restore has started may have later rows.
        let found = self.machines.select()?;
        let allowed = if setback.is_some() { &self.safe.rows } else { &self.rows };
        require(self.safe.rows.is_subset(&found) && found.is_subset(allowed), || {
            format!("the recovery has returned {found:?}, not {:?}", self.safe.rows)
        })?;

        self.safe.rows.clone_from(&found);
        self.rows = found;
        self.saved = None;
        Ok(())
    }
}

// === impl Ledger: the oracle ===

impl Ledger {
    fn expect_setback(&mut self, kind: &str) -> Result<()> {
        let report =
            self.machines.await_problem(kind).map_err(|error| Harm(format!("{error:#}")))?;
        let is_critical = report.contains("critical");
        require(is_critical == (kind == SETBACK), || format!("wrong severity: {report}"))?;

        self.setback = Some(Setback { report, later_snapshot: None });
        Ok(())
    }

    fn check(&self) -> Result<()> {
        let found = self.machines.select()?;
        require(found == self.rows, || format!("the task has {found:?}, not {:?}", self.rows))?;

        let status = self.machines.backup_status()?;
        let is_reported = ["backwards", "unproven"].contains(&status.as_str());
        require(is_reported == self.setback.is_some(), || format!("the backups are {status}"))
    }
}

/// Returns the arguments of the `swarmctl` command in a hint that begins with some words.
fn command_in<'a>(report: &'a str, words: &str) -> Result<&'a str> {
    let mut commands = report.split('`').filter_map(|part| part.strip_prefix("swarmctl "));
    commands.find(|line| line.starts_with(words)).with_context(|| format!("no {words} in {report}"))
}

fn can_run() -> Result<bool> {
    Ok(super::can_run()? && test_skip::require(Faketime::find().is_some(), "needs faketime"))
}

fn play(
    layout: Layout,
    store: &'static Store,
    histories: impl IntoIterator<Item = String>,
) -> Result<()> {
    if !can_run()? {
        return Ok(());
    }
    explore(histories, || Ledger::start(layout, store))
}

#[test]
#[ignore = "soak: boots three hosts and runs restic for each history"]
fn recoveries_return_the_last_data_and_data_that_goes_backwards_is_reported() -> Result<()> {
    play(Layout::Workers, &FILES, seeds("0..2")?.map(|seed| draw(seed, START, STEPS, 3)))
}

#[test]
#[ignore = "soak: boots three hosts and runs restic for each history"]
fn the_same_holds_for_a_single_machine_and_its_kit() -> Result<()> {
    play(Layout::Alone, &FILES, seeds("2..4")?.map(|seed| draw(seed, START, STEPS, 3)))
}

#[test]
#[ignore = "soak: boots three hosts and runs restic for each history"]
fn histories_of_clocks_disks_and_restores_that_once_failed_lose_no_row() -> Result<()> {
    play(Layout::Workers, &FILES, REGRESSIONS.map(str::to_owned))
}

#[test]
#[ignore = "soak: runs PostgreSQL on three hosts"]
fn postgresql_keeps_its_acknowledged_rows() -> Result<()> {
    play(Layout::Workers, &POSTGRESQL, [EVERYTHING.to_owned()])
}

#[test]
#[ignore = "soak: runs MariaDB on a single machine, and loses that twice"]
fn mariadb_keeps_its_acknowledged_rows() -> Result<()> {
    play(Layout::Alone, &MARIADB, [EVERYTHING.to_owned()])
}

#[test]
#[ignore = "soak: boots three hosts and runs restic many times"]
fn two_clusters_that_continue_one_backup_leave_the_choice_to_the_user() -> Result<()> {
    if !can_run()? {
        return Ok(());
    }
    let mut ledger = Ledger::start(Layout::Alone, &FILES)?;
    for step in ["write", "backup", "lose", "write", "backup"] {
        ledger.perform(&[step])?;
    }
    let of_copy = ledger.safe.snapshot;
    let mut machines = ledger.machines;

    // The first machine was not lost after all.
    machines.return_to_first_machine()?;
    machines.insert(3)?;
    let of_original = machines.back_up()?;
    let state = machines.ctl("cluster backup --target disk")?.ok()?;

    let refusal = machines.restore_state_by_choice(state.trim())?;
    assert!(refusal.contains("two clusters") && refusal.contains("--snapshot"), "{refusal}");

    let refusal = machines.ctl("cluster recover --yes")?.refused(1)?;
    for part in [&of_copy[..8], &of_original[..8], "--snapshot"] {
        assert!(refusal.contains(part), "no {part} in: {refusal}");
    }
    let refusal = machines.ctl("cluster recover --yes --snapshot 0123456789")?.refused(1)?;
    assert!(refusal.contains("nothing was changed"), "{refusal}");

    machines.ctl(&format!("cluster recover --yes --snapshot {of_original}"))?.ok()?;
    assert_eq!(machines.select()?, Rows::from([1, 3]));
    Ok(())
}
