//! Matches the containers of a Docker Compose project with the services that replace them. Pure.

use std::collections::BTreeMap;
use std::path::Path;

use deploy_plan::spec::decode_declared;
use deploy_plan::volume_at;
use serde_json::Value;
use types::claim::PIN_LABEL;
use types::container::{Mount, MountKind};
use types::seed::{DIRECTORY_LABEL, FILE};
use types::{Labels, ServiceSpec};

use crate::adoption::{Adoption, Origin, is_anonymous};

/// A container of Docker Compose.
#[derive(Debug, Clone, Default)]
pub(super) struct Container {
    pub id: String,
    pub name: String,
    /// The name of its service in the files.
    pub service: String,
    pub is_running: bool,
    /// Which replica of its service it is, counted from 1.
    number: u64,
    dependencies: Vec<String>,
    mounts: Vec<OldMount>,
}

#[derive(Debug, Clone, Default)]
struct OldMount {
    /// The name of the volume; empty for a bind mount.
    volume: String,
    source: String,
    target: String,
    is_writable: bool,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Reads the engine's list, and sorts it so that containers follow those that they depend on. The
/// containers of `docker compose run` are left out.
pub(super) fn containers(list: &Value) -> Vec<Container> {
    let label = |listed: &Value, key| text(&listed["Labels"][format!("com.docker.compose.{key}")]);
    let mount = |mount: &Value| OldMount {
        volume: text(&mount["Name"]),
        source: text(&mount["Source"]),
        target: text(&mount["Destination"]),
        is_writable: mount["RW"] == true,
    };
    let container = |listed: &Value| Container {
        id: text(&listed["Id"]),
        name: text(&listed["Names"][0]).trim_start_matches('/').to_owned(),
        service: label(listed, "service"),
        is_running: ["running", "paused", "restarting"].contains(&text(&listed["State"]).as_str()),
        number: label(listed, "container-number").parse().unwrap_or(1),
        dependencies: (label(listed, "depends_on").split(','))
            .filter_map(|entry| entry.split(':').next().map(str::to_owned))
            .collect(),
        mounts: items(&listed["Mounts"]).map(mount).collect(),
    };

    // The containers of an image that Compose built inherit its project and service labels.
    let is_service = |listed: &&Value| label(listed, "oneoff") == "False";
    let mut unsorted: Vec<_> = items(list).filter(is_service).map(container).collect();
    unsorted.sort_by_key(|container| (container.service.clone(), container.number));

    // Dependencies come first. A cycle is broken at the first remaining container.
    let mut sorted = Vec::new();
    while !unsorted.is_empty() {
        let waits = |container: &Container| {
            unsorted.iter().any(|other| container.dependencies.contains(&other.service))
        };
        let next = unsorted.iter().position(|container| !waits(container)).unwrap_or(0);
        sorted.push(unsorted.remove(next));
    }
    sorted
}

/// Says which volume gets which data. `specs` has the new services by their names in the files.
///
/// # Errors
/// If a container has data that its service would not find.
pub(super) fn adoptions(
    containers: &[Container],
    specs: &BTreeMap<&str, &wire::api::ServiceSpec>,
) -> Result<Vec<Adoption>, String> {
    let mut adoptions = Vec::<Adoption>::new();
    for container in containers {
        let Some(wire_spec) = specs.get(container.service.as_str()) else {
            continue;
        };
        let spec = decode_declared(wire_spec)
            .map_err(|why| format!("service {}: {why}", container.service))?;

        for old in &container.mounts {
            let found = adoption(container, old, &spec, wire_spec).map_err(|()| {
                format!(
                    "container {} keeps {} in {}, but the files now mount something else \
                     there\nhint: take the project over with the files that it was started from",
                    container.name,
                    old.target,
                    old.place()
                )
            })?;
            let Some(new) = found else { continue };

            let shares_data =
                |known: &Adoption| new.origin.source().is_some() && known.origin == new.origin;
            match adoptions
                .iter_mut()
                .find(|known| known.volume == new.volume || shares_data(known))
            {
                None => adoptions.push(new),
                Some(known) if (&known.volume, &known.origin) == (&new.volume, &new.origin) => {
                    known.is_pinned |= new.is_pinned;
                }
                Some(_) => {
                    return Err(format!(
                        "container {} shares {} with other containers in a way that the cluster \
                         cannot keep\nhint: share a named volume instead",
                        container.name, old.target
                    ));
                }
            }
        }
    }
    Ok(adoptions)
}

impl Container {
    /// Whether it can write to a volume or to a path of its node.
    pub(super) fn has_data(&self) -> bool {
        self.mounts.iter().any(|mount| mount.is_writable)
    }
}

impl OldMount {
    fn place(&self) -> &str {
        if self.volume.is_empty() { &self.source } else { &self.volume }
    }
}

/// Decides about one mount. Fails if it has data that the new mount at its target would hide.
fn adoption(
    container: &Container,
    old: &OldMount,
    spec: &ServiceSpec,
    wire_spec: &wire::api::ServiceSpec,
) -> Result<Option<Adoption>, ()> {
    let mut mounts = spec.task.container().into_iter().flat_map(|c| &c.mounts);
    let new = mounts.find(|mount| mount.target == old.target);

    let found = if is_anonymous(&old.volume) {
        // Global tasks have slot 0. The slots of a job count from 0, and those of replicas from 1.
        let slot = if spec.mode.is_global() {
            0
        } else if spec.mode.is_job() {
            container.number.saturating_sub(1)
        } else {
            container.number
        };
        let volume = volume_at(wire_spec, slot, &old.target);
        volume.map(|volume| (volume, Origin::Volume(old.volume.clone())))
    } else {
        let named = new.filter(|new| new.kind == MountKind::Volume);
        named.and_then(|new| Some((new.source.clone(), origin(old, new)?)))
    };

    let hides_data = old.is_writable && new.is_some_and(|new| new.kind == MountKind::Volume);
    match found {
        Some((volume, origin)) => Ok(Some(Adoption {
            volume,
            origin,
            is_pinned: !spec.mode.is_global() && new.is_none_or(is_claimed),
        })),
        None if hides_data && !new.is_some_and(is_copy) => Err(()),
        None => Ok(None),
    }
}

/// Whether a mount is a read-only copy of project files.
fn is_copy(mount: &Mount) -> bool {
    mount.volume_flag(types::seed::COPY_LABEL) == Some(true)
}

/// Where the volume of a new mount finds the data of an old one.
fn origin(old: &OldMount, new: &Mount) -> Option<Origin> {
    let options = new.volume.as_ref()?;
    if !old.volume.is_empty() {
        return (old.volume == new.source).then(|| Origin::Itself(Labels::new()));
    }
    if let Some(path) = new.host_path() {
        if Path::new(path) != Path::new(&old.source) {
            return None;
        }
        return new.local_options().cloned().map(Origin::Itself);
    }
    // Any other bind mount is adopted only by a volume that stands for a path in the project.
    options.labels.get(DIRECTORY_LABEL)?;
    Some(match options.subpath.as_str() {
        "" => Origin::Directory(old.source.clone()),
        FILE => Origin::File(old.source.clone()),
        inside => Origin::Directory(old.source.strip_suffix(&format!("/{inside}"))?.to_owned()),
    })
}

fn is_claimed(mount: &Mount) -> bool {
    let is_unpinned = mount.volume_flag(PIN_LABEL) == Some(false)
        || mount.copies() == Some(types::claim::Copies::Shared);
    !is_unpinned && !mount.is_network_storage()
}

#[cfg(test)]
mod tests {
    use compose::{Host, Options, Project, Stack};
    use serde_json::json;

