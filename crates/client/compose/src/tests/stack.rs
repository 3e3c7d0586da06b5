//! The stack dialect.

use clap::Parser;
use docker_cli::flags::lists::CreateLists;
use docker_cli::flags::policy::Policies;
use docker_cli::spec::args::SpecArgs;
use docker_cli::spec::build;

use super::Dir;
use crate::{ComposeError, Dialect, Options, Service, Stack};

fn project(texts: &[&str]) -> (Dir, Options) {
    let dir = Dir::with(&[("password.txt", "hunter2"), ("web.env", "")]);
    let mut options =
        Options { dialect: Dialect::Stack, name: Some("shop".to_owned()), ..Options::default() };
    for (at, text) in texts.iter().enumerate() {
        dir.write(&format!("{at}.yml"), text);
        options.files.push(format!("{at}.yml").into());
    }
    (dir.set("TAG", "1.27").set("HOME", "/home/me").set("EMPTY", ""), options)
}

/// The flags of `service create` that a dry run prints.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct Line {
    #[arg(long, default_value = "replicated")]
    mode: String,
    #[arg(long)]
    env_file: Vec<String>,
    #[command(flatten)]
    spec: SpecArgs,
    #[command(flatten)]
    lists: CreateLists,
    #[command(flatten)]
    policies: Policies,
}

/// Asserts that a service's recorded flags produce its spec.
fn assert_flags_give_the_spec(service: &Service) {
    let line = Line::parse_from(&service.flags);
    let new = build::New {
        name: &service.name,
        mode: &line.mode,
        image: &service.image,
        args: &service.command,
    };
    let changes = build::Changes {
        spec: &line.spec,
        policies: &line.policies,
        edits: &line.lists.0,
        ids: &<_>::default(),
    };
    let mut spec = build::create(&new, &changes).unwrap();
    docker_cli::spec::routes::default_order(&mut spec, &line.policies);
    assert_eq!(spec, service.spec);
}

/// Converts files to a stack. In the recorded flags, replaces the project directory with
/// `/srv/shop` and removes the standard stack labels.
fn stack(texts: &[&str]) -> Result<Stack, ComposeError> {
    let (dir, options) = project(texts);
    let mut stack = dir.stack(&options)?;
    stack.services.iter().for_each(assert_flags_give_the_spec);
    let own =
        |flag: &String| flag.starts_with("--mount") || !flag.contains("label=com.docker.stack.");
    let services = stack.services.iter_mut().map(|service| &mut service.flags);
    let networks = stack.networks.iter_mut().map(|network| &mut network.flags);
    for flags in services.chain(networks) {
        flags.retain(own);
        for flag in flags {
            *flag = flag.replace(dir.path().to_str().unwrap(), "/srv/shop");
        }
    }
    Ok(stack)
}

fn flags(text: &str) -> Vec<String> {
    let service = format!("services:\n  web:\n    image: nginx\n{text}");
    let stack = stack(&[&service]).unwrap_or_else(|error| panic!("{error}\n{text}"));
    let flags = stack.services[0].flags.clone();
    let own = |flag: &String| flag != "--network=name=shop_default,alias=web";
    flags.into_iter().filter(own).collect()
}

fn refused(text: &str) -> String {
    stack(&[text]).unwrap_err().to_string()
}

const USUAL: &str = r#"
version: "3.8"
services:
  web:
    image: nginx:${TAG:-latest}
    ports: ["8080:80", 9090]
    depends_on: [db]
    deploy:
      replicas: 3
      update_config: {parallelism: 2, order: start-first}
      resources: {limits: {cpus: 0.50, memory: 64M}}
      placement: {constraints: [node.role == worker], preferences: [spread: node.labels.rack]}
  db:
    image: postgres
    command: postgres -c 'max connections=5'
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/password, DEBUG: }
    secrets: [password]
    volumes: ["data:/var/lib/postgresql/data", "./init:/initdb.d:ro"]
secrets:
  password: {file: password.txt}
volumes: {data: }
"#;

