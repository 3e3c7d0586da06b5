//! Files that people write, and what they mean.

use std::path::Path;

use crate::{ComposeError, Source, Stack, read};

fn stack(texts: &[&str]) -> Result<Stack, ComposeError> {
    let texts: Vec<_> = texts.iter().map(|text| (*text).to_owned()).collect();
    let lookup = |name: &str| match name {
        "TAG" => Some("1.27".to_owned()),
        "HOME" => Some("/home/me".to_owned()),
        "EMPTY" => Some(String::new()),
        _ => None,
    };
    let mut stack = Stack::of(&read(&texts, &lookup)?, "shop", Path::new("/srv/shop"))?;
    // Those that every part has, which one test is about.
    let own =
        |flag: &String| flag.starts_with("--mount") || !flag.contains("label=com.docker.stack.");
    let services = stack.services.iter_mut().map(|service| &mut service.flags);
    let networks = stack.networks.iter_mut().map(|network| &mut network.flags);
    services.chain(networks).for_each(|flags| flags.retain(own));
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
    assert_eq!(
        (web.name.as_str(), web.image.as_str()),
        ("shop_web", "nginx:1.27")
    );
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
    let file = Path::new("/srv/shop/password.txt").to_owned();
    assert_eq!(stack.secrets[0].source, Source::File(file));
}

#[test]
fn the_same_can_be_done_by_hand() {
    let texts = [USUAL.to_owned()];
    let document = read(&texts, &|_| None).unwrap();
    let stack = Stack::of(&document, "shop", Path::new("/srv/shop")).unwrap();
    let commands = stack.commands();
    let label = "--label=com.docker.stack.namespace=shop";
    assert_eq!(
        commands[0],
        format!("swarmctl network create {label} shop_default")
    );
    assert_eq!(
        commands[1],
        format!("swarmctl secret create {label} shop_password /srv/shop/password.txt")
    );
    assert!(commands[2].contains("'--constraint=node.role == worker'"));
    assert!(commands[2].contains(&format!(
        "{label} --label=com.docker.stack.image=nginx:latest"
    )));
    assert!(commands[3].ends_with("--name=shop_db postgres postgres -c 'max connections=5'"));
}

