//! Which files of a project an image is built from.
//!
//! These are the Dockerfile, and what it copies from the context unless `.dockerignore` excludes
//! it. Whatever cannot be read with certainty counts as an input.

use std::fs;
use std::path::{Path, PathBuf};

use crate::host::clean;
use crate::spec::Build;

/// The characters of patterns and variables that [`Pattern`] does not evaluate.
const UNSUPPORTED: [char; 3] = ['[', '\\', '$'];

/// The files that a build reads.
#[derive(Debug)]
pub struct BuildInputs {
    context: PathBuf,
    /// The Dockerfile, its list of ignored files, and the additional contexts.
    others: Vec<PathBuf>,
    /// What the Dockerfile copies, or `None` if that may be the whole context.
    copied: Option<Vec<Pattern>>,
    ignore_rules: Vec<IgnoreRule>,
}

impl BuildInputs {
    /// Reads the Dockerfile and `.dockerignore` of a build.
    pub fn of(build: &Build) -> Self {
        let real = |path: PathBuf| path.canonicalize().unwrap_or_else(|_| clean(&path));
        let context = real(PathBuf::from(&build.context));
        let values =
            |flag: &'static str| build.flags.iter().filter_map(move |f| f.strip_prefix(flag));

        let named = values("--file=").next_back().map(PathBuf::from);
        let dockerfile = real(named.unwrap_or_else(|| context.join("Dockerfile")));
        let text = build.input.clone().or_else(|| read(&dockerfile));

        // A list beside the Dockerfile replaces that of the context.
        let own_list = PathBuf::from(format!("{}.dockerignore", dockerfile.display()));
        let list = if own_list.is_file() { own_list } else { context.join(".dockerignore") };
        let ignored = read(&list).unwrap_or_default();

        let mut others = vec![dockerfile, list];
        let contexts = values("--build-context=").filter_map(|pair| pair.split_once('='));
        others.extend(contexts.map(|(_, path)| real(PathBuf::from(path))));

        // Docker follows a link that `COPY` names, to any other place in the context.
        let is_link = |source: &String| {
            let path = clean(&context.join(source.trim_start_matches('/')));
            path.canonicalize().is_ok_and(|real| real != path)
        };
        let copied = text
            .as_deref()
            .and_then(copied_by)
            .filter(|sources| !sources.iter().any(is_link))
            .map(|sources| sources.iter().map(|source| Pattern::new(source)).collect());
        Self { context, others, copied, ignore_rules: ignore_rules(&ignored) }
    }

    /// Returns whether a change of a file, given by its absolute path, can change the image.
    pub fn contains(&self, path: &Path) -> bool {
        if self.others.iter().any(|other| path.starts_with(other)) {
            return true;
        }
        let Ok(relative) = path.strip_prefix(&self.context) else {
            return false;
        };

        let relative = relative.to_string_lossy();
        let is_copied = |sources: &Vec<Pattern>| sources.iter().any(|one| one.covers(&relative));
        !self.is_ignored(path) && self.copied.as_ref().is_none_or(is_copied)
    }

    /// Returns whether `.dockerignore` certainly excludes a path of the context. The list itself is
    /// never excluded, because the builder must apply the rules that are not evaluated here.
    pub(crate) fn is_ignored(&self, path: &Path) -> bool {
        let relative = path.strip_prefix(&self.context).unwrap_or(path).to_string_lossy();
        let last_rule = self.ignore_rules.iter().rfind(|rule| rule.pattern.covers(&relative));
        relative != ".dockerignore" && last_rule.is_some_and(|rule| !rule.is_exception)
    }
}

/// Reads a file of a build. Docker allows any encoding in its comments.
fn read(path: &Path) -> Option<String> {
    Some(text::decode_lossy(&fs::read(path).ok()?).into_owned())
}

/// Returns a Dockerfile without its comments, and with each instruction on one line.
pub fn join_lines(dockerfile: &str) -> String {
    let lines = dockerfile.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    Vec::from_iter(lines).join("\n").replace("\\\n", " ")
}

/// Returns the sources of all `COPY` and `ADD` instructions, unless the build may read more.
fn copied_by(dockerfile: &str) -> Option<Vec<String>> {
    let mut sources = Vec::new();
    for line in join_lines(dockerfile).lines() {
        let mut words = line.split_whitespace().peekable();
        let instruction = words.next().unwrap_or_default().to_ascii_uppercase();
        let flags: Vec<_> = std::iter::from_fn(|| words.next_if(|w| w.starts_with("--"))).collect();

        match instruction.as_str() {
            "RUN" if flags.iter().any(|flag| mounts_context(flag)) => return None,
            "COPY" | "ADD" if !flags.iter().any(|flag| flag.starts_with("--from=")) => {
                let mut paths: Vec<_> = words.map(str::to_owned).collect();
                if paths.first()?.starts_with('[') {
                    paths = serde_json::from_str(&paths.join(" ")).ok()?;
                }
                paths.pop()?;
                sources.extend(paths);
            }
            _ => {}
        }
    }

    // Without any, the base image probably copies files with `ONBUILD`.
    let is_plain = |source: &String| !source.contains(UNSUPPORTED) && !source.contains(['"', '\'']);
    (!sources.is_empty() && sources.iter().all(is_plain)).then_some(sources)
}

