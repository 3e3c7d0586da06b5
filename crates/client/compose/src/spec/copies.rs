//! `x-drill` and `x-preview` of a project, as labels of its services. A release stores them once.

use docker_cli::parse::scalar;
use types::copies::setting::{CRON, EXPIRES, LOGIN, SERVICE, TIME_ZONE, TIMEOUT};
use types::copies::{DRILL_COMMAND_LABEL, DRILL_LABEL, NO_DRILL_LABEL, PREVIEW_LABEL};
use types::options::{Concurrency, MissedRuns, Schedule};

use super::Service;
use super::context::Context;
use crate::error::Result;
use crate::field::Field;

/// The keys by which each mapping is told from a YAML anchor that has the same name.
const DRILL_KEYS: [&str; 4] = ["cron", "service", "timeout", "without"];
const PREVIEW_KEYS: [&str; 2] = ["expires", "basic-auth.secret"];

/// Keys that a service has, and so suggest an anchor.
const SERVICE_KEYS: [&str; 6] = ["image", "build", "environment", "restart", "deploy", "volumes"];

/// Labels the selected services.
pub(super) fn label(context: &Context<'_>, services: &mut [Service]) -> Result<()> {
    let mut labels = Labels { services };
    if let Some(field) = settings(context, "x-drill", &DRILL_KEYS) {
        drill(context, &field, &mut labels)?;
    }
    if let Some(field) = settings(context, "x-preview", &PREVIEW_KEYS) {
        labels.set(None, PREVIEW_LABEL, &preview(&field)?);
    }
    Ok(())
}

struct Labels<'a> {
    services: &'a mut [Service],
}

impl Labels<'_> {
    /// Sets a label of the service with this name in the cluster, or of all.
    fn set(&mut self, only: Option<&str>, key: &str, value: &str) {
        for service in self.services.iter_mut() {
            if only.is_none_or(|name| name == service.name) {
                let annotations = service.spec.annotations.get_or_insert_default();
                annotations.labels.insert(key.to_owned(), value.to_owned());
            }
        }
    }
}

fn settings<'a>(context: &'a Context<'_>, name: &str, keys: &[&str]) -> Option<Field<'a>> {
    let field = context.project.part(name);
    let has = |key: &&str| field.value.get(*key).is_some();
    if keys.iter().any(has) {
        return Some(field);
    }

    if !field.is_empty() && !SERVICE_KEYS.iter().any(has) {
        let expected = keys.join(", ");
        context.warn(&field, format_args!("it has no effect without one of the keys {expected}"));
    }
    None
}

fn drill(context: &Context<'_>, field: &Field<'_>, labels: &mut Labels<'_>) -> Result<()> {
    let project = context.project;
    let service_of = |item: &Field<'_>| {
        let name = item.text()?;
        if project.model["services"].get(&name).is_none() {
            return item.fail(format!("there is no service \"{name}\""));
        }
        Ok(project.service_name(&name))
    };

    let mut lines = String::new();
    for (key, value) in field.map()?.into_iter().filter(|(_, value)| !value.is_empty()) {
        match key {
            "cron" => lines += &line(CRON, &value)?,
            "timezone" => lines += &line(TIME_ZONE, &value)?,
            "timeout" => lines += &format!("{TIMEOUT}={}\n", seconds(&value)?),
            "service" => {
                let command = field.get("command")?.filter(|command| !command.is_empty());
                let Some(command) = command else {
                    return value.fail("add the \"command\" that this service runs");
                };
                labels.set(Some(&service_of(&value)?), DRILL_COMMAND_LABEL, &shell_line(&command)?);
                lines += &line(SERVICE, &value)?;
            }
            "command" if field.text_of("service")?.is_empty() => {
                return value.fail("name the \"service\" that runs it");
            }
            "command" => {}
            "without" => {
                for item in value.items() {
                    labels.set(Some(&service_of(&item)?), NO_DRILL_LABEL, "true");
                }
            }
            _ => return value.fail("unknown key"),
        }
    }

    check_schedule(field)?;
    labels.set(None, DRILL_LABEL, lines.trim_end());
    Ok(())
}

fn check_schedule(drill: &Field<'_>) -> Result<()> {
    let Some(cron) = drill.get("cron")?.filter(|cron| !cron.is_empty()) else {
        return Ok(());
    };
    let schedule = Schedule {
        cron: cron.text()?.trim().to_owned(),
        time_zone: drill.text_of("timezone")?.trim().to_owned(),
        concurrency: Concurrency::default(),
        missed: MissedRuns::default(),
        history: 0,
    };
    calendar::Calendar::of(&schedule).map(drop).or_else(|why| cron.fail(why))
}

/// A string is for the shell as it stands, and a list has the words of a command.
fn shell_line(command: &Field<'_>) -> Result<String> {
    if command.value.is_array() {
        Ok(crate::field::quoted(&command.texts()?))
    } else {
        command.text()
    }
}

fn preview(field: &Field<'_>) -> Result<String> {
    let mut lines = String::new();
    for (key, value) in field.map()?.into_iter().filter(|(_, value)| !value.is_empty()) {
        match key {
            "expires" => lines += &format!("{EXPIRES}={}\n", seconds(&value)?),
            "basic-auth.secret" => lines += &line(LOGIN, &value)?,
            _ => return value.fail("unknown key"),
        }
    }
    Ok(lines.trim_end().to_owned())
}

fn line(key: &str, value: &Field<'_>) -> Result<String> {
    let text = value.text()?;
    if text.trim().contains(['\r', '\n']) {
        return value.fail("expected one line");
    }
    Ok(format!("{key}={}\n", text.trim()))
}

fn seconds(field: &Field<'_>) -> Result<u32> {
    let length = scalar::duration_with_days(&field.text()?).or_else(|why| field.fail(why))?;
    match u32::try_from(length.as_secs()) {
        Ok(seconds @ 1..) => Ok(seconds),
        _ => field.fail("expected a duration between a second and a hundred years"),
    }
}
