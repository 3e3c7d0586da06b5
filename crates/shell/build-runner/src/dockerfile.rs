//! Reads from a Dockerfile what must be known before Buildah runs.
//!
//! A build has no access to registries, so its base images are fetched first. Only the stages that
//! the target needs count. An image that is missed here makes the build fail, and does no harm.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use wire::swarm::v1 as pb;

const IMAGES_MAX: usize = 32;

/// Variables can double a value with each line.
const VALUE_BYTES_MAX: usize = 4 << 10;

type Variables = BTreeMap<String, String>;

/// What a build needs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Needs {
    /// The images that it reads. They are valid references, with a tag or a digest but not both.
    pub(crate) images: BTreeSet<String>,
    /// Whether a step has a bind mount whose changes Buildah's layer cache does not notice.
    pub(crate) has_untracked_mount: bool,
}

#[derive(Debug, Default)]
struct Stage {
    name: String,
    /// The image or stage after `FROM`.
    base: String,
    /// The images, stages and contexts from which it copies and mounts.
    sources: Vec<String>,
    has_untracked_mount: bool,
}

impl Needs {
    /// # Errors
    /// If the Dockerfile has no such target, or names an invalid image or too many.
    pub(crate) fn of(options: &pb::BuildOptions, architecture: &str) -> Result<Self, String> {
        let stages = stages(options, architecture);
        let named = |name: &str, before: usize| {
            stages[..before].iter().rposition(|stage| stage.name == name.to_lowercase())
        };
        let target = match options.target.as_str() {
            "" => stages.len().checked_sub(1).ok_or("the Dockerfile has no FROM")?,
            name => {
                named(name, stages.len()).ok_or(format!("the Dockerfile has no stage {name}"))?
            }
        };

        let mut needs = Self::default();
        let mut seen = BTreeSet::from([target]);
        let mut pending = vec![target];
        while let Some(index) = pending.pop() {
            let stage = &stages[index];
            needs.has_untracked_mount |= stage.has_untracked_mount;

            for name in stage.sources.iter().chain([&stage.base]) {
                let numbered = name.parse().ok().filter(|number| *number < index);
                match (options.contexts.get(name), named(name, index).or(numbered)) {
                    (Some(context), _) => needs.add(context.strip_prefix("docker-image://"))?,
                    (None, Some(earlier)) => {
                        pending.extend(seen.insert(earlier).then_some(earlier))
                    }
                    (None, None) => {
                        needs.add(Some(name.as_str()).filter(|name| *name != "scratch"))?
                    }
                }
            }
        }
        Ok(needs)
    }

    fn add(&mut self, image: Option<&str>) -> Result<(), String> {
        let Some(image) = image else { return Ok(()) };
        validate::parse_image(image)
            .map_err(|why| format!("the Dockerfile names the invalid image {image:?}: {why}"))?;

        self.images.insert(match image.split_once('@') {
            Some((_, digest)) => format!("{}@{digest}", types::image::repository(image)),
            None => image.to_owned(),
        });
        if self.images.len() > IMAGES_MAX {
            return Err(format!("the Dockerfile names more than {IMAGES_MAX} images"));
        }
        Ok(())
    }
}

fn stages(options: &pb::BuildOptions, architecture: &str) -> Vec<Stage> {
    let mut variables = Variables::new();
    for machine in ["BUILD", "TARGET"] {
        variables.insert(format!("{machine}PLATFORM"), format!("linux/{architecture}"));
        variables.insert(format!("{machine}OS"), "linux".to_owned());
        variables.insert(format!("{machine}ARCH"), architecture.to_owned());
    }

    let mut stages: Vec<Stage> = Vec::new();
    for instruction in instructions(&options.dockerfile) {
        let mut words = instruction.split_whitespace().peekable();
        let keyword = words.next().unwrap_or_default().to_ascii_uppercase();
        let flags: Vec<_> = std::iter::from_fn(|| words.next_if(|w| w.starts_with("--"))).collect();

        match (keyword.as_str(), stages.last_mut()) {
            ("ARG", None) => words.for_each(|word| declare(word, &options.args, &mut variables)),
            ("FROM", _) => stages.push(Stage {
                base: expand(words.next().unwrap_or_default(), &variables),
                name: words.nth(1).unwrap_or_default().to_lowercase(),
                ..Stage::default()
            }),
            ("COPY" | "RUN", Some(stage)) => {
                flags.iter().for_each(|flag| stage.read_flag(flag, &variables));
            }
            _ => {}
        }
    }
    stages
}