#[test]
fn a_usual_file_becomes_services_on_a_network_of_their_own() {
    let stack = stack(&[USUAL]).unwrap();
    assert_eq!(stack.networks.len(), 1);
    assert_eq!(stack.networks[0].name, "shop_default");
    let [web, db] = &stack.services[..] else {
        panic!("{:?}", stack.services);
    };
    assert_eq!((web.name.as_str(), web.image.as_str()), ("shop_web", "nginx:1.27"));
    assert_eq!(
        web.flags,
        [
            "--publish=8080:80",
            "--publish=9090",
            "--depends-on=shop_db:started",
            "--replicas=3",
            "--update-parallelism=2",
            "--update-order=start-first",
            "--limit-cpu=0.50",
            "--limit-memory=64M",
            "--constraint=node.role == worker",
            "--placement-pref=spread=node.labels.rack",
            "--network=name=shop_default,alias=web",
        ]
    );
    assert_eq!(db.command, ["postgres", "-c", "max connections=5"]);
    assert_eq!(
        db.flags,
        [
            "--env=POSTGRES_PASSWORD_FILE=/run/secrets/password",
            "--env=DEBUG",
            "--secret=source=shop_password,target=password",
            "--mount=type=volume,source=shop_data,volume-label=com.docker.stack.namespace=shop,\
             target=/var/lib/postgresql/data",
            "--mount=type=bind,source=/srv/shop/init,target=/initdb.d,readonly=true",
            "--network=name=shop_default,alias=db",
        ]
    );
    assert_eq!(stack.files[0].data, b"hunter2");
}

#[test]
fn prints_equivalent_commands() {
    let (dir, options) = project(&[&USUAL.replace("TAG", "UNSET")]);
    let commands = dir.stack(&options).unwrap().commands(&[]);
    let path = dir.path().display().to_string();
    let label = "--label=com.docker.stack.namespace=shop";
    assert_eq!(commands[0], format!("swarmctl network create {label} shop_default"));
    assert_eq!(
        commands[1],
        format!("swarmctl secret create {label} shop_password {path}/password.txt")
    );
    assert!(commands[2].contains("'--constraint=node.role == worker'"));
    assert!(commands[2].contains(&format!("{label} --label=com.docker.stack.image=nginx:latest")));
    assert!(commands[3].ends_with("--name=shop_db postgres postgres -c 'max connections=5'"));
}

#[test]
fn the_command_of_a_service_without_a_network_says_so() {
    let stack = stack(&["services: {web: {image: nginx, network_mode: none}}"]).unwrap();
    assert_eq!(stack.services[0].flags, ["--network=none"]);
}

