//! Errors contain dockerd's phrases, and the specs of web forms are accepted.

use anyhow::{Result, ensure};
use integration::{Cluster, Docker, Role, wait_for};
use serde_json::{Value, json};

use crate::support::SOON;

fn refuses(api: &Docker, path: &str, body: &Value, phrases: &[&str]) -> Result<()> {
    let (status, answer) = api.http(&format!("POST {path}"), &body.to_string())?;
    let message = answer["message"].as_str().unwrap_or_default();
    ensure!(status >= 400 && phrases.iter().all(|text| message.contains(text)), "{body}: {answer}");
    Ok(())
}

fn accepts(api: &Docker, path: &str, body: &Value) -> Result<Value> {
    let (status, answer) = api.http(&format!("POST {path}"), &body.to_string())?;
    ensure!(status < 300, "{body}: {answer}");
    Ok(answer)
}

fn start_standby(cluster: &mut Cluster, node: usize, state: &str) -> Result<Docker> {
    cluster.start(node, &["run", "--standby"])?;
    let api = cluster.docker(node);
    wait_for(state, SOON, || {
        Ok((api.http("GET /info", "")?.1["Swarm"]["LocalNodeState"] == state).then_some(()))
    })?;
    Ok(api)
}

#[test]
fn errors_of_init_join_and_unlock_have_the_phrases_of_dockerd() -> Result<()> {
    integration::expect_problems(&[integration::Problems::Kind("join-token-expired")]);
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let manager = cluster.node(0).endpoint();
    let node = cluster.add(&[]);
    let api = start_standby(&mut cluster, node, "inactive")?;

    let token = cluster.token(0, Role::Worker)?;
    let with_part = |index: usize| {
        let mut parts: Vec<_> = token.trim().split('-').map(str::to_owned).collect();
        parts[index] = "1".repeat(parts[index].len());
        parts.join("-")
    };
    for (token, phrase) in [
        (String::new(), "join token is necessary"),
        ("nonsense".to_owned(), "invalid join token"),
        (with_part(2), "remote CA does not match fingerprint"),
        (with_part(3), "join token is necessary"),
    ] {
        let body = json!({"JoinToken": token, "RemoteAddrs": [manager]});
        refuses(&api, "/swarm/join", &body, &["cannot join", phrase])?;
    }

    for (body, phrase) in [
        (json!({"AdvertiseAddr": "0.0.0.0"}), "advertise address must be a non-zero IP address"),
        (json!({"AdvertiseAddr": "[::]"}), "cannot reach an unspecified address"),
        (json!({"DataPathAddr": "0.0.0.0"}), "data path address must be a non-zero IP"),
        (json!({"DataPathAddr": "0.0.0.0:9"}), "data path address must be a non-zero IP"),
        (json!({"ListenAddr": manager}), "address already in use"),
    ] {
        refuses(&api, "/swarm/init", &body, &[phrase])?;
    }

    accepts(&api, "/swarm/init", &json!({"AutoLockManagers": true}))?;
    let ingress = json!({"Name": "mesh", "Driver": "overlay", "Ingress": true});
    refuses(&api, "/networks/create", &ingress, &["already present"])?;
    assert_eq!(api.http("DELETE /networks/ingress", "")?.0, 204);
    accepts(&api, "/networks/create", &ingress)?;

    cluster.stop(node)?;
    start_standby(&mut cluster, node, "locked")?;
    for key in ["nonsense".to_owned(), format!("SWMKEY-1-{}", "A".repeat(43))] {
        refuses(&api, "/swarm/unlock", &json!({"UnlockKey": key}), &["invalid key"])?;
    }
    refuses(&api, "/swarm/leave", &Value::Null, &["Swarm is encrypted and locked."])
}

#[test]
fn a_taken_name_and_a_lost_quorum_have_the_phrases_of_dockerd() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    let api = cluster.docker(0);

    let service = json!({"Name": "a", "TaskTemplate": {"ContainerSpec": {"Image": "nginx"}}});
    let file = json!({"Name": "a", "Data": "YQ=="});
    let network = json!({"Name": "a", "Driver": "overlay"});
    for (path, body, phrase) in [
        ("/services/create", &service, "service a already exists"),
        ("/secrets/create", &file, "secret a already exists"),
        ("/configs/create", &file, "config a already exists"),
        ("/networks/create", &network, "network with name a already exists"),
    ] {
        accepts(&api, path, body)?;
        refuses(&api, path, body, &["name conflicts with an existing object", phrase])?;
    }

    cluster.kill(1)?;
    let late = json!({"Name": "b", "Data": "YQ=="});
    let phrase = "Make sure more than half of the managers are online.";
    wait_for(phrase, SOON, || refuses(&api, "/configs/create", &late, &[phrase]).map(Some))
}

#[test]
fn the_spec_of_a_form_is_amended_unless_that_risks_data() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let api = cluster.docker(0);
    accepts(&api, "/networks/create", &json!({"Name": "front", "Driver": "overlay"}))?;

    let mut spec = json!({
        "Name": "web",
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "nginx",
                "Healthcheck": {"Test": ["curl", "localhost"]},
                "Mounts": [{"Type": "volume", "Source": "data", "Target": "data"}],
            },
            "Networks": [{"Target": "front"}, {"Target": "front", "Aliases": ["www"]}],
        },
        "EndpointSpec": {"Ports": [
            {"PublishedPort": 81},
            {"PublishedPort": 82, "TargetPort": 80, "PublishMode": "host"},
        ]},
        "UpdateConfig": {"Order": "start-first"},
        "RollbackConfig": {"FailureAction": "rollback"},
    });
    refuses(&api, "/services/create", &spec, &["not an absolute path"])?;

    spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["ReadOnly"] = true.into();
    let answer = accepts(&api, "/services/create", &spec)?;
    assert_eq!(answer["Warnings"].as_array().map(Vec::len), Some(5), "{answer}");
    cluster.wait_running(0, "web", 1, SOON)?;

    let stored = api.http("GET /services/web", "")?.1["Spec"].take();
    assert_eq!(stored["TaskTemplate"]["Networks"][0]["Aliases"], json!(["www"]));
    assert_eq!(stored["UpdateConfig"]["Order"], "stop-first");
    Ok(())
}