#[test]
fn what_is_somebody_elses_keeps_its_name_and_is_not_made() {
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
    assert_eq!(
        stack.networks[0].flags,
        ["--internal", "--attachable", "--subnet=10.9.0.0/24"]
    );
    assert!(stack.configs.is_empty());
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
        (
            "    entrypoint: [sh, -c, \"a 'b'\"]",
            r"--entrypoint='sh' '-c' 'a '\''b'\'''",
        ),
        (
            "    healthcheck: {test: [CMD, pg_isready, -q]}",
            "--health-exec='pg_isready' '-q'",
        ),
        (
            "    healthcheck: {test: [CMD-SHELL, a || b]}",
            "--health-cmd=a || b",
        ),
        (
            "    healthcheck: {interval: 5s, disable: true}",
            "--no-healthcheck",
        ),
        (
            "    healthcheck: {test: [NONE], interval: 5s}",
            "--no-healthcheck",
        ),
        ("    restart: on-failure", "--restart-condition=on-failure"),
        (
            "    credential_spec: {file: a.json}",
            "--credential-spec=file://a.json",
        ),
        (
            "    healthcheck: {start_period: 5s}",
            "--health-start-period=5s",
        ),
        (
            "    ulimits: {nofile: {soft: 10, hard: 20}}",
            "--ulimit=nofile=10:20",
        ),
        ("    ulimits: {nproc: 65535}", "--ulimit=nproc=65535"),
        ("    extra_hosts: {db: 10.0.0.1}", "--host=db:10.0.0.1"),
        ("    extra_hosts: [\"db:10.0.0.1\"]", "--host=db:10.0.0.1"),
        ("    labels: {a: b}", "--container-label=a=b"),
        ("    deploy: {labels: [a=b]}", "--label=a=b"),
        (
            "    deploy: {restart_policy: {max_attempts: 3}}",
            "--restart-max-attempts=3",
        ),
        (
            "    deploy: {endpoint_mode: dnsrr}",
            "--endpoint-mode=dnsrr",
        ),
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
fn variables_say_what_happens_when_they_are_missing() {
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
    assert_eq!(missing, "services.web.image: variable NONE: say which");
    assert!(image("$2y").is_err() && image("${TAG").is_err() && image("${TAG!}").is_err());
}

#[test]
fn later_files_add_to_earlier_ones_and_override_them() {
    let first = "x-common: &common {tty: true, user: a}\n\
                 services: {web: {<<: *common, image: a, command: [a, b], cap_add: [KILL]}}";
    let second = "services: {web: {image: b, command: [c], cap_add: [CHOWN]}}";
    let stack = stack(&[first, second]).unwrap();
    let web = &stack.services[0];
    assert_eq!(
        (web.image.as_str(), &web.command[..]),
        ("b", &["c".to_owned()][..])
    );
    let expected = [
        "--tty=true",
        "--user=a",
        "--cap-add=KILL",
        "--cap-add=CHOWN",
    ];
    assert_eq!(web.flags[..4], expected);
}

#[test]
fn what_may_be_written_in_two_ways_is_merged_in_both() {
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
fn a_later_file_replaces_ports_and_secrets_by_what_they_are_for() {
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
fn a_variable_that_is_not_set_is_as_if_nothing_were_said_or_refused() {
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
    for (mode, octal) in [
        ("0440", "0440"),
        ("0o440", "440"),
        ("288", "440"),
        ("'440'", "440"),
    ] {
        let file = format!(
            "services: {{web: {{image: a, secrets: [{{source: s, mode: {mode}}}]}}}}\n\
             secrets: {{s: {{external: true}}}}"
        );
        let flag = format!("--secret=source=s,mode={octal},target=s");
        assert_eq!(stack(&[&file]).unwrap().services[0].flags[0], flag);
    }
}

#[test]
fn a_service_waits_for_others_that_there_are_and_that_end_if_it_waits_for_that() {
    let needs = |what: &str, job: &str| {
        let file =
            format!("services: {{web: {{image: a, depends_on: {what}}}, job: {{image: a{job}}}}}");
        let flags = stack(&[&file]).map(|stack| stack.services[0].flags[0].clone());
        flags.unwrap_or_else(|error| error.to_string())
    };
    let ended = "{job: {condition: service_completed_successfully}}";
    assert_eq!(
        needs(ended, ", deploy: {mode: replicated-job}"),
        "--depends-on=shop_job:completed"
    );
    assert_eq!(needs("[job]", ""), "--depends-on=shop_job:started");
    assert!(needs(ended, "").contains("job is started again whenever it ends"));
    assert!(needs("{other: {required: false}}", "").starts_with("--network"));
}

#[test]
fn mistakes_are_told_with_their_path_and_what_is_of_no_use_is_listed() {
    let service = |text: &str| refused(&format!("services: {{web: {{image: a, {text}}}}}"));
    assert_eq!(service("imge: b"), "services.web.imge: unknown key");
    assert_eq!(
        service("networks: [x]"),
        "services.web.networks[0]: network \"x\" is not declared under networks"
    );
    assert!(service("volumes: [x:/a]").contains("volume \"x\" is not declared"));
    assert!(service("deploy: {replicas: [1]}").contains("expected a single value"));
    assert!(refused("services: {web: {build: .}}").contains("an image is required"));
    assert!(refused("a: [").starts_with("not YAML"));
    assert!(refused("a: 1\nb: 1\na: 2").contains("a stands twice at line 3"));
    assert!(refused(&"[".repeat(100_000)).starts_with("not YAML"));
    let deep = "[".repeat(100) + &"]".repeat(100);
    assert!(refused(&deep).contains("too many levels at line 1"));
    let nested = (1..40).fold("a0: &a0 []\n".to_owned(), |text, n| {
        text + &format!("a{n}: &a{n} [[[*a{}]]]\n", n - 1)
    });
    assert!(refused(&nested).contains("too much is repeated"));
    assert!(refused("a: !reset null").contains("!reset is not supported"));
    let file = "services: {web: {image: a, build: ., mem_limit: 1g, depends_on: [broker]}}";
    let expected = [
        "services.web.build",
        "services.web.mem_limit (use deploy.resources.limits.memory)",
        "services.web.depends_on[0] (this stack has no broker)",
    ];
    assert_eq!(stack(&[file]).unwrap().ignored, expected);
}

#[test]
fn a_port_that_is_bound_to_one_address_is_not_opened_on_all() {
    for port in [
        "'[::1]:80:80/udp'",
        "'10.0.0.5:80-81:80-81'",
        "{target: 80, host_ip: 10.0.0.5}",
    ] {
        let said = refused(&format!("services: {{a: {{image: a, ports: [{port}]}}}}"));
        assert!(said.contains("alone; use 127.0.0.1"), "{said}");
    }
}

#[test]
fn what_docker_takes_means_the_same() {
    for (text, expected) in [
        ("stdin_open: yes", "--stdin-open=true"),
        ("ports: ['127.0.0.1:80:80']", "--publish=127.0.0.1:80:80"),
        (
            "ports: [{target: 80, host_ip: 127.0.0.1}]",
            "--publish=target=80,host_ip=127.0.0.1",
        ),
        ("pids_limit: 9", "--limit-pids=9"),
        (
            "logging: {options: {tag: a}}",
            "--log-driver= --log-opt=tag=a",
        ),
        (
            "volumes: ['~/a:/a']",
            "--mount=type=bind,source=/home/me/a,target=/a",
        ),
        ("environment: ['END=a$']", "--env=END=a$"),
        ("deploy: {x-schedule: '@daily'}", "--schedule=@daily"),
        (
            "deploy: {x-schedule: {cron: a, missed: skip}}",
            "--schedule=a --schedule-missed=skip",
        ),
    ] {
        assert_eq!(flags(&format!("    {text}")).join(" "), expected);
    }
}

#[test]
fn variables_without_value_or_default_are_named_and_nesting_is_bounded() {
    let document = read(&["a: $A ${B} ${C:-c} ${D:+d}".into()], &|_| None).unwrap();
    assert_eq!(document.unset, ["A", "B"]);
    let deep = format!("a: {}{}", "${A:-".repeat(20_000), "}".repeat(20_000));
    assert!(refused(&deep).ends_with("too many levels of braces"));
}

#[test]
fn a_no_break_space_from_a_web_page_is_named() {
    let said = refused("services:\n  a:\n    image:\u{a0}a\n    tty: true");
    assert!(said.contains("line 3 has a no-break space"), "{said}");
}

#[test]
fn options_of_a_volume_that_mean_nothing_are_noted_and_paths_of_windows_refused() {
    let file = |mount| format!("services: {{a: {{image: a, volumes: ['{mount}']}}}}");
    let read = stack(&[&file("/a:/b:ro,rslave,/c")]).unwrap();
    assert_eq!(read.ignored, ["services.a.volumes[0]:/c"]);
    let mount = "--mount=type=bind,source=/a,target=/b,readonly=true,bind-propagation=rslave";
    assert!(read.services[0].flags.contains(&mount.to_owned()));
    assert!(refused(&file(r"/a:C:\b")).contains("a path of Windows"));
}