#[test]
fn external_objects_keep_their_names_and_are_not_created() {
    let stack = stack(&[r"
services:
  web:
    image: nginx
    networks: {front: {aliases: [www]}, back: , shared: }
    configs: [{source: site, target: /etc/site, mode: 0440}]
networks:
  front: {internal: true, attachable: true, ipam: {config: [{subnet: 10.9.0.0/24}]}}
  back: {name: backbone}
  shared: {external: true}
  unused: {}
configs:
  site: {external: true, name: site-2}
"])
    .unwrap();
    let names: Vec<_> = stack.networks.iter().map(|n| n.name.as_str()).collect();
    assert_eq!(names, ["shop_front", "backbone"]);
    assert_eq!(stack.networks[0].flags, ["--internal", "--attachable", "--subnet=10.9.0.0/24"]);
    assert!(stack.files.is_empty());
    assert_eq!(
        stack.services[0].flags,
        [
            "--network=name=shop_front,alias=web,alias=www",
            "--network=name=backbone,alias=web",
            "--network=name=shared,alias=web",
            "--config=source=site-2,mode=0440,target=/etc/site",
        ]
    );
}

#[test]
fn each_key_of_a_service_has_its_flags() {
    for (text, expected) in [
        ("    entrypoint: [sh, -c, \"a 'b'\"]", r"--entrypoint='sh' '-c' 'a '\''b'\'''"),
        ("    healthcheck: {test: [CMD, pg_isready, -q]}", "--health-exec='pg_isready' '-q'"),
        ("    healthcheck: {test: [CMD-SHELL, a || b]}", "--health-cmd=a || b"),
        ("    healthcheck: {interval: 5s, disable: true}", "--no-healthcheck"),
        ("    healthcheck: {test: [NONE], interval: 5s}", "--no-healthcheck"),
        ("    restart: on-failure", "--restart-condition=on-failure"),
        ("    credential_spec: {file: a.json}", "--credential-spec=file://a.json"),
        ("    healthcheck: {start_period: 5s}", "--health-start-period=5s"),
        ("    ulimits: {nofile: {soft: 10, hard: 20}}", "--ulimit=nofile=10:20"),
        ("    ulimits: {nproc: 65535}", "--ulimit=nproc=65535"),
        ("    extra_hosts: {db: 10.0.0.1}", "--host=db:10.0.0.1"),
        ("    extra_hosts: [\"db:10.0.0.1\"]", "--host=db:10.0.0.1"),
        ("    labels: {a: b}", "--container-label=a=b"),
        ("    deploy: {labels: [a=b]}", "--label=a=b"),
        ("    deploy: {restart_policy: {max_attempts: 3}}", "--restart-max-attempts=3"),
        ("    deploy: {endpoint_mode: dnsrr}", "--endpoint-mode=dnsrr"),
        ("    stop_grace_period: 1m30s", "--stop-grace-period=1m30s"),
        ("    tmpfs: /run", "--mount=type=tmpfs,target=/run"),
        (
            "    tmpfs: [\"/run:size=64m,mode=700\"]",
            "--mount=type=tmpfs,target=/run,tmpfs-size=64m,tmpfs-mode=700",
        ),
        ("    volumes: [/data]", "--mount=type=volume,target=/data"),
        ("    env_file: web.env", "--env-file=/srv/shop/web.env"),
        ("    logging: {driver: local}", "--log-driver=local"),
        (
            "    ports: [{target: 80, published: 8080, mode: host}]",
            "--publish=target=80,published=8080,mode=host",
        ),
        (
            "    volumes: [{type: tmpfs, target: /run, tmpfs: {size: 1000}}]",
            "--mount=type=tmpfs,target=/run,tmpfs-size=1000",
        ),
    ] {
        assert_eq!(flags(text), [expected], "{text}");
    }
}

#[test]
fn interpolates_defaults_and_required_variables() {
    let image = |text: &str| {
        let file = format!("services: {{web: {{image: \"{text}\"}}}}");
        stack(&[&file]).map(|stack| stack.services[0].image.clone())
    };
    assert_eq!(image("a:$TAG").unwrap(), "a:1.27");
    assert_eq!(image("a:${NONE-x${TAG}}").unwrap(), "a:x1.27");
    assert_eq!(image("a${EMPTY-x}").unwrap(), "a");
    assert_eq!(image("a${EMPTY:-x}").unwrap(), "ax");
    assert_eq!(image("a${TAG:+x}$$").unwrap(), "ax$");
    let missing = image("${NONE:?say which}").unwrap_err().to_string();
    assert_eq!(missing, "0.yml:1: services.web.image: variable NONE: say which");
    assert!(image("$2y").is_err() && image("${TAG").is_err() && image("${TAG!}").is_err());
}

#[test]
fn later_files_add_to_earlier_ones_and_override_them() {
    let first = "x-common: &common {tty: true, user: a}\n\
                 services: {web: {<<: *common, image: a, command: [a, b], cap_add: [KILL]}}";
    let second = "services: {web: {image: b, command: [c], cap_add: [CHOWN]}}";
    let stack = stack(&[first, second]).unwrap();
    let web = &stack.services[0];
    assert_eq!((web.image.as_str(), &web.command[..]), ("b", &["c".to_owned()][..]));
    let expected = ["--tty=true", "--user=a", "--cap-add=KILL", "--cap-add=CHOWN"];
    assert_eq!(web.flags[..4], expected);
}

#[test]
fn merges_list_and_mapping_syntax() {
    let first = "services: {web: {image: a, environment: [A=1, B=2], volumes: [/x:/data, /y:/z],
                 networks: [default], dns: 1.1.1.1, logging: {driver: syslog, options: {tag: a}}}}";
    let second = "services: {web: {environment: {A: 3}, volumes: ['/v:/data:ro'],
                  networks: {default: {aliases: [www]}}, dns: [9.9.9.9],
                  logging: {driver: local}}}";
    assert_eq!(
        stack(&[first, second]).unwrap().services[0].flags,
        [
            "--env=A=3",
            "--env=B=2",
            "--mount=type=bind,source=/y,target=/z",
            "--mount=type=bind,source=/v,target=/data,readonly=true",
            "--network=name=shop_default,alias=web,alias=www",
            "--dns=1.1.1.1",
            "--dns=9.9.9.9",
            "--log-driver=local",
        ]
    );
}

