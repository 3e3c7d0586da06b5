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
    let named = named_by(image, build);
    let project = &stack.name;
    for base in stack.built_images.iter().filter(|base| named.contains(&qualified(base))) {
        if let Some(other) = local_tags::rival_build(base, &build_name(project, base)).await? {
            return Err(CliError::Failed(format!(
                "cannot build image {image}: it uses image {base}, whose tag on this machine may \
                 point to a build of project {other}; nothing was deployed\nhint: first build the \
                 service of project {project} that has image {base}, or use a different image \
                 name in each project"
            )));
        }
    }
    Ok(())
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
    let mut named = images_in(&dockerfile(build), build_arguments(build));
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

/// Returns the qualified names of the images after `FROM` and `--from=`.
fn images_in<'a>(
    dockerfile: &'a str,
    mut arguments: BTreeMap<&'a str, &'a str>,
) -> BTreeSet<String> {
    let mut stages = BTreeSet::new();
    let mut images = BTreeSet::new();

    for line in dockerfile.lines() {
        let mut words = line.split_whitespace();
        let instruction = words.next().unwrap_or_default().to_ascii_uppercase();
        let source = match instruction.as_str() {
            "FROM" => words.find(|word| !word.starts_with("--")),
            "COPY" => words.find_map(|word| word.strip_prefix("--from=")),
            "ARG" => {
                for (name, default) in words.filter_map(|word| word.split_once('=')) {
                    arguments.entry(name).or_insert(default.trim_matches(['"', '\'']));
                }
                continue;
            }
            _ => None,
        };
        let Some(source) = source else { continue };

        // Neither an earlier stage nor a name with a digest depends on a tag.
        let source = expand(source, &arguments);
        if !stages.contains(&source) && !source.contains('@') {
            images.insert(qualified(&source));
        }
        if instruction == "FROM" {
            stages.extend(words.nth(1).map(str::to_lowercase));
        }
    }
    images
}

/// Replaces `$NAME` and `${NAME}`. The reverse order puts `$TAG_2` before `$TAG`.
fn expand(word: &str, arguments: &BTreeMap<&str, &str>) -> String {
    arguments.iter().rev().fold(word.to_owned(), |word, (name, value)| {
        word.replace(&format!("${{{name}}}"), value).replace(&format!("${name}"), value)
    })
}
