//! Plays, shrinks and replays the histories whose steps are plain words.

use std::{env, fmt};

use anyhow::{Context, Result, ensure};

use crate::history::shrink_steps;

/// A broken rule. Any other error means that a history could not be played.
#[derive(Debug)]
pub(crate) struct Harm(pub String);

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Harm {}

/// A new cluster, and what the oracle knows about it.
pub(crate) trait Player {
    /// Performs a step and checks its result. A step that does not apply is skipped, so that a
    /// history stays valid when it is shrunk.
    fn perform(&mut self, words: &[&str]) -> Result<()>;
}

/// Plays each history, or only the one in the variable `HISTORY`, and shrinks the first that harms.
pub(crate) fn explore<P: Player>(
    histories: impl IntoIterator<Item = String>,
    start: impl Fn() -> Result<P>,
) -> Result<()> {
    let histories: Vec<String> = match env::var("HISTORY") {
        Ok(history) => vec![history],
        Err(_) => histories.into_iter().collect(),
    };

    for history in histories {
        println!("HISTORY='{history}'");
        let steps: Vec<&str> = history.split(';').map(str::trim).collect();
        let Err(error) = play(&steps, &start) else {
            continue;
        };

        println!("{error:#}");
        if error.is::<Harm>() && env::var_os("HISTORY_NO_SHRINK").is_none() {
            let harms = |steps: &[&str]| play(steps, &start).is_err_and(|error| error.is::<Harm>());
            println!("shrunk: HISTORY='{}'", shrink_steps(steps, harms).join("; "));
        }
        return Err(error);
    }
    Ok(())
}

fn play<P: Player>(steps: &[&str], start: &impl Fn() -> Result<P>) -> Result<()> {
    let mut player = start()?;
    for (index, step) in steps.iter().enumerate() {
        println!("# {step}");
        let words: Vec<&str> = step.split_whitespace().collect();
        let played = || format!("after HISTORY='{}'", steps[..=index].join("; "));
        player.perform(&words).with_context(played)?;
    }
    Ok(())
}

/// Fails with a [`Harm`] unless a rule holds.
pub(crate) fn require(holds: bool, detail: impl FnOnce() -> String) -> Result<()> {
    ensure!(holds, Harm(detail()));
    Ok(())
}
