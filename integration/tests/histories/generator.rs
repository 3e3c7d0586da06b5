//! Makes a history from a seed.
//!
//! Steps come from templates, in which `a|b` stands for one of the words. Each seed uses only some
//! of the templates, so that its steps meet each other more often.

use anyhow::Result;
use types::entropy::{Entropy, SeededEntropy};

use crate::history::History;

/// The rounds after the first deploy. Each has edits, a deploy and further commands.
const ROUNDS: usize = 4;

const FIRST_MOUNT: &str = "mount db data|data|./data/db|./data/db|~/db|anonymous /data";

const EDITS: &[&str] = &[
    "rename db",
    "rename db|web|backup|migrate",
    "upgrade db|db|web|migrate",
    "mount db data|other|./data/db|./data|~/db|anonymous /data",
    "mount db|web uploads|./data/uploads|../files|anonymous /files",
    "mount backup ./data|./data|./data/db|./data/db/wal|data|uploads|~/db /files",
    "mount backup|tools .|./data|data /files",
    "unmount db|web|backup|backup|tools /files",
    "add-exclusive db|db|web",
    "remove-exclusive",
    "as ann|bob|bob",
];

const BACKUP_EDITS: &[&str] = &["add-backups db", "add-backups db|web", "remove-backups"];

const DEPLOYS: &[&str] = &[
    "up",
    "up",
    "up|up-with-profile|stack-deploy",
    "break web|migrate ; up ; repair ; rescale web",
    "break db|web|migrate|backup ; up|up|up-without-rollback|stack-deploy ; repair",
];

const INTERRUPTED_DEPLOYS: &[&str] = &[
    "up-without-waiting ; rollback",
    "break web|migrate ; up-without-waiting ; repair ; rename|upgrade db ; up",
    "up-without-waiting ; rename|upgrade db ; break web ; up ; repair",
];

const DEPLOYS_WITH_NEW_LEADER: &[&str] = &[
    "up-without-waiting ; change-leader ; up|up|rollback",
    "rename|upgrade db ; up-without-waiting ; change-leader ; change-leader ; up",
    "rename|upgrade db ; break web|migrate ; up-without-waiting ; change-leader ; up ; repair",
];

const COMMANDS: &[&str] = &[
    "rollback",
    "rollback 1|2|3",
    "service-rollback db|web",
    "restart|rescale|panel-update db|web",
    "run db|web|tools",
    "down ; up",
];

const NODE_EVENTS: &[&str] = &["drain|move-to|reboot n2|n3", "outage|recover n2|n3"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// One node, one command at a time, and no backups, which would need restic.
    Basic,
    Full,
    /// Three managers, whose leader changes during releases.
    Leaders,
    /// Real engines, between which the volumes move.
    Engines,
}

pub(crate) fn generate(seed: u64, scope: Scope) -> Result<History> {
    let mut dice = Dice(SeededEntropy::new(seed));
    let mut edits = dice.pick_several(EDITS, 6);
    let mut commands = dice.pick_several(COMMANDS, 3);
    let mut deploys = DEPLOYS.to_vec();
    let mut templates = Vec::new();

    if dice.one_in(4) && scope == Scope::Full {
        edits.extend(BACKUP_EDITS);
    }
    if dice.one_in(4) && scope == Scope::Full {
        templates.push("add-workers");
        commands.extend(NODE_EVENTS);
    }
    if dice.one_in(3) && scope == Scope::Full {
        deploys.extend(INTERRUPTED_DEPLOYS);
    }

    if scope == Scope::Leaders {
        templates.push("add-managers");
        deploys = DEPLOYS_WITH_NEW_LEADER.to_vec();
    }
    if scope == Scope::Engines {
        templates.push("use-engines ; add-workers");
        commands.extend(["move-to n2 ; move-to n3", "move-to n3 ; move-to n2"]);
    }

    templates.extend([FIRST_MOUNT, dice.pick(&edits), "up"]);
    for _ in 0..ROUNDS {
        let edit_count = dice.pick(&[1, 2, 3]);
        templates.extend(dice.pick_several(&edits, edit_count));
        templates.push(dice.pick(&deploys));

        let command_count = dice.pick(&[0, 1, 2]);
        templates.extend(dice.pick_several(&commands, command_count));
    }

    let mut history: History = dice.expand(&templates.join(" ; ")).parse()?;
    if scope == Scope::Engines {
        // The hosts share this machine's directories, so a host path would be on all of them.
        history.0.retain(|step| !step.text.contains("~/") && !step.text.contains("../"));
    }
    Ok(history)
}

/// Returns a history that begins with `start`, and continues with `count` of the templates.
pub(crate) fn draw(seed: u64, start: &str, templates: &[&str], count: usize) -> String {
    let mut dice = Dice(SeededEntropy::new(seed));
    let drawn = dice.pick_several(templates, count).join(" ; ");
    dice.expand(&format!("{start} ; {drawn}"))
}

struct Dice(SeededEntropy);

impl Dice {
    fn one_in(&mut self, count: u64) -> bool {
        self.0.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.below(choices.len() as u64) as usize]
    }

    fn pick_several<T: Copy>(&mut self, choices: &[T], count: usize) -> Vec<T> {
        (0..count).map(|_| self.pick(choices)).collect()
    }

    fn expand(&mut self, template: &str) -> String {
        let mut words = Vec::new();
        for word in template.split(' ') {
            let choices: Vec<&str> = word.split('|').collect();
            words.push(self.pick(&choices));
        }
        words.join(" ")
    }
}

#[test]
fn a_seed_gives_one_history_whose_text_can_be_parsed() -> Result<()> {
    for seed in 0..200 {
        let text = generate(seed, Scope::Full)?.to_string();
        assert_eq!(generate(seed, Scope::Full)?.to_string(), text);
        assert_eq!(text.parse::<History>()?.to_string(), text);
    }
    Ok(())
}
