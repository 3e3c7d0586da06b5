//! Middleware in `x-routes`, and files that were written for Traefik.

use super::*;

const APP: &str = "
  web:
    image: web
    depends_on: [proxy]
    labels:
      traefik.enable: true
      traefik.http.routers.web.rule: Host(`a.test`)
      traefik.http.routers.web.entrypoints: tls
      traefik.http.routers.web.middlewares: safe
      traefik.http.middlewares.safe.headers.customResponseHeaders.Cache-Control: private, no-store
      traefik.http.middlewares.safe.headers.frameDeny: true
      traefik.http.middlewares.safe.headers.stsSeconds: 60
      traefik.http.middlewares.safe.headers.stsPreload: true
    expose: [8000]
";

fn routes(stack: &Stack, at: usize) -> Vec<String> {
    let labels = &stack.services[at].spec.annotations.as_ref().unwrap().labels;
    let routes = labels.iter().filter(|(key, _)| key.starts_with("swarm.route."));
    routes.map(|(_, text)| text.clone()).collect()
}

fn with_proxy(name: &str, config: &str) -> Dir {
    let file = format!(
        "services:\n  proxy:\n    image: traefik:v3\n    ports: ['443:8443']\n    \
         volumes: ['./{name}:/etc/traefik/{name}:ro']{APP}"
    );
    Dir::with(&[("compose.yaml", &file), (name, config)])
}

fn first_refusal(dir: &Dir, options: &Options) -> String {
    dir.load(options).unwrap().translate_traefik(&dir.host()).unwrap().remove(0).why
}

#[test]
fn a_mapping_keeps_the_order_of_its_middleware_and_takes_lists() {
    let file = "services:\n  web:\n    image: web\n    x-routes:
      - host: a.test
        port: 80
        rate-limit: 5/s
        allow: [10.0.0.0/8, '::1']
        compress: false
        deny: 'False'
        hsts:
        request-header: {X-Gone: , X-Set: 'a, b'}
        response-header:
          - X-One: 1
          - 'X-Two: 2'";
    let stack = Dir::with(&[("compose.yaml", file)]).stack(&Options::default());
    assert_eq!(
        routes(&stack.unwrap(), 0),
        ["host=a.test,port=80,rate-limit=5/s,allow=10.0.0.0/8 ::1,hsts,request-header=X-Gone:,\
          request-header=\"X-Set: a, b\",response-header=X-One: 1,response-header=X-Two: 2"]
    );
}

#[test]
fn the_printed_translation_can_be_deployed() {
    let dir = with_proxy("traefik.yml", "entryPoints: {tls: {address: ':8443'}}");
    let mut project = dir.load(&Options::default()).unwrap();
    assert_eq!(project.translate_traefik(&dir.host()).unwrap(), []);
    let printed = project.to_yaml();
    assert!(!printed.contains("traefik") && !printed.contains("proxy"), "{printed}");
    dir.write("compose.yaml", printed);
    assert_eq!(
        routes(&dir.stack(&Options::default()).unwrap(), 0),
        ["host=a.test,port=8000,response-header=\"cache-control: private, no-store\",\
          response-header=X-Frame-Options: DENY,hsts=60,hsts.preload=true"]
    );
}

#[test]
fn an_undefined_middleware_on_an_entry_point_refuses_its_routers_in_both_dialects() {
    let yaml = "entryPoints: {tls: {address: ':8443', http: {middlewares: [sso@file]}}}";
    let toml =
        "[entryPoints.tls]\naddress = \":8443\"\n[entryPoints.tls.http]\nmiddlewares = [\n'a']";
    for (name, config, cause) in [
        ("traefik.yml", yaml, "sso@file on its entry point"),
        ("traefik.toml", toml, "on its entry point \"tls\""),
        ("traefik.yml", "{", "cannot be read"),
        (
            "traefik.toml",
            "[entryPoints]\ntls = { address = ':8443', http.middlewares = ['sso'] }",
            "sso on its entry point",
        ),
    ] {
        for dialect in [crate::Dialect::Compose, crate::Dialect::Stack] {
            let dir = with_proxy(name, config);
            let options = Options {
                dialect,
                files: vec!["compose.yaml".into()],
                name: Some("shop".to_owned()),
                ..Options::default()
            };
            let why = first_refusal(&dir, &options);
            assert!(why.contains("router \"web\"") && why.contains(cause), "{why}");
        }
    }
}

