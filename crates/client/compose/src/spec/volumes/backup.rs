//! `x-backup` of a volume, as the labels of its mounts.

use docker_cli::parse::scalar;

use super::mounts::Pairs;
use crate::error::Result;
use crate::field::Field;
use crate::spec::context::Context;

/// Reads the name of a target, a mapping of settings, or `false`. The manager checks the values.
pub(super) fn labels(context: &Context<'_>, field: &Field<'_>) -> Result<Pairs> {
    let label = |key: &str, text: &str| {
        // All backup labels share a prefix, and the label of the target is that prefix plus `to`.
        let prefix = types::backup::label::TARGET.trim_end_matches("to");
        ("volume-label", format!("{prefix}{key}={}", context.literal(text)))
    };

    // An empty target turns backups off.
    if *field.value == false {
        return Ok(vec![label("to", "")]);
    }
    if let Ok(target) = field.text() {
        return Ok(vec![label("to", &target)]);
    }
    if !field.is_null() && field.get("to")?.is_none() {
        return field.fail("expected the name of a backup target in \"to\"");
    }

    let mut pairs = Pairs::new();
    for (key, value) in field.map()? {
        let text = match key {
            "to" if value.is_null() => String::new(),
            "to" | "cron" | "how" | "command" => value.text()?,
            "keep" => value.pairs()?.join(","),
            "service" => context.project.service_name(&value.text()?),
            "max-pause" | "max_pause" | "timeout" => {
                let limit = scalar::duration(&value.text()?).or_else(|why| value.fail(why))?;
                format!("{}s", limit.as_secs())
            }
            _ => return value.fail("unknown key"),
        };
        pairs.push(label(&key.replace('_', "-"), &text));
    }
    Ok(pairs)
}