/// Returns whether a flag of `RUN` is a bind mount of the context, which is the default.
fn mounts_context(flag: &str) -> bool {
    flag.strip_prefix("--mount=").is_some_and(|options| {
        let is_other = |option: &str| {
            option.starts_with("from=") || (option.starts_with("type=") && option != "type=bind")
        };
        !options.split(',').any(is_other)
    })
}

/// A line of `.dockerignore`.
#[derive(Debug)]
struct IgnoreRule {
    pattern: Pattern,
    is_exception: bool,
}

fn ignore_rules(text: &str) -> Vec<IgnoreRule> {
    let mut rules = Vec::new();
    for line in text.lines().map(str::trim).filter(|l| !l.is_empty() && !l.starts_with('#')) {
        let exception = line.strip_prefix('!');
        let pattern = match (exception, line.contains(UNSUPPORTED)) {
            (Some(_), true) => "**",
            // Within a name, `**` also matches slashes.
            (Some(pattern), _) if pattern.split('/').any(|p| p != "**" && p.contains("**")) => "**",
            (Some(pattern), false) => pattern.trim(),
            (None, true) => continue,
            (None, false) => line,
        };

        // Docker does not let `.` exclude the context itself.
        let pattern = Pattern::new(pattern);
        if !pattern.0.is_empty() {
            rules.push(IgnoreRule { pattern, is_exception: exception.is_some() });
        }
    }
    rules
}

/// The components of a path in the context, with the wildcards `*`, `?` and `**`.
#[derive(Debug)]
struct Pattern(Vec<String>);

impl Pattern {
    fn new(text: &str) -> Self {
        let mut parts: Vec<String> = Vec::new();
        for part in text.split('/') {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                "**" if parts.last().is_some_and(|last| last == "**") => {}
                _ => parts.push(part.to_owned()),
            }
        }
        Self(parts)
    }

    /// Returns whether it matches a path, or a directory above it.
    fn covers(&self, path: &str) -> bool {
        let names: Vec<_> = path.split('/').collect();

        // The numbers of leading names that the components so far can match, in ascending order.
        let mut matched = vec![0];
        for part in &self.0 {
            matched = match matched.first() {
                Some(&fewest) if part == "**" => (fewest..=names.len()).collect(),
                _ => matched
                    .iter()
                    .filter(|count| names.get(**count).is_some_and(|name| matches_name(part, name)))
                    .map(|count| count + 1)
                    .collect(),
            };
        }
        !matched.is_empty()
    }
}

fn matches_name(pattern: &str, name: &str) -> bool {
    let name: Vec<_> = name.chars().collect();

    // As in `Pattern::covers`, but for characters.
    let mut matched = vec![0];
    for wanted in pattern.chars() {
        matched = match matched.first() {
            Some(&fewest) if wanted == '*' => (fewest..=name.len()).collect(),
            _ => matched
                .iter()
                .filter(|count| name.get(**count).is_some_and(|c| wanted == '?' || wanted == *c))
                .map(|count| count + 1)
                .collect(),
        };
    }
    matched.contains(&name.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns those of some files of the context that a build reads.
    fn inputs(dockerfile: &str, ignored: &str, files: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        let context = dir.path().canonicalize().unwrap();
        fs::write(context.join("Dockerfile"), dockerfile).unwrap();
        fs::write(context.join(".dockerignore"), ignored).unwrap();
        std::os::unix::fs::symlink("Dockerfile", context.join("link")).unwrap();

        let build = Build { context: context.display().to_string(), ..Build::default() };
        let inputs = BuildInputs::of(&build);
        assert!(!inputs.contains(Path::new("/elsewhere/app.py")));
        Vec::from_iter(files.split(' ').filter(|file| inputs.contains(&context.join(file))))
            .join(" ")
    }

    #[test]
    fn only_the_dockerfile_and_what_it_copies_are_inputs() {
        let dockerfile = "FROM a AS b\ncopy --chown=1 package*.json \\\n # why\n ./src/ /app/\n\
                          ADD [\"a b\", \"/\"]\nCOPY --from=b docs /\n\
                          RUN --mount=type=cache,target=/c x";
        let files = "Dockerfile README package-lock.json src/a/b.js src2 docs/a lib/package.json";

        assert_eq!(inputs(dockerfile, "", files), "Dockerfile package-lock.json src/a/b.js");
    }

    #[test]
    fn a_dockerfile_that_may_read_anything_has_the_whole_context() {
        for line in [
            "COPY . /app",
            "COPY $DIR /app",
            "COPY link /app",
            "COPY a /\nRUN --mount=target=/src make",
            "RUN true",
        ] {
            assert_eq!(inputs(&format!("FROM a\n{line}"), "", "b/c"), "b/c", "{line}");
        }
    }

    #[test]
    fn a_byte_order_mark_does_not_hide_the_first_line() {
        assert_eq!(inputs("\u{feff}COPY a /\nCOPY b /", "", "a b c"), "a b");
        assert_eq!(inputs("FROM a\nCOPY . /", "\u{feff}a\r\nb", "a b c"), "c");
    }

    #[test]
    fn the_last_matching_rule_decides_whether_a_file_is_ignored() {
        let ignored = "# notes\n*.md\n!KEEP.md\n/docs\n**/*.te?t\n[ab].py\nDockerfile";
        let files = "A.md KEEP.md src/A.md docs/a/b x.test a/b/x.text a.py Dockerfile";

        assert_eq!(inputs("FROM a\nCOPY . /", ignored, files), "KEEP.md src/A.md a.py Dockerfile");
    }
}