#[test]
fn a_middleware_in_the_env_file_of_traefik_refuses_its_routers() {
    let file = format!(
        "services:\n  proxy:\n    image: traefik\n    ports: ['443:443']\n    \
         env_file: proxy.env{APP}"
    );
    let variables =
        "TRAEFIK_ENTRYPOINTS_TLS_ADDRESS=:443\nTRAEFIK_ENTRYPOINTS_TLS_HTTP_MIDDLEWARES=sso";
    let dir = Dir::with(&[("compose.yaml", &file), ("proxy.env", variables)]);
    let options = Options {
        dialect: crate::Dialect::Stack,
        files: vec!["compose.yaml".into()],
        name: Some("shop".to_owned()),
        ..Options::default()
    };
    let why = first_refusal(&dir, &options);
    assert!(why.contains("sso on its entry point"), "{why}");
}

#[test]
fn a_translation_keeps_the_priority_by_which_a_wildcard_protects_a_host() {
    let file = "services:
  web:
    image: web
    labels:
      - traefik.enable=true
      - traefik.http.routers.site.rule=Host(`a.shop.test`)
      - traefik.http.routers.admin.rule=Host(`*.shop.test`) && PathPrefix(`/admin`)
      - traefik.http.routers.admin.middlewares=lan
      - traefik.http.middlewares.lan.ipallowlist.sourcerange=10.0.0.0/8
";
    let dir = Dir::with(&[("compose.yaml", file)]);
    let mut project = dir.load(&Options::default()).unwrap();
    project.translate_traefik(&dir.host()).unwrap();

    let routes = project.model["services"]["web"]["x-routes"].as_array().unwrap();
    assert_eq!(routes.iter().filter(|route| route["priority"].is_number()).count(), 2);
}

#[test]
fn only_a_traefik_that_everyone_reaches_has_its_routers_served() {
    for (key, is_public) in [
        ("expose: [443]", false),
        ("ports: ['80:80', '10.8.0.1:443:443']", false),
        ("ports: ['443:443/udp']", false),
        ("ports: ['443:443']", true),
        ("ports: ['443']", true),
        ("ports: [{target: 443, published: 443, mode: host}]", true),
        ("ports: ['[::]:443-444:443-444']", true),
        ("deploy: {replicas: 0}", false),
        ("deploy: {replicas: 0, labels: [traefik.swarmd.public=tls]}", true),
        ("deploy: {replicas: 0}\n    ports: ['127.0.0.1:443:443']", false),
        ("deploy: {replicas: 0, labels: [traefik.swarmd.public=other]}", false),
        ("network_mode: host", true),
        ("networks: [outside]", true),
        ("labels: [traefik.swarmd.public=tls]", true),
    ] {
        let file = format!(
            "networks: {{outside: {{name: host, external: true}}}}\nservices:\n  proxy:\n    \
             image: traefik\n    command: --entrypoints.tls.address=:443\n    {key}{APP}"
        );
        let dir = Dir::with(&[("compose.yaml", &file)]);
        match dir.load(&Options::default()).unwrap().replace_traefik(&dir.host()) {
            Ok(()) => assert!(is_public, "{key}"),
            Err(why) => {
                assert!(!is_public && why.to_string().contains("be public"), "{key}: {why}")
            }
        }
    }
}

