//! Keeps a build from starting on another project's build of one of this project's images.
//!
//! The local engine has one plain tag for each name, and that is what `FROM` reads.

use std::collections::{BTreeMap, BTreeSet};

use compose::{Build, Stack};
use types::image::{build_name, qualified, short_name};

use super::local_tags;
use crate::error::{CliError, Result};

/// Fails if the Dockerfile of `image` names the image of another service, and would not get this
/// project's build of it.
pub(super) async fn check(stack: &Stack, image: &str, build: &Build) -> Result<()> {
    let mut named = named_by(image, build);
    if build.has_remote_dockerfile() {
        named.extend(built_before(stack, image).map(|base| qualified(base)));
    }

    let uses = if build.has_remote_dockerfile() { "may use" } else { "uses" };
    let project = &stack.name;
    for base in stack.built_images.iter().filter(|base| named.contains(&qualified(base))) {
        if let Some(other) = local_tags::rival_build(base, &build_name(project, base)).await? {
            return Err(CliError::Failed(format!(
                "cannot build image {image}: it {uses} image {base}, whose tag on this machine may \
                 point to a build of project {other}; nothing was deployed\nhint: first build the \
                 service of project {project} that has image {base}, or use a different image \
                 name in each project"
            )));
        }
    }
    Ok(())
}

/// Returns the images of the project that a build can start from. Those that this command builds
/// later would be missing on a new machine.
fn built_before<'a>(stack: &'a Stack, image: &str) -> impl Iterator<Item = &'a String> {
    let in_order = stack.services.iter().map(|service| &service.image);
    let not_yet: BTreeSet<_> = in_order.skip_while(|built| *built != image).collect();
    stack.built_images.iter().filter(move |base| !not_yet.contains(base))
}

/// Returns the images of other services that the Dockerfile of `image` names.
pub(super) fn of(stack: &Stack, image: &str, build: &Build) -> BTreeSet<String> {
    let named = named_by(image, build);
    let declared = stack.built_images.iter().filter(|base| named.contains(&qualified(base)));

    // The stack does not know the generated image names of the services that are not selected.
    let prefix = format!("{}-", stack.name.to_lowercase());
    let generated = named.iter().map(|name| short_name(name));
    let generated = generated.filter(|name| name.starts_with(&prefix));

    declared.map(|name| short_name(name)).chain(generated).collect()
}

/// Returns the qualified names of the other images in the Dockerfile of `image`.
fn named_by(image: &str, build: &Build) -> BTreeSet<String> {
    let mut named = images_in(&compose::join_lines(&dockerfile(build)), build_arguments(build));
    named.remove(&qualified(image));
    named
}

/// Returns an empty text for a remote context, and for a file that `docker build` will miss too.
fn dockerfile(build: &Build) -> String {
    if let Some(inline) = &build.input {
        return inline.clone();
    }

    let named = build.flags.iter().find_map(|flag| flag.strip_prefix("--file="));
    let path = named.map_or_else(|| format!("{}/Dockerfile", build.context), str::to_owned);
    text::decode_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

fn build_arguments(build: &Build) -> BTreeMap<&str, &str> {
    let arguments = build.flags.iter().filter_map(|flag| flag.strip_prefix("--build-arg="));
    arguments.filter_map(|argument| argument.split_once('=')).collect()
}

/// Returns the qualified names of the images that a Dockerfile starts from, copies from or mounts.
fn images_in<'a>(
    dockerfile: &'a str,
    mut arguments: BTreeMap<&'a str, &'a str>,
) -> BTreeSet<String> {
    let mut stages = BTreeSet::new();
    let mut images = BTreeSet::new();

    for line in dockerfile.lines() {
        let mut words = line.split_whitespace();
        let instruction = words.next().unwrap_or_default().to_ascii_uppercase();
        let sources: Vec<_> = match instruction.as_str() {
            "FROM" => words.find(|word| !word.starts_with("--")).into_iter().collect(),
            "COPY" | "RUN" => {
                let flags = words.by_ref().take_while(|word| word.starts_with("--"));
                flags.filter_map(source_in_flag).collect()
            }
            "ARG" => {
                for (name, default) in words.filter_map(|word| word.split_once('=')) {
                    arguments.entry(name).or_insert(default.trim_matches(['"', '\'']));
                }
                continue;
            }
            _ => continue,
        };

        // Neither an earlier stage nor a name with a digest depends on a tag.
        for source in sources.into_iter().map(|source| expand(source, &arguments)) {
            if !stages.contains(&source) && !source.contains('@') {
                images.insert(qualified(&source));
            }
        }
        if instruction == "FROM" {
            stages.extend(words.nth(1).map(str::to_lowercase));
        }
    }
    images
}

/// Returns what `--from=NAME` or `--mount=…,from=NAME` names.
fn source_in_flag(flag: &str) -> Option<&str> {
    let options = flag.strip_prefix("--mount=").or_else(|| flag.strip_prefix("--"))?;
    let source = options.split(',').find_map(|option| option.strip_prefix("from="))?;
    Some(source.trim_matches(['"', '\'']))
}

/// Replaces `$NAME`, `${NAME}`, `${NAME:-DEFAULT}` and `${NAME:+TEXT}`, the innermost first.
fn expand(word: &str, arguments: &BTreeMap<&str, &str>) -> String {
    let value_of = |name: &str| arguments.get(name).copied().unwrap_or_default();
    let mut head = word;
    let mut tail = String::new();

    while let Some((before, after)) = head.rsplit_once('$') {
        let text = format!("{after}{tail}");
        tail = match text.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            Some((inside, rest)) => {
                let (name, modifier) = split_name(inside);
                let value = value_of(name);
                let chosen = match modifier.trim_start_matches(':').split_at_checked(1) {
                    Some(("-", default)) if value.is_empty() => default,
                    Some(("+", text)) if !value.is_empty() => text,
                    _ => value,
                };
                format!("{chosen}{rest}")
            }
            None => {
                let (name, rest) = split_name(after);
                format!("{}{rest}{tail}", value_of(name))
            }
        };
        head = before;
    }
    format!("{head}{tail}")
}

/// Splits a text after the name of the variable with which it begins.
fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    text.split_at(end.unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_name_a_base_image_is_found() {
        for line in [
            "FROM base:1",
            "FROM $NAME:$TAG_2",
            "FROM ${OTHER:-base}:${TAG_2:-9}",
            "FROM ${OTHER:-${NAME}}${NAME:+:1}${OTHER:+x}",
            "COPY --link --from=base:1 /a /b",
            "RUN --network=none \\\n  --mount=type=bind,from=base:1,target=/a echo --from=other",
        ] {
            let text = compose::join_lines(&format!("ARG NAME=base TAG=0\n{line}"));
            let found = images_in(&text, [("TAG_2", "1")].into());
            assert_eq!(Vec::from_iter(found), [qualified("base:1")], "{line}");
        }
    }
}
