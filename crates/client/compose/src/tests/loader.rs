//! How the files of a project are found and combined.

use serde_json::{Value, json};

use super::Dir;
use crate::{Dialect, Options};

fn model(dir: &Dir) -> Value {
    dir.load(&Options::default()).unwrap_or_else(|error| panic!("{error}")).rendered()
}

fn refused(files: &[(&str, &str)]) -> String {
    Dir::with(files).stack(&Options::default()).unwrap_err().to_string()
}

#[test]
fn the_file_its_override_and_env_are_found_from_a_subdirectory() {
    let dir = Dir::with(&[
        ("docker-compose.yml", "services: {a: {image: 'a:${TAG:-old}', user: $WHO}}"),
        ("docker-compose.override.yml", "services: {a: {hostname: $COMPOSE_PROJECT_NAME}}"),
        (".env", "TAG=new\nWHO=file"),
        ("src/main.c", ""),
    ]);
    let host = crate::Host::new(&dir.path().join("src"), [("WHO".to_owned(), "shell".to_owned())]);
    let found = crate::Project::load(&host, &Options::default()).unwrap().rendered();
    let expected = json!({
        "hostname": "shop", "image": "a:new", "networks": {"default": null}, "user": "shell"
    });
    assert_eq!(found["services"]["a"], expected);
    let named = Options { files: vec!["docker-compose.yml".into()], ..Options::default() };
    assert_eq!(dir.load(&named).unwrap().rendered()["services"]["a"].get("hostname"), None);
}

#[test]
fn the_name_comes_from_the_environment_the_file_or_the_directory() {
    let dir = Dir::with(&[("compose.yaml", "name: My.${SITE:-App}\nservices: {}")]);
    assert_eq!(model(&dir)["name"], "myapp");
    dir.write(".env", "COMPOSE_PROJECT_NAME=other\nCOMPOSE_FILE=b.yml:c.yml");
    dir.write("b.yml", "services: {b: {image: b}}");
    dir.write("c.yml", "services: {b: {image: c}}");
    assert_eq!(
        (&model(&dir)["name"], &model(&dir)["services"]["b"]["image"]),
        (&json!("other"), &json!("c"))
    );
}

#[test]
fn paths_are_relative_to_the_included_or_extended_file() {
    let dir = Dir::with(&[
        (
            "compose.yaml",
            "include: [db/compose.yaml]\nservices: {web: {extends: {file: lib/base.yml, \
             service: base}}}",
        ),
        (
            "lib/base.yml",
            "services: {base: {image: a, env_file: base.env, volumes: ['./x:/x', '../y:/y']}}",
        ),
        ("lib/base.env", "FROM=lib"),
        (
            "db/compose.yaml",
            "services: {db: {image: $IMAGE, secrets: [key]}}\nsecrets: {key: {file: key.txt}}",
        ),
        ("db/.env", "IMAGE=postgres"),
    ]);
    let (model, path) = (model(&dir), |name| json!(dir.path().join(name)));
    let web = &model["services"]["web"];
    assert_eq!(web["environment"], json!({"FROM": "lib"}));
    assert_eq!(
        (&web["volumes"][0]["source"], &web["volumes"][1]["source"]),
        (&path("lib/x"), &path("y"))
    );
    assert_eq!(model["services"]["db"]["image"], "postgres");
    assert_eq!(model["secrets"]["key"]["file"], path("db/key.txt"));
}

#[test]
fn profiles_and_named_services_select_what_is_deployed() {
    let dir = Dir::with(&[(
        "compose.yaml",
        "
services:
  web: {image: a, depends_on: [db]}
  db: {image: a}
  debug: {image: a, profiles: [tools], env_file: missing.env}
  seed: {image: a, profiles: [once], depends_on: [db]}",
    )]);
    let selected = |profiles: &[&str], services: &[&str]| {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let options =
            Options { profiles: owned(profiles), services: owned(services), ..Options::default() };
        let project = dir.load(&options).map(|p| p.services().collect::<Vec<_>>().join(" "));
        project.unwrap_or_else(|error| error.to_string())
    };
    assert_eq!(selected(&[], &[]), "db web");
    assert_eq!(selected(&["once"], &[]), "db seed web");
    assert_eq!(selected(&[], &["seed"]), "db seed");
    assert_eq!(selected(&[], &["other"]), "no such service: other");
    assert!(
        selected(&["*"], &[])
            .starts_with("compose.yaml:5: services.debug.env_file[0]: cannot read missing.env")
    );
}

