//! `build` sections.

use super::Dir;
use crate::{Build, ComposeError, Host, Options, Project, Service, Stack};

fn service(dir: &Dir, text: &str) -> Result<Service, ComposeError> {
    dir.write("compose.yaml", text);
    let host = Host::new(&dir.path(), []);
    let project = Project::load(&host, &Options::default())?;
    Ok(Stack::of(&project, &host)?.services.remove(0))
}

#[test]
fn a_service_without_an_image_is_named_after_its_project() {
    let dir = Dir::with(&[]);
    let web = service(&dir, "services: {Web: {build: .}}").unwrap();
    let expected = Build { context: dir.path().display().to_string(), ..Build::default() };
    assert_eq!((&*web.image, web.build), ("shop-web", Some(expected)));
}

#[test]
fn the_keys_of_a_build_become_flags_of_docker_build() {
    let dir = Dir::with(&[(".env", "KNOWN=1\nTOKEN=t")]);
    let file = "
secrets: {npm: {environment: TOKEN}}
services:
  web:
    image: web:1
    pull_policy: build
    platform: linux/arm64
    build:
      context: ./app
      dockerfile: prod.Dockerfile
      args: [A=b c, KNOWN, UNSET]
      no_cache: true
      secrets: [npm]
      target: run
";
    let build = service(&dir, file).unwrap().build.unwrap();
    let mut flags = build.flags;
    flags.sort();
    let dockerfile = format!("--file={}/app/prod.Dockerfile", dir.path().display());
    let expected = [
        "--build-arg=A=b c",
        "--build-arg=KNOWN=1",
        &dockerfile,
        "--no-cache=true",
        "--platform=linux/arm64",
        "--secret=id=npm,env=TOKEN",
        "--target=run",
    ];
    assert_eq!(flags, expected);
    assert_eq!(build.env, [("TOKEN".to_owned(), "t".to_owned())]);
    assert!(build.has_image && build.is_always);
}

#[test]
fn an_included_service_is_built_in_its_own_directory() {
    let dir = Dir::with(&[("api/compose.yaml", "services: {api: {build: {target: a}}}")]);
    let api = service(&dir, "include: [api/compose.yaml]").unwrap();
    assert!(api.build.unwrap().context.ends_with("/shop/api"));
}

#[test]
fn an_unknown_key_of_a_build_is_refused_by_name() {
    let refused = service(&Dir::with(&[]), "services: {web: {build: {contxt: app}}}");
    let why = refused.unwrap_err().to_string();
    assert!(why.contains("services.web.build.contxt"), "{why}");
}