    use super::*;

    fn listed(service: &str, number: u64, mounts: &[(&str, &str)]) -> Value {
        let mount = |(source, target): &(&str, &str)| {
            let key = if source.starts_with('/') { "Source" } else { "Name" };
            json!({key: source, "Destination": target, "RW": true})
        };
        let after = if service == "app" { "db:service_started:false" } else { "" };
        json!({
            "Names": [format!("/shop-{service}-{number}")],
            "Mounts": mounts.iter().map(mount).collect::<Vec<_>>(),
            "Labels": {
                "com.docker.compose.service": service,
                "com.docker.compose.container-number": number.to_string(),
                "com.docker.compose.oneoff": "False",
                "com.docker.compose.depends_on": after,
            },
        })
    }

    /// Adopts these containers for services `db` and `app`, which both have these volumes, a secret
    /// and a config.
    fn adopt(volumes: &str, list: &[Value]) -> Result<Vec<String>, String> {
        let dir = tempfile::tempdir().unwrap();
        let service = format!("{{image: a, volumes: [{volumes}], secrets: [s], configs: [c]}}");
        let file = format!(
            "name: shop\nservices: {{db: {service}, app: {service}}}\nvolumes: {{data: }}\n\
             secrets: {{s: {{external: true}}}}\nconfigs: {{c: {{content: text}}}}"
        );
        std::fs::write(dir.path().join("compose.yaml"), file).unwrap();
        std::fs::write(dir.path().join("app.db"), "").unwrap();
        let host = Host::new(dir.path(), []);
        let stack = Stack::of(&Project::load(&host, &Options::default()).unwrap(), &host).unwrap();
        let specs = stack.services.iter().map(|s| (&s.name[5..], &s.spec));
        let all = adoptions(&containers(&json!(list)), &specs.collect())?;
        let shown = |one: &Adoption| {
            let stem = one.volume.split('-').next().unwrap();
            format!("{stem}={}", one.origin.source().map_or("", |s| &s[..s.len().min(11)]))
        };
        Ok(all.iter().map(shown).collect())
    }