impl Stage {
    fn read_flag(&mut self, flag: &str, variables: &Variables) {
        if let Some(source) = flag.strip_prefix("--from=") {
            self.sources.push(expand(source, variables));
        }
        let Some(mount) = flag.strip_prefix("--mount=") else { return };

        let unquoted = mount.replace(['"', '\''], "");
        let option = |key: &str| unquoted.split(',').find_map(|part| part.strip_prefix(key));
        self.sources.extend(option("from=").map(|source| expand(source, variables)));

        let is_other_kind = matches!(option("type="), Some("cache" | "secret" | "ssh" | "tmpfs"));
        let is_plain_path =
            |path: &str| !path.contains('$') && path.contains(char::is_alphanumeric);
        let is_tracked = option("type=") == Some("bind")
            && option("from=").is_none()
            && option("source=").is_some_and(is_plain_path);
        self.has_untracked_mount |= !is_other_kind && !is_tracked;
    }
}

/// Reads one `NAME` or `NAME=DEFAULT` of an `ARG` before the first stage.
fn declare(word: &str, given: &Variables, variables: &mut Variables) {
    let (name, default) = word.split_once('=').map_or((word, None), |(n, d)| (n, Some(d)));
    let value = given.get(name).cloned().or_else(|| Some(expand(default?, variables)));
    variables.extend(value.map(|value| (name.to_owned(), value)));
}

/// Drops quotes, and replaces `$NAME`, `${NAME}`, `${NAME:-DEFAULT}` and `${NAME:+OTHER}`.
fn expand(word: &str, variables: &Variables) -> String {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let value_of = |name: &str| variables.get(name).map_or("", String::as_str);

    // From the right, so that an inner expression is replaced before the one around it.
    let mut text = word.replace(['"', '\''], "");
    let mut end = text.len();
    while let Some(start) = text[..end].rfind('$')
        && text.len() <= VALUE_BYTES_MAX
    {
        let rest = &text[start + 1..];
        let braced = rest.strip_prefix('{').and_then(|inner| inner.split_once('}'));
        let (expression, after) = braced
            .unwrap_or_else(|| rest.split_at(rest.find(|c| !is_in_name(c)).unwrap_or(rest.len())));

        let name_length = expression.find(|c| !is_in_name(c)).unwrap_or(expression.len());
        let (name, modifier) = expression.split_at(name_length);
        let modifier = modifier.strip_prefix(':').unwrap_or(modifier);
        let value = match (value_of(name), modifier.split_at_checked(1)) {
            ("", Some(("-", default))) => default,
            (value, Some(("+", other))) if !value.is_empty() => other,
            (value, _) => value,
        };
        text = format!("{}{value}{after}", &text[..start]);
        end = start;
    }
    text
}

/// Returns the instructions, each on one line, without comments and here-documents.
fn instructions(dockerfile: &str) -> Vec<String> {
    let text = text::decode_lossy(dockerfile.as_bytes());
    let mut directives = text.lines().take_while(|line| line.starts_with('#'));
    let has_backtick =
        directives.any(|line| line.replace(' ', "").eq_ignore_ascii_case("#escape=`"));
    let escape = if has_backtick { '`' } else { '\\' };

    let mut instructions = Vec::new();
    let mut current = String::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let line = line.trim_end();
        if line.is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        if let Some(start) = line.strip_suffix(escape) {
            current.push_str(start);
            continue;
        }

        current.push_str(line);
        for delimiter in delimiters(&current) {
            let _end = lines.find(|line| line.trim() == delimiter);
        }
        instructions.push(std::mem::take(&mut current));
    }
    instructions
}

/// Returns the words that end the here-documents of an instruction.
fn delimiters(instruction: &str) -> Vec<&str> {
    let keyword = instruction.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
    if !["ADD", "COPY", "RUN"].contains(&keyword.as_str()) {
        return Vec::new();
    }

    // A `<<` between quotes is text.
    let mut quote = None;
    let is_separator = |c: char| {
        match quote {
            None if c == '"' || c == '\'' => quote = Some(c),
            Some(open) if c == open => quote = None,
            _ => {}
        }
        quote.is_none() && c.is_whitespace()
    };
    instruction
        .split(is_separator)
        .filter_map(|word| word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<"))
        .map(|word| word.trim_start_matches('-').trim_matches(['"', '\'']))
        .filter(|word| word.starts_with(|c: char| c.is_alphabetic() || c == '_'))
        .collect()
}
