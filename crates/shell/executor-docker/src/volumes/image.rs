//! Gives names to the volumes that only a task's image declares (see [`types::image_volume`]).

use std::collections::BTreeSet;

use bollard::models::{ContainerCreateBody, Mount as EngineMount, MountType, MountVolumeOptions};
use executor::{TaskFile, TaskRun};
use types::container::Mount;
use types::image_volume::{name, normalized};
use types::naming::STACK_LABEL;

/// Returns a mount for each path in `declared` at which the task mounts nothing itself.
pub(crate) fn mounts(
    run: &TaskRun,
    task_mounts: &[Mount],
    declared: &[String],
) -> Vec<EngineMount> {
    let targets = task_mounts
        .iter()
        .map(|mount| mount.target.clone())
        .chain(run.files.iter().map(TaskFile::path));
    let covered: BTreeSet<_> = targets.map(|target| normalized(&target)).collect();
    let declared: BTreeSet<_> = declared.iter().map(|path| normalized(path)).collect();

    let service = run.task.service_annotations();
    let stack = service.labels.get_key_value(STACK_LABEL);
    let labels = stack.map(|(key, value)| [(key.clone(), value.clone())].into());
    let mount = |target: &String| EngineMount {
        typ: Some(MountType::VOLUME),
        source: Some(name(&service.name, run.task.slot, target)),
        target: Some(target.clone()),
        volume_options: Some(MountVolumeOptions {
            labels: labels.clone(),
            ..MountVolumeOptions::default()
        }),
        ..EngineMount::default()
    };
    declared.difference(&covered).map(mount).collect()
}

/// Adds named mounts to a container. An anonymous volume at the path of one only gets its name.
pub(crate) fn replace_anonymous(body: &mut ContainerCreateBody, named: Vec<EngineMount>) {
    let mounts = body.host_config.get_or_insert_default().mounts.get_or_insert_default();
    for new in named {
        let is_at_path =
            |mount: &&mut EngineMount| mount.target.as_deref().map(normalized) == new.target;
        let Some(anonymous) = mounts.iter_mut().find(is_at_path) else {
            mounts.push(new);
            continue;
        };

        anonymous.source = new.source;
        let labels = new.volume_options.and_then(|options| options.labels).unwrap_or_default();
        anonymous
            .volume_options
            .get_or_insert_default()
            .labels
            .get_or_insert_default()
            .extend(labels);
    }
}

#[cfg(test)]
mod tests {
    use executor::{NodeFacts, testing};

    use super::*;

    #[test]
    fn names_only_the_paths_at_which_the_task_mounts_nothing() {
        let run = TaskRun::new(testing::task("db", |_| {}).into(), NodeFacts::default());
        let own = ["/cache/", "/data/below", "/var"]
            .map(|target| Mount { target: target.to_owned(), ..Mount::default() });
        let declared = ["/data", "/data/", "/cache", "/var/log"].map(str::to_owned);
        let named = mounts(&run, &own, &declared).into_iter();
        let named: Vec<_> = named.map(|m| (m.source.unwrap(), m.target.unwrap())).collect();
        let expected = ["/data", "/var/log"].map(|path| (name("db", 1, path), path.to_owned()));
        assert_eq!(named, expected);
    }

    #[test]
    fn an_anonymous_volume_gets_the_name_and_keeps_its_options() {
        let run = TaskRun::new(testing::task("db", |_| {}).into(), NodeFacts::default());
        let options = MountVolumeOptions { no_copy: Some(true), ..MountVolumeOptions::default() };
        let anonymous = EngineMount {
            target: Some("/data/".to_owned()),
            volume_options: Some(options),
            ..EngineMount::default()
        };
        let mut body = ContainerCreateBody::default();
        body.host_config.get_or_insert_default().mounts = Some(vec![anonymous]);

        replace_anonymous(&mut body, mounts(&run, &[], &["/data".to_owned(), "/more".to_owned()]));
        let all = body.host_config.unwrap().mounts.unwrap();
        let names: Vec<_> = all.iter().map(|mount| mount.source.clone().unwrap()).collect();
        assert_eq!(names, ["/data", "/more"].map(|path| name("db", 1, path)));
        assert_eq!(all[0].volume_options.as_ref().unwrap().no_copy, Some(true));
    }
}
