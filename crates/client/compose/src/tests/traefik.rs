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
fn a_middleware_on_an_entry_point_refuses_its_routers_in_both_dialects() {
    let yaml = "entryPoints: {tls: {address: ':8443', http: {middlewares: [sso@file]}}}";
    let toml = "[entryPoints.tls]\naddress = \":8443\"\n[entryPoints.tls.http]\nmiddlewares = [\n";
    for (name, config, cause) in [
        ("traefik.yml", yaml, "sso@file on its entry point"),
        ("traefik.toml", toml, "on its entry point \"tls\""),
        ("traefik.yml", "{", "cannot be read"),
        (
            "traefik.toml",
            "[entryPoints]\ntls = { address = ':8443', http.middlewares = ['sso'] }",
            "cannot be read",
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
            let refused = dir.load(&options).unwrap().replace_traefik(&dir.host());
            let why = refused.unwrap_err().to_string();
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
    let refused = dir.load(&options).unwrap().replace_traefik(&dir.host());
    let why = refused.unwrap_err().to_string();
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
        ("deploy: {replicas: 0}", true),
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
