//! Generates `bugs::planted`, a copy of the `leadership` source with switchable bugs. The product
//! has no such switches. If a mutated expression changes there, update `MUTATIONS` to fix the
//! build.

use std::error::Error;
use std::fs;
use std::path::Path;

const SOURCE: &str = "../../core/leadership/src";

/// The modules to copy. The others are used unchanged.
const MODULES: [&str; 4] = ["leader_state", "level", "lifecycle", "pipeline"];

const STAGE_PLANS: &str = "self.stages[self.turns - 1].plan(&self.head, now, entropy)";

/// Each bug's condition, an expression that occurs once in those modules, and its replacement.
const MUTATIONS: [(&str, &str, &str); 9] = [
    ("LeadTooEarly.is_planted()", "log.ready_term == Some(term)", "true"),
    ("LeadOnce.is_planted()", "self.phase != Phase::Following", "self.epoch > 0"),
    ("SkipGuards.is_planted()", "draft.add(step)", "draft.add(Step::together(step.actions))"),
    ("SleepThroughNews.is_planted()", "self.head.version() == self.began", "true"),
    (
        "PollAtRest.is_planted()",
        "plan.wake_at",
        "plan.wake_at.into_iter().chain([now.plus(std::time::Duration::from_secs(1))]).min()",
    ),
    (
        "NoReaper.is_planted() && self.stages[self.turns - 1].kind() == StageKind::Reaper",
        STAGE_PLANS,
        "Plan::default()",
    ),
    (
        "NoEnforcer.is_planted() && self.stages[self.turns - 1].kind() == StageKind::Enforcer",
        STAGE_PLANS,
        "Plan::default()",
    ),
    (
        "RaisePastSilence.is_planted()",
        "member.level_max < Some(next)",
        "member.level_max.is_some_and(|known| known < next)",
    ),
    ("AdmitAnyProgram.is_planted()", "level > known", "false"),
];

fn main() -> Result<(), Box<dyn Error>> {
    let mut code = String::new();
    for module in MODULES {
        let path = format!("{SOURCE}/{module}.rs");
        println!("cargo::rerun-if-changed={path}");
        let text = fs::read_to_string(&path)?;
        let product = text.split("#[cfg(test)]").next().unwrap_or_default();
        let product = product.replace("crate::", "super::");
        code.push_str(&format!("pub mod {module} {{\n{product}}}\n"));
    }
    for (when, right, wrong) in MUTATIONS {
        if code.matches(right).count() != 1 {
            return Err(format!("{when}: `{right}` does not stand once in {SOURCE}").into());
        }
        let either = format!("(if crate::Bug::{when} {{ {wrong} }} else {{ {right} }})");
        code = code.replace(right, &either);
    }
    let out = std::env::var("OUT_DIR")?;
    Ok(fs::write(Path::new(&out).join("planted.rs"), code)?)
}
