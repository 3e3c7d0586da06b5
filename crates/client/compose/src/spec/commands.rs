//! A stack as the commands that would create it, which `stack deploy --dry-run` prints.

use super::Stack;
use super::files::{File, Source};
use crate::field::quoted;

impl Stack {
    /// Returns the `swarmctl` commands that create this stack, in order. `switches` are added to
    /// each `service create`.
    pub fn commands(&self, switches: &[String]) -> Vec<String> {
        let networks = self.networks.iter().map(|network| {
            let line = [&network.flags[..], std::slice::from_ref(&network.name)].concat();
            command("network create", &line)
        });
        let services = self.services.iter().map(|service| {
            let image = [format!("--name={}", service.name), service.image.clone()];
            let line = [&service.flags[..], switches, &image, &service.command].concat();
            command("service create", &line)
        });
        networks.chain(self.files.iter().map(file)).chain(services).collect()
    }
}

/// Returns the command that creates a secret or config.
fn file(file: &File) -> String {
    let (before, from) = match &file.source {
        Source::File(path) => (String::new(), path.display().to_string()),
        Source::Text(text) => (format!("printf %s {} | ", shell_word(text)), "-".to_owned()),
        Source::Variable(name, _) => (format!("printf %s \"${name}\" | "), "-".to_owned()),
    };
    let labels = file.label_pairs.iter().map(|label| format!("--label={label}"));
    let driver = file.template_driver.iter().map(|driver| format!("--template-driver={driver}"));
    let line: Vec<_> = labels.chain(driver).chain([file.name.clone(), from]).collect();
    before + &command(&format!("{} create", file.kind.name()), &line)
}

fn command(verb: &str, words: &[String]) -> String {
    let words: Vec<_> = words.iter().map(|text| shell_word(text)).collect();
    format!("swarmctl {verb} {}", words.join(" "))
}

/// Quotes a word for the shell if necessary.
fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_=/.,:@%+".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        quoted(&[text.to_owned()])
    }
}