    #[test]
    fn every_kind_of_data_gets_the_volume_that_its_service_mounts() {
        let [a, b, c] = ["a", "b", "c"].map(|digit| digit.repeat(64));
        let volumes =
            "data:/named, /cache, ./dir:/dir, ./dir/sub:/sub, ./app.db:/file:rw, /srv/x:/host";
        let mounts = [
            ("shop_data", "/named"),
            (&a, "/cache"),
            ("/old/dir/sub", "/sub"),
            ("/old/dir", "/dir"),
            ("/old/app.db", "/file"),
            ("/srv/x", "/host"),
            (&b, "/var/db"),
            ("/no/longer", "/mounted"),
        ];
        let list = [listed("db", 1, &mounts), listed("db", 2, &[(&c, "/var/db")])];
        let expected = [
            "shop_data=",
            "shop_db=aaaaaaaaaaa",
            "shop_dir=/old/dir",
            "shop_app=/old/app.db",
            "host=",
            "shop_db.1.image.var.db=bbbbbbbbbbb",
            "shop_db.2.image.var.db=ccccccccccc",
        ];
        assert_eq!(adopt(volumes, &list).unwrap(), expected);
    }

    #[test]
    fn data_that_the_new_service_would_not_find_is_refused() {
        let anonymous = "a".repeat(64);
        for old in ["shop_other", "/srv/db", &anonymous] {
            let why = adopt("data:/data", &[listed("db", 1, &[(old, "/data")])]).unwrap_err();
            assert!(why.starts_with(&format!("container shop-db-1 keeps /data in {old},")));
        }
        let list = ["db", "app"].map(|service| listed(service, 1, &[(&anonymous, "/data")]));
        let why = adopt("", &list).unwrap_err();
        assert!(why.starts_with("container shop-app-1 shares /data"), "{why}");
    }

    #[test]
    fn containers_follow_their_dependencies_and_one_off_containers_are_left_out() {
        let mut one_off = listed("db", 2, &[]);
        one_off["Labels"]["com.docker.compose.oneoff"] = "True".into();
        let list = json!([listed("app", 1, &[]), one_off, listed("db", 1, &[])]);
        let names: Vec<_> = containers(&list).into_iter().map(|c| c.name).collect();
        assert_eq!(names, ["shop-db-1", "shop-app-1"]);
    }
}
