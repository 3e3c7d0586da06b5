//! Requests that dockerd accepts, in forms that the docker command does not send.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use anyhow::Result;
use integration::{Cluster, Docker, Problems, expect_problems, wait_for};
use serde_json::{Value, json};

use crate::support::SOON;

fn formed() -> Result<(Cluster, Docker)> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let api = cluster.docker(0);
    Ok((cluster, api))
}

fn post(api: &Docker, path: &str, body: &Value) -> Result<Value> {
    let (status, answer) = api.http(&format!("POST {path}"), &body.to_string())?;
    assert!(status < 300, "{answer}");
    Ok(answer)
}

fn update(api: &Docker, spec: &Value) -> Result<Value> {
    // The cluster changes the service too, which makes a version stale.
    wait_for("the update to be accepted", SOON, || {
        let version = &api.http("GET /services/web", "")?.1["Version"]["Index"];
        let request = format!("POST /services/web/update?version={version}");
        let (status, answer) = api.http(&request, &spec.to_string())?;
        let is_stale = answer.to_string().contains("update out of sequence");
        assert!(status == 200 || is_stale, "{answer}");
        Ok((status == 200).then_some(()))
    })?;
    Ok(api.http("GET /services/web", "")?.1["Spec"].take())
}

#[test]
fn bytes_after_a_body_are_ignored_and_the_case_of_names_counts() -> Result<()> {
    let (_cluster, api) = formed()?;
    let config = r#"{"Name":"a","Data":"YQ=="} and more"#;
    assert_eq!(api.http("POST /configs/create", config)?.0, 201);
    assert_eq!(api.http("DELETE /configs/A", "")?.0, 404);
    Ok(())
}