#[test]
fn later_file_replaces_ports_and_secrets_by_identity() {
    let first =
        "services: {web: {image: a, ports: ['80:80', '443:443', '53:53/udp'], secrets: [pw]}}
secrets: {pw: {external: true}}";
    let second = "services: {web: {image: a, secrets: [{source: pw, target: db}],
                  ports: [{target: 8080, published: 80}, '0.0.0.0:443:8443', '53:53']}}";
    assert_eq!(
        stack(&[first, second]).unwrap().services[0].flags[..5],
        [
            "--publish=53:53/udp",
            "--publish=target=8080,published=80",
            "--publish=443:8443",
            "--publish=53:53",
            "--secret=source=pw,target=db",
        ]
    );
}

#[test]
fn files_of_other_tools_and_editors_are_read() {
    // A bracket under its key, a byte order mark, comments in a command.
    let file = "\u{feff}services:
  web:
    image: a
    healthcheck:
      test: [
        \"CMD-SHELL\",
        \"true\"
      ]
    command: |
      --one
      # --two
      --three
    entrypoint: [
      \"run\"
    ]
";
    let stack = stack(&[file]).unwrap();
    let web = &stack.services[0];
    assert_eq!(web.command, ["--one", "--three"]);
    assert_eq!(web.flags[..2], ["--health-cmd=true", "--entrypoint='run'"]);
}