#[test]
fn rejects_cycles_and_exponential_expansion() {
    let cycle =
        "services:\n  a:\n    extends: b\n  b:\n    extends: {file: compose.yaml, service: a}";
    let said = refused(&[("compose.yaml", cycle)]);
    assert!(
        said.starts_with("compose.yaml:3: services.a.extends: the services form a cycle"),
        "{said}"
    );
    assert_eq!(
        refused(&[
            ("compose.yaml", "include: [a/b.yml]"),
            ("a/b.yml", "\ninclude: [../compose.yaml]")
        ]),
        "a/b.yml:2: include[0]: the files form a cycle: compose.yaml -> a/b.yml -> compose.yaml"
    );
    let laughs = (1..12).fold("a0: &a0 [x]\n".to_owned(), |text, n| {
        text + &format!("a{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(10))
    });
    let long = format!("a: &a {}\nb: [{}]", "x".repeat(1 << 18), "*a, ".repeat(200));
    assert_eq!(
        refused(&[("compose.yaml", &laughs)]),
        "compose.yaml:6: not YAML: too much is repeated by aliases"
    );
    assert!(refused(&[("compose.yaml", &long)]).contains("too much is repeated"));
    assert!(
        refused(&[("compose.yaml", "a: &a [*a]")]).contains("refers to the value that contains it")
    );
    let doubling = format!("A=x\n{}", "A=$A$A\n".repeat(60));
    assert!(
        refused(&[("compose.yaml", ""), (".env", &doubling)])
            .ends_with("variables expand to over 64 MiB")
    );

    let dir = Dir::with(&[("compose.yaml", "include: [0.yml]"), ("20.yml", "")]);
    for n in 0..20 {
        dir.write(&format!("{n}.yml"), format!("include: [{0}.yml, {0}.yml]", n + 1));
    }
    let said = dir.load(&Options::default()).unwrap_err().to_string();
    assert!(said.contains("more than 512 compose files"), "{said}");
}

#[test]
fn encodings_and_line_endings_do_not_change_the_model() {
    let file = "services:\n  a:\n    image: a\n    env_file: a.env\n    user: \
        \"$WHO:\tx\"\n    command: |\n      one:\ttwo\n";
    let texts =
        [("compose.yaml", file), (".env", "WHO=me # who\n"), ("a.env", "A=\"1\n2\"\nB=3\n")];
    let saves: [fn(&str) -> Vec<u8>; 5] = [
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("\u{feff}{text}").into(),
        |text| text.replace(": ", ":\t").into(),
        |text| text.trim_end().into(),
        |text| {
            format!("\u{feff}{}", text.replace('\n', "\r\n"))
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect()
        },
    ];
    let clean = model(&Dir::with(&texts));
    assert_eq!(clean["services"]["a"]["user"], "me:\tx");
    for save in saves {
        let dir = Dir::with(&[]);
        texts.iter().for_each(|(name, text)| dir.write(name, save(text)));
        assert_eq!(model(&dir), clean);
    }
    let stack = Options { dialect: Dialect::Stack, ..Options::default() };
    let dir = Dir::with(&[("compose.yaml", "services:\n  web:\n    image:\tbusybox:latest\n")]);
    assert_eq!(dir.stack(&stack).unwrap().services[0].image, "busybox:latest");
    assert!(
        refused(&[("compose.yaml", "services:\n  a:\n\timage: a")])
            .contains("line 3 is indented with a tab")
    );
    assert!(
        refused(&[("compose.yaml", ""), (".env", "A=1\n\nB='2")])
            .starts_with(".env:3: B: the quote")
    );
}