#[test]
fn a_spec_is_shown_so_that_every_client_can_send_it_back() -> Result<()> {
    let (_cluster, api) = formed()?;
    let options = json!({"com.docker.network.driver.overlay.vxlanid_list": "5000"});
    let network = json!({"Name": "front", "Driver": "overlay", "Options": options});
    let response = post(&api, "/networks/create", &network)?;
    assert!(response["Warning"].to_string().contains("vxlanid_list"));
    assert_eq!(api.http("POST /networks/create", r#"{"Name":"front"}"#)?.0, 409);

    let limits = json!({"Limits": {"MemoryBytes": 1 << 26}});
    let container = json!({"Image": "nginx", "Env": ["", "my var=1"]});
    let task = json!({"ContainerSpec": container, "Resources": limits});
    let spec = json!({"Name": "web", "TaskTemplate": task, "Networks": [{"Target": "front"}]});
    let created = post(&api, "/services/create", &spec)?;
    assert!(created["Warnings"].to_string().contains("white space"));
    let mut shown = api.http("GET /services/web", "")?.1["Spec"].take();
    assert_eq!(shown["TaskTemplate"]["Resources"], limits);
    // Docker 29 no longer sends this field.
    shown["Networks"] = Value::Null;
    let mut shown = update(&api, &shown)?;
    assert_eq!(shown["TaskTemplate"]["Networks"][0]["Target"], response["Id"]);
    shown["TaskTemplate"]["Networks"] = json!([]);
    assert!(update(&api, &shown)?["TaskTemplate"]["Networks"].is_null());
    Ok(())
}

#[test]
fn a_spec_that_is_sent_again_keeps_the_order_of_its_routes_and_its_autoscaled_replicas()
-> Result<()> {
    expect_problems(&[Problems::Routes, Problems::Tasks]);
    let (_cluster, api) = formed()?;
    let labels = json!({
        "swarm.route.web": "a.test:80",
        "swarm.strategy.autoscale": "min=1,max=5,requests=9",
    });
    let task = json!({"ContainerSpec": {"Image": "nginx"}});
    let mode = json!({"Replicated": {"Replicas": 9}});
    let mut spec = json!({"Name": "web", "Labels": labels, "TaskTemplate": task, "Mode": mode});
    post(&api, "/services/create", &spec)?;
    spec["Mode"]["Replicated"] = json!({});
    let shown = update(&api, &spec)?;
    assert_eq!(shown["Mode"]["Replicated"]["Replicas"], 5);
    assert_eq!(shown["UpdateConfig"]["Order"], "start-first");
    assert_eq!(shown["UpdateConfig"]["Parallelism"], 1);
    spec["UpdateConfig"] = json!({"Order": "stop-first"});
    assert_eq!(update(&api, &spec)?["UpdateConfig"]["Order"], "stop-first");
    Ok(())
}

/// Sends raw requests, half-closes the connection, and returns all responses.
fn exchange(api: &Docker, requests: &str) -> Result<String> {
    let mut stream = UnixStream::connect(&api.0)?;
    stream.set_read_timeout(Some(SOON))?;
    stream.write_all(requests.as_bytes())?;
    stream.shutdown(Shutdown::Write)?;
    let mut answers = String::new();
    stream.read_to_string(&mut answers)?;
    Ok(answers)
}

#[test]
fn every_request_of_a_connection_may_have_a_raw_or_long_url() -> Result<()> {
    let (_cluster, api) = formed()?;
    let config = r#"{"Name":"wanted","Labels":{"a":"<b>"},"Data":"YQ=="}"#;
    post(&api, "/configs/create", &json!({"Name": "other", "Data": "YQ=="}))?;
    let filter = r#"filters={"label":["a=<b>"]}"#;
    let requests = [
        "POST /configs/create?a=\" HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n".to_owned(),
        format!("{:x}\r\n{config}\r\n0\r\n\r\n", config.len()),
        format!("GET /configs?{filter} HTTP/1.1\r\n\r\n"),
        format!("GET /configs?a={}&{filter} HTTP/1.1\r\n\r\n", "x".repeat(1_000_000)),
        format!("GET /configs?{filter} HTTP/1.0\r\n\r\n"),
    ];
    let answers = exchange(&api, &requests.concat())?;
    assert!(answers.starts_with("HTTP/1.1 201"), "{answers}");
    assert_eq!(answers.matches("\"wanted\"").count(), 3, "{answers}");
    assert!(!answers.contains("\"other\""), "{answers}");
    Ok(())
}

#[test]
fn a_url_above_the_limit_and_a_refused_upgrade_end_their_connection() -> Result<()> {
    let (_cluster, api) = formed()?;
    let mut stream = UnixStream::connect(&api.0)?;
    stream.set_read_timeout(Some(SOON))?;
    let request = format!("GET /configs?a={} HTTP/1.1\r\n\r\n", "x".repeat(1 << 20));
    // The server may close the connection before it has read the end.
    let _closed = stream.write_all(request.as_bytes());
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    assert_eq!(&status, b"HTTP/1.1 431");
    let answer = exchange(&api, "GET /configs HTTP/1.1\r\nUpgrade: h2c\r\n\r\n")?;
    assert!(answer.contains("Connection: close\r\n"), "{answer}");
    Ok(())
}

#[test]
fn a_stream_outlasts_the_input_of_its_client_and_ends_with_the_client() -> Result<()> {
    let (cluster, api) = formed()?;
    let descriptors = format!("/proc/{}/fd", cluster.pid(0)?);
    let open = || std::fs::read_dir(&descriptors).map(Iterator::count);
    let before = open()?;
    let mut streams = Vec::new();
    for _ in 0..40 {
        let mut stream = UnixStream::connect(&api.0)?;
        stream.set_read_timeout(Some(SOON))?;
        stream.write_all(b"GET /events HTTP/1.0\r\n\r\n")?;
        stream.shutdown(Shutdown::Write)?;
        let mut lines = BufReader::new(stream).lines();
        assert_eq!(lines.next().transpose()?.as_deref(), Some("HTTP/1.0 200 OK"));
        streams.push(lines);
    }
    post(&api, "/configs/create", &json!({"Name": "late", "Data": "YQ=="}))?;
    for lines in streams {
        assert!(lines.map_while(Result::ok).any(|line| line.contains("late")));
    }
    wait_for("the connections to be closed", SOON, || Ok((open()? < before + 10).then_some(())))
}