#[test]
fn unset_variable_omits_the_key_or_fails() {
    let file = "services:
  web: {image: a, networks: {n: }, hostname: \"$NONE\", deploy: {replicas: \"$NONE\"}}
networks: {n: {name: \"$NONE\"}}";
    let stack = stack(&[file]).unwrap();
    assert_eq!(stack.services[0].flags, ["--network=name=shop_n,alias=web"]);
    let service = |text: &str| refused(&format!("services: {{web: {{image: a, {text}}}}}"));
    assert!(service("volumes: ['$NONE:/data']").contains("is not [SOURCE:]TARGET"));
    let bind = "volumes: [{type: bind, source: '$NONE', target: /data}]";
    assert!(service(bind).contains("a bind needs a source"));
    assert!(refused("services: {web: {image: 'a:$NONE'}}").contains("has an empty tag"));
}

#[test]
fn modes_of_files_are_octal_however_they_are_written() {
    for (mode, octal) in [("0440", "0440"), ("0o440", "440"), ("288", "440"), ("'440'", "440")] {
        let file = format!(
            "services: {{web: {{image: a, secrets: [{{source: s, mode: {mode}}}]}}}}\n\
             secrets: {{s: {{external: true}}}}"
        );
        let flag = format!("--secret=source=s,mode={octal},target=s");
        assert_eq!(stack(&[&file]).unwrap().services[0].flags[0], flag);
    }
}

#[test]
fn depends_on_skips_missing_services_and_implies_jobs() {
    let needs = |what: &str, job: &str| {
        let file =
            format!("services: {{web: {{image: a, depends_on: {what}}}, job: {{image: a{job}}}}}");
        let flags = stack(&[&file]).map(|stack| stack.services[0].flags[0].clone());
        flags.unwrap_or_else(|error| error.to_string())
    };
    let ended = "{job: {condition: service_completed_successfully}}";
    assert_eq!(needs(ended, ", deploy: {mode: replicated-job}"), "--depends-on=shop_job:completed");
    assert_eq!(needs("[job]", ""), "--depends-on=shop_job:started");
    assert_eq!(needs(ended, ""), "--depends-on=shop_job:completed");
    assert!(needs("{other: {required: false}}", "").starts_with("--network"));
}

#[test]
fn errors_have_a_path_and_ignored_keys_are_listed() {
    let service = |text: &str| refused(&format!("services: {{web: {{image: a, {text}}}}}"));
    assert_eq!(service("imge: b"), "0.yml:1: services.web.imge: unknown key");
    assert_eq!(
        service("networks: [x]"),
        "0.yml:1: services.web.networks[0]: network \"x\" is not declared under networks"
    );
    assert!(service("volumes: [x:/a]").contains("volume \"x\" is not declared"));
    assert!(service("deploy: {replicas: [1]}").contains("expected a single value"));
    assert!(refused("services: {web: {build: .}}").contains("an image is required"));
    assert!(refused("a: [").contains("not YAML"));
    assert!(refused("a: 1\nb: 1\na: 2").starts_with("0.yml:3: not YAML: the key a appears twice"));
    assert!(refused(&"[".repeat(100_000)).contains("not YAML"));
    let deep = "[".repeat(100) + &"]".repeat(100);
    assert!(refused(&deep).contains("too many levels"));
    let nested = (1..40).fold("a0: &a0 []\n".to_owned(), |text, n| {
        text + &format!("a{n}: &a{n} [[[*a{}]]]\n", n - 1)
    });
    assert!(refused(&nested).contains("too much is repeated"));
    assert!(refused("a: !other null").contains("!other is not supported"));
    let file = "services: {web: {image: a, build: ., links: [web, cache], depends_on: [broker]}}";
    let expected = [
        "services.web.build",
        "services.web.links (this stack has no cache)",
        "services.web.depends_on[0] (this stack has no broker)",
    ];
    assert_eq!(stack(&[file]).unwrap().ignored, expected);
}

#[test]
fn rejects_ports_on_unsupported_addresses() {
    for port in ["'[::1]:80:80/udp'", "'[fe80::1]:80-81:80-81'", "{target: 80, host_ip: '::1'}"] {
        let said = refused(&format!("services: {{a: {{image: a, ports: [{port}]}}}}"));
        assert!(said.contains("cannot be published on"), "{said}");
    }
}

#[test]
fn accepts_dockers_syntax_with_the_same_meaning() {
    for (text, expected) in [
        ("stdin_open: yes", "--stdin-open=true"),
        ("ports: ['127.0.0.1:80:80']", "--publish=127.0.0.1:80:80"),
        ("ports: [{target: 80, host_ip: 127.0.0.1}]", "--publish=target=80,host_ip=127.0.0.1"),
        ("ports: ['10.0.0.5:80:80']", "--publish=10.0.0.5:80:80"),
        (
            "ports: [{target: 80, x-interface: eth1, x-constraints: [node.role==worker]}]",
            "--publish=target=80,interface=eth1,constraint=node.role==worker",
        ),
        ("pids_limit: 9", "--limit-pids=9"),
        ("logging: {options: {tag: a}}", "--log-driver= --log-opt=tag=a"),
        ("volumes: ['~/a:/a']", "--mount=type=bind,source=/home/me/a,target=/a"),
        ("environment: ['END=a$']", "--env=END=a$"),
        (
            "deploy: {mode: global-job, x-job-deadline: 1m30s}",
            "--mode=global-job --job-deadline=1m30s",
        ),
        ("deploy: {mode: global-job, x-schedule: '@daily'}", "--mode=global-job --schedule=@daily"),
        (
            "deploy: {mode: global-job, x-schedule: {cron: a, missed: skip}}",
            "--mode=global-job --schedule=a --schedule-missed=skip",
        ),
    ] {
        assert_eq!(flags(&format!("    {text}")).join(" "), expected);
    }
}

#[test]
fn reports_unset_variables_and_limits_nesting() {
    let (dir, options) = project(&["a: $A ${B} ${C:-c} ${D:+d}"]);
    assert_eq!(dir.load(&options).unwrap().unset, ["A", "B"]);
    let deep = format!("a: {}{}", "${A:-".repeat(20_000), "}".repeat(20_000));
    assert!(refused(&deep).ends_with("too many levels of braces"));
}

#[test]
fn syntax_error_points_out_a_no_break_space() {
    let said = refused("services:\n  a:\n    image:\u{a0}a\n    tty: true");
    assert!(said.contains("line 3 has a no-break space"), "{said}");
}

#[test]
fn ignores_unknown_volume_options_and_rejects_windows_paths() {
    let file = |mount| format!("services: {{a: {{image: a, volumes: ['{mount}']}}}}");
    let read = stack(&[&file("/a:/b:ro,rslave,/c")]).unwrap();
    assert_eq!(read.ignored, ["services.a.volumes[0]:/c"]);
    let mount = "--mount=type=bind,source=/a,target=/b,readonly=true,bind-propagation=rslave";
    assert!(read.services[0].flags.contains(&mount.to_owned()));
    assert!(refused(&file(r"/a:C:\b")).contains("a path of Windows"));
}

#[test]
fn a_dollar_in_a_default_is_text_unless_the_default_can_be_expanded() {
    for (written, value) in [
        ("${USERS:-admin:$2y$05$abcdefgh}", "admin:$2y$05$abcdefgh"),
        ("${PASSWORD-pa$word}", "pa$word"),
        ("${TAG:-$1}", "1.27"),
        ("${NONE:-$HOME/a$$}", "/home/me/a$"),
        ("${NONE:-${TAG}}", "1.27"),
    ] {
        assert_eq!(flags(&format!("    user: '{written}'")), [format!("--user={value}")]);
    }
    let Err(ComposeError::Invalid(problem)) = stack(&["a: b\nc: https://example.com/${1}"]) else {
        panic!("a group of a regular expression was taken for a variable");
    };
    assert_eq!(problem.to_string(), "0.yml:2: c: ${1} is not a valid variable");
    assert!(problem.hint.unwrap().contains("$$"));
}

#[test]
fn routes_become_labels_and_a_stateless_service_updates_start_first() {
    let spec = |keys: &str| {
        let file = format!("services: {{web: {{image: a, {keys}}}}}\nvolumes: {{data: }}");
        stack(&[&file]).ok().map(|s| s.services[0].spec.clone())
    };
    let routes = "x-routes: [A.test:80, {host: a.test, path: /api, port: 81, strip: true}]";
    let routed = spec(routes).unwrap();
    let labels = routed.annotations.unwrap().labels;
    assert_eq!(labels["swarm.route.a.test"], "host=a.test,port=80");
    assert_eq!(labels["swarm.route.a.test/api"], "host=a.test,path=/api,port=81,strip=true");
    assert_eq!(routed.update.unwrap().order().as_str_name(), "START_FIRST");
    assert_eq!(spec(&format!("{routes}, volumes: ['data:/d']")).unwrap().update, None);
    assert_eq!(spec(&format!("{routes}, x-scale: {{max: 3}}")), None);
    let keys = "x-routes: [{host: a.test, port: 80, weight: 1, sticky: true}], \
        x-scale: {min: 0, max: 3, cpu: 0.5}, \
        deploy: {update_config: {x-canary: 2, x-first-start-deadline: 1m, \
          x-rollback-on-errors: 5%}}";
    let labels = spec(keys).unwrap().annotations.unwrap().labels;
    assert!(labels["swarm.route.a.test"].ends_with("weight=1,sticky=true"));
    assert_eq!(labels["swarm.strategy.autoscale"], "min=0,max=3,cpu=0.5");
    assert_eq!(labels["swarm.update.first-start-deadline"], "60000ms");
    assert_eq!(labels["swarm.update.canary"], "2");
    assert_eq!(labels["swarm.update.rollback-on-errors"], "5%");
    assert!(spec("x-scale: {of: another tool}").is_some());

    for (value, is_on, is_required) in [("required", "true", true), ("no", "false", false)] {
        let keys = format!("deploy: {{update_config: {{x-snapshot: {value}}}}}");
        let labels = spec(&keys).unwrap().annotations.unwrap().labels;
        assert_eq!(labels["swarm.update.snapshot"], is_on);
        assert_eq!(labels.contains_key("swarm.update.snapshot-required"), is_required);
    }
}

#[test]
fn the_backup_of_a_volume_becomes_labels_of_its_mounts() {
    let flags = |backup: &str| {
        let services = "services: {db: {image: a, volumes: ['data:/data']}}";
        let file = format!("{services}\nvolumes: {{data: {{x-backup: {backup}}}}}");
        stack(&[&file]).ok().map(|s| s.services[0].flags.join(" "))
    };
    assert!(flags("offsite").unwrap().contains("backup.to=offsite"));
    let full = flags("{to: s3, keep: {daily: 7, weekly: 4}, max-pause: 1m, service: db}").unwrap();
    for label in ["keep=daily=7,weekly=4", "max-pause=60s", "service=shop_db"] {
        assert!(full.contains(&format!("swarm.volume.backup.{label}")), "{full}");
    }
    assert_eq!(flags("{to: s3, corn: '@daily'}"), None);
    assert_eq!(flags("{cron: '@daily'}"), None);
}

#[test]
fn volumes_from_is_refused_if_it_would_share_nothing() {
    let file = "services: {db: {image: postgres}, dump: {image: a, volumes_from: [db]}}";

    let refusal = stack(&[file]).unwrap_err().to_string();
    assert!(refusal.contains("only the image of db declares"), "{refusal}");
}

#[test]
fn accepts_keys_that_earlier_releases_rejected() {
    let file = "
services:
  base: {image: a, profiles: [never], user: me, volumes: ['data:/data', 'data:/data']}
  web.app: {extends: base, profiles: !reset [], scale: 2, networks: [in.side],
            depends_on: {migrate: {condition: service_completed_successfully}}}
  migrate: {image: a, volumes_from: ['base:ro']}
volumes: {data: {external: true, x-pin: false, x-exclusive: true}}
networks:
  in.side: {driver: bridge, enable_ipv6: true,
            ipam: {config: [{subnet: 10.9.0.0/24}, {subnet: 'fd00::/64'}]}}";
    let stack = stack(&[file]).unwrap();
    let mount = "--mount=type=volume,source=data,volume-label=swarm.volume.external=true,\
                 volume-label=swarm.volume.pin=false,volume-label=swarm.volume.exclusive=true,\
                 target=/data";
    let [web, migrate] = &stack.services[..] else {
        panic!("{:?}", stack.services);
    };
    assert_eq!(web.name, "shop_web-app");
    let network = "--network=name=shop_in-side,alias=web.app";
    assert_eq!(
        web.flags,
        ["--user=me", mount, "--replicas=2", network, "--depends-on=shop_migrate:completed"]
    );
    let read_only = format!("{mount},readonly=true");
    assert_eq!(
        migrate.flags[1..],
        [&read_only, "--mode=replicated-job", "--restart-condition=none"]
    );
    let flags = ["--ipv6", "--subnet=10.9.0.0/24", "--subnet=fd00::/64"];
    assert_eq!(stack.networks[1].flags, flags);
    assert!(stack.declared.contains("shop_base"));
}

#[test]
fn a_compose_file_can_encrypt_a_network() {
    let file = "services: {a: {image: a}}\nnetworks: {default: {driver_opts: {encrypted: ''}}}";
    assert_eq!(stack(&[file]).unwrap().networks[0].flags, ["--opt=encrypted="]);
}

#[test]
fn reports_dialect_differences_without_their_values() {
    let differences = |files: &[(&str, &str)]| {
        let dir = Dir::with(files);
        let options = Options {
            dialect: Dialect::Stack,
            name: Some("shop".to_owned()),
            ..Options::default()
        };
        dir.load(&options).unwrap().differences(&dir.host(), &options).join("\n")
    };
    let file = "services: {a: {image: a, env_file: a.env, environment: ['PW=${PW:-changeme}']}}";
    let said =
        differences(&[("compose.yaml", file), (".env", "PW=hunter2"), ("a.env", "A='1'\nB=2")]);
    assert!(said.starts_with(".env is not read"), "{said}");
    assert!(
        said.ends_with("values: services.a.environment.A, services.a.environment.PW"),
        "{said}"
    );
    let said = differences(&[("compose.yaml", USUAL), ("compose.override.yaml", "")]);
    assert!(said.starts_with("compose.override.yaml is not read"), "{said}");
    assert_eq!(differences(&[("compose.yaml", USUAL), (".env", "UNUSED=1")]), "");
}
