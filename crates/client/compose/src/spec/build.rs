//! The `build` section of a service, as a call of `docker build`.

use super::context::Context;
use super::keys::REMOVE_HINT;
use crate::error::Result;
use crate::field::Field;

/// How the image of a service is built.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Build {
    /// The flags of `docker build`, without the tag of the service's image.
    pub flags: Vec<String>,
    /// The platforms as they are written, if the section lists several and `platform` chooses none.
    pub platforms: Vec<String>,
    /// An absolute path or a URL.
    pub context: String,
    /// The inline Dockerfile, if any, which `docker build` reads from standard input.
    pub input: Option<String>,
    /// Variables that hold secrets of the build.
    pub env: Vec<(String, String)>,
    /// Whether the service has an `image` key, so that the image may exist in a registry.
    pub has_image: bool,
    /// Whether every deployment rebuilds the image (`pull_policy: build`).
    pub is_always: bool,
}

/// Returns the image name that `docker compose` generates for a service without an `image` key.
pub(super) fn default_image(context: &Context<'_>, service: &str) -> String {
    format!("{}-{service}", context.project.name).to_lowercase()
}

/// Reads the `build` section of a service. `docker stack` leaves it out.
pub(super) fn of(context: &Context<'_>, service: &Field<'_>) -> Result<Option<Build>> {
    let Some(section) = service.get("build")? else {
        return Ok(None);
    };
    if section.is_null() || !context.is_compose() {
        return Ok(None);
    }

    let mut build = Build {
        context: location(context, &section, &section.text_of("context")?)?,
        has_image: !service.text_of("image")?.is_empty(),
        is_always: service.text_of("pull_policy")? == "build",
        ..Build::default()
    };
    for (key, value) in section.map()? {
        if !value.is_empty() {
            build.setting(context, key, &value)?;
        }
    }

    let listed = section.items_of("platforms")?;
    match (service.text_of("platform")?.as_str(), &listed[..]) {
        ("", []) => {}
        ("", [only]) => build.add("platform", [only.text()?]),
        ("", _) => build.platforms = listed.iter().map(Field::text).collect::<Result<_>>()?,
        (platform, _) => build.add("platform", [platform.to_owned()]),
    }
    Ok(Some(build))
}

fn is_remote(text: &str) -> bool {
    text.contains("://") || text.starts_with("git@") || text.starts_with("github.com/")
}

/// Returns a remote location unchanged, and a local path as an absolute one.
fn location(context: &Context<'_>, field: &Field<'_>, text: &str) -> Result<String> {
    Ok(if is_remote(text) {
        text.to_owned()
    } else {
        crate::host::clean(&context.project.path(field, text)?).display().to_string()
    })
}

impl Build {
    /// Returns whether only Docker gets to see the Dockerfile, because the context is a URL.
    pub fn has_remote_dockerfile(&self) -> bool {
        self.input.is_none() && is_remote(&self.context)
    }

    fn add(&mut self, flag: &str, values: impl IntoIterator<Item = String>) {
        let flags = values.into_iter().map(|value| format!("--{flag}={value}"));
        self.flags.extend(flags);
    }

    /// Converts one key of the `build` section to flags.
    fn setting(&mut self, context: &Context<'_>, key: &str, value: &Field<'_>) -> Result<()> {
        let flag = key.replace('_', "-");
        match key {
            "context" | "platforms" => {}
            "dockerfile" => {
                let file = value.text()?;
                if is_remote(&self.context) || file.starts_with('/') {
                    self.add("file", [file])
                } else {
                    self.add("file", [format!("{}/{file}", self.context)])
                }
            }
            "dockerfile_inline" => {
                self.input = Some(value.text()?);
                self.add("file", ["-".to_owned()]);
            }
            "args" => {
                let variables = context.project.variables_at(&value.path);
                let with_value = |pair: String| {
                    if pair.contains('=') {
                        Some(pair)
                    } else {
                        Some(format!("{pair}={}", variables.get(&pair)?))
                    }
                };
                self.add("build-arg", value.pairs()?.into_iter().filter_map(with_value));
            }
            "target" | "network" | "shm_size" | "isolation" | "provenance" | "sbom"
            | "cache_from" | "cache_to" => self.add(&flag, value.texts()?),
            "no_cache" | "pull" => self.add(&flag, [value.boolean()?.to_string()]),
            "labels" => self.add("label", value.pairs()?),
            "tags" => self.add("tag", value.texts()?),
            "ssh" => self.add("ssh", value.pairs()?),
            "entitlements" => self.add("allow", value.texts()?),
            "privileged" => self.add("allow", value.boolean()?.then(|| "security.insecure".into())),
            // Docker 20.10 takes only a colon between name and address.
            "extra_hosts" => {
                let hosts = value.pairs()?.into_iter();
                self.add("add-host", hosts.map(|host| host.replacen('=', ":", 1)));
            }
            "ulimits" => self.ulimits(value)?,
            "secrets" => self.secrets(context, value)?,
            "additional_contexts" => self.contexts(context, value)?,
            _ if key.starts_with("x-") => {}
            _ => context.refuse(value, REMOVE_HINT),
        }
        Ok(())
    }

    fn ulimits(&mut self, value: &Field<'_>) -> Result<()> {
        for (name, limit) in value.map()? {
            let limit = if limit.value.is_object() {
                format!("{}:{}", limit.text_of("soft")?, limit.text_of("hard")?)
            } else {
                limit.text()?
            };
            self.add("ulimit", [format!("{name}={limit}")]);
        }
        Ok(())
    }

    fn contexts(&mut self, context: &Context<'_>, value: &Field<'_>) -> Result<()> {
        for pair in value.pairs()? {
            let Some((name, source)) = pair.split_once('=') else {
                return value.fail("expected NAME=PATH");
            };
            if source.starts_with("service:") {
                context.refuse(value, "use a stage of the same Dockerfile");
            }
            let source = location(context, value, source)?;
            self.add("build-context", [format!("{name}={source}")]);
        }
        Ok(())
    }

    fn secrets(&mut self, context: &Context<'_>, value: &Field<'_>) -> Result<()> {
        for item in value.items() {
            let (name, target) = if item.value.is_object() {
                (item.text_of("source")?, item.text_of("target")?)
            } else {
                (item.text()?, String::new())
            };
            let Some(secret) = context.declared("secrets", &name)? else {
                return item.fail(format!("secret {name} is not declared"));
            };

            let file = secret.text_of("file")?;
            let variable = secret.text_of("environment")?;
            let source = if !file.is_empty() {
                ("src", location(context, &secret, &file)?)
            } else if !variable.is_empty() {
                let known = context.project.variables_at(&secret.path).get_key_value(&variable);
                self.env.extend(known.map(|(k, v)| (k.clone(), v.clone())));
                ("env", variable)
            } else {
                return item.fail("a secret of a build needs `file` or `environment`");
            };

            let id = if target.is_empty() { name } else { target };
            self.add("secret", [crate::field::keyed(&[("id", id), source])]);
        }
        Ok(())
    }
}