/// Returns a project whose Traefik puts `guard@file` on its entry point, and has one more file.
fn with_dynamic_file(name: &str, content: &str, labels: &str) -> Dir {
    let file = format!(
        "services:
  proxy:
    image: traefik:v3
    ports: ['443:443']
    volumes: ['./conf:/conf']
    labels: [{labels}]
    command:
      - --providers.file.directory=/conf/
      - --serversTransport.insecureSkipVerify=true
      - --entrypoints.tls.address=:443
      - --entrypoints.tls.http.middlewares=guard@file{APP}"
    );
    Dir::with(&[
        ("compose.yaml", &file),
        (
            "conf/a.yml",
            "# {{ a comment\nhttp: {middlewares: {guard: {chain: {middlewares: [In.ner]}}}}",
        ),
        ("conf/empty.yml", "# nothing\n"),
        ("conf/users", "ann:{SHA}GpHWL3ymc5liWkNopqtdSjuqYHM=\r\n"),
        (&format!("conf/more/{name}"), content),
    ])
}

/// Returns the routes of a service as JSON, followed by the warnings.
fn translated(dir: &Dir, service: &str) -> String {
    let mut project = dir.load(&Options::default()).unwrap();
    let problems = project.translate_traefik(&dir.host()).unwrap();
    assert!(problems.is_empty(), "{problems:?}");
    format!("{} {:?}", project.model["services"][service]["x-routes"], project.warnings)
}

#[test]
fn middlewares_come_from_dynamic_files_as_people_save_them() {
    for (name, content, expected) in [
        ("b.toml", "[http.middlewares.'in.ner'.compress]", r#""compress":true"#),
        (
            "b.TOML",
            "\u{feff}[http.middlewares.'in.ner'.ipAllowList]\r\nsourceRange = [\r\n'::1',\r\n]",
            r#""allow":"::1""#,
        ),
        (
            "b.yaml",
            "HTTP: {Middlewares: {in.ner: {basicAuth: {usersFile: /conf/users}}}}",
            r#""basic-auth":"ann:"#,
        ),
    ] {
        let routes = translated(&with_dynamic_file(name, content, ""), "web");
        assert!(routes.contains(expected) && !routes.contains("skipped"), "{routes}");
    }
}

#[test]
fn a_dynamic_file_that_cannot_be_used_is_named() {
    for (name, content, cause) in [
        ("b.yml", "http: [", "/conf/more/b.yml is not valid YAML"),
        ("b.toml", "[http", "/conf/more/b.toml is not valid TOML"),
        ("b.yml", "http: '{{ env \"A\" }}'", "/conf/more/b.yml contains a template"),
        ("b.yml", &"#".repeat(300_000), "larger than 256 KiB"),
        ("b.yml", "http: {middlewares: {in.ner: {plugin: {a: {}}}}}", "of the type plugin"),
        ("b.toml", "[tls.options.default.clientAuth]", "require client certificates"),
        ("b.toml", "[tls.options.default.clientAuth", "require client certificates"),
    ] {
        let why = first_refusal(&with_dynamic_file(name, content, ""), &Options::default());
        assert!(why.contains(cause), "{why}");
    }
}

#[test]
fn the_routers_in_a_dynamic_file_need_consent() {
    const CONSENT: &str = "traefik.swarmd.file-routes=true, traefik.enable=false";
    let content = "http:
  middlewares: {in.ner: {compress: {}}}
  routers: {nas: {rule: 'Host(`nas.test`)', service: nas, tls: {}}}
  services: {nas: {loadBalancer: {servers: [{url: 'https://198.18.0.5:5001/'}]}}}";

    let without = translated(&with_dynamic_file("b.yml", content, ""), "proxy");
    assert!(without.starts_with("null") && without.contains("(nas) are not served"), "{without}");

    let with = translated(&with_dynamic_file("b.yml", content, CONSENT), "proxy");
    assert!(
        with.contains(r#""compress":true,"url":"https://198.18.0.5:5001","url.insecure":true"#),
        "{with}"
    );

    let broken = with_dynamic_file("b.yml", "http: [", CONSENT);
    let refused = broken.load(&Options::default()).unwrap().replace_traefik(&broken.host());
    assert!(refused.unwrap_err().to_string().contains("b.yml is not valid YAML"));
}
