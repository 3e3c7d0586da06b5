//! `--publish`: `8080:80/tcp`, `127.0.0.1:8080:80`, ranges, or
//! `published=8080,target=80,protocol=tcp,mode=host`.

use std::ops::RangeInclusive;

use overlay::reach::effective_ports;
use types::port_scope::{Bind, PortScope};
use wire::api::port_config::{Protocol, PublishMode};
use wire::api::{PortConfig, Service};

use super::keyed::{is_long, pairs};

type Result<T> = std::result::Result<T, String>;

/// Reads published ports; a range gives one for each port.
///
/// # Errors
/// If a port is not from 1 to 65535, ranges differ in length, or no port can be opened at the
/// address.
pub fn publish(text: &str) -> Result<Vec<PortConfig>> {
    if is_long(text) {
        parse_long_syntax(text).map(|port| vec![port])
    } else {
        parse_short_syntax(text)
    }
}

fn parse_long_syntax(text: &str) -> Result<PortConfig> {
    let mut config = PortConfig::default();
    let mut scope = PortScope::default();
    for (key, value) in pairs(text)? {
        match key.as_str() {
            "target" => config.target_port = port(&value)?,
            "published" if value == "0" => config.published_port = 0,
            "published" => config.published_port = port(&value)?,
            "protocol" => config.protocol = protocol(&value)?.into(),
            "name" => config.name = value,
            "host_ip" | "interface" if scope.bind != Bind::Any => {
                return Err("a port has one host_ip or one interface".into());
            }
            "host_ip" => scope.bind = Bind::address(&value)?,
            "interface" => scope.bind = Bind::interface(&value)?,
            "constraint" => scope.constraints.push(value),
            "mode" => config.publish_mode = mode(&value)?.into(),
            _ => return Err(format!("unknown key \"{key}\"")),
        }
    }

    // The scope is stored in the port's name.
    let scope_name = scope.name()?;
    if !scope_name.is_empty() {
        if !config.name.is_empty() {
            return Err("a port with an address, interface or constraint cannot have a name".into());
        }
        config.name = scope_name;
    }

    if config.target_port == 0 {
        return Err("target is required".into());
    }
    Ok(config)
}

/// Returns whether the address restricts a port, as opposed to being a wildcard.
///
/// # Errors
/// If the address is unusable. Ignoring it would expose the port more widely than requested.
pub fn is_bound(address: &str) -> Result<bool> {
    Ok(Bind::address(address)? != Bind::Any)
}

fn parse_short_syntax(text: &str) -> Result<Vec<PortConfig>> {
    let (ports, name) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol(name)?;

    // The form is `[[ADDRESS:]PUBLISHED:]TARGET`, and an IPv6 address contains colons.
    let mut parts = ports.rsplitn(3, ':');
    let target = parts.next();
    let published = parts.next();
    let address = parts.next();
    let scope =
        PortScope { bind: Bind::address(address.unwrap_or_default())?, constraints: Vec::new() };
    let name = scope.name()?;

    let published = match published {
        None | Some("0") => None,
        Some("") if address.is_some() => None,
        Some(published) => Some(range(published)?),
    };
    let target = range(target.unwrap_or_default())?;

    let config = |published_port, target_port| PortConfig {
        name: name.clone(),
        protocol: protocol.into(),
        target_port,
        published_port,
        ..PortConfig::default()
    };
    let Some(published) = published else {
        return Ok(target.map(|target| config(0, target)).collect());
    };

    let count = |range: &RangeInclusive<u32>| range.clone().count();
    match (count(&published), count(&target)) {
        // All published ports map to the one target.
        (_, 1) => Ok(published.map(|port| config(port, *target.start())).collect()),
        (published_count, target_count) if published_count == target_count => {
            let pairs = published.zip(target);
            Ok(pairs.map(|(published, target)| config(published, target)).collect())
        }
        _ => Err("both ranges must have the same length".into()),
    }
}

fn range(text: &str) -> Result<RangeInclusive<u32>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = port(first)?;
    let last = port(last)?;
    if first <= last { Ok(first..=last) } else { Err(format!("the range {text} runs backwards")) }
}

/// A port number.
///
/// # Errors
/// If it is not from 1 to 65535.
pub fn port(text: &str) -> Result<u32> {
    let number: Option<u16> = text.parse().ok();
    let number = number.filter(|n| *n > 0).map(u32::from);
    number.ok_or_else(|| format!("a port is a number from 1 to 65535, not \"{text}\""))
}

fn protocol(text: &str) -> Result<Protocol> {
    match text.to_lowercase().as_str() {
        "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        "sctp" => Ok(Protocol::Sctp),
        _ => Err(format!("the protocol must be tcp, udp or sctp, not \"{text}\"")),
    }
}

fn mode(text: &str) -> Result<PublishMode> {
    match text.to_lowercase().as_str() {
        "ingress" => Ok(PublishMode::Ingress),
        "host" => Ok(PublishMode::Host),
        _ => Err(format!("mode must be ingress or host, not \"{text}\"")),
    }
}

/// Parses the target ports of `--publish-rm`: `80`, `80/udp`, or any syntax of [`publish`].
/// Published ports are ignored.
///
/// # Errors
/// If it is not a port.
pub fn targets(text: &str) -> Result<Vec<(u32, Protocol)>> {
    let ports = publish(text)?;
    Ok(ports.iter().map(|port| (port.target_port, port.protocol())).collect())
}

/// Formats a published port, as in `*:8080->80/tcp`. If each node's engine chooses the port, only
/// the tasks know the number.
pub fn shown(port: &PortConfig) -> String {
    let protocol = port.protocol().as_str_name().to_lowercase();
    let published = match port.published_port {
        0 => "(per task)".to_owned(),
        chosen => chosen.to_string(),
    };
    let PortScope { bind, constraints } = PortScope::read(&port.name).unwrap_or_default();
    let nodes = if constraints.is_empty() {
        String::new()
    } else {
        format!(" on {}", constraints.join(" and "))
    };
    format!("{bind}:{published}->{}/{protocol}{nodes}", port.target_port)
}

/// Returns the allocated ports of a service. Those that the leader opens only on localhost have
/// that address.
pub fn of_service(service: &Service) -> Vec<PortConfig> {
    let Some(endpoint) = service.endpoint.clone().filter(|all| !all.ports.is_empty()) else {
        return Vec::new();
    };

    let spec = service.spec.clone().map(types::ServiceSpec::try_from);
    match (spec, types::service::Endpoint::try_from(endpoint.clone())) {
        (Some(Ok(spec)), Ok(known)) => {
            effective_ports(&spec, &known).iter().map(PortConfig::from).collect()
        }
        // A newer cluster may have settings that this client cannot read.
        _ => endpoint.ports,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_port_that_engines_choose_is_not_shown_as_0() {
        let fixed = publish("published=8080,target=80,mode=host").unwrap();
        assert_eq!(shown(&fixed[0]), "*:8080->80/tcp");
        let chosen = publish("target=80,mode=host").unwrap();
        assert_eq!(shown(&chosen[0]), "*:(per task)->80/tcp");
    }

    #[test]
    fn short_and_long_syntax_mean_the_same() {
        assert_eq!(publish("8080:80"), publish("published=8080,target=80"));
        let host = publish("target=53,protocol=udp,mode=host").unwrap();
        assert_eq!(host[0].publish_mode(), PublishMode::Host);
        assert_eq!(publish("80").unwrap()[0].published_port, 0);
        let ranged: Vec<_> = publish("8000-8002:80-82/udp").unwrap().iter().map(shown).collect();
        assert_eq!(ranged, ["*:8000->80/udp", "*:8001->81/udp", "*:8002->82/udp"]);
    }

    #[test]
    fn preserves_a_localhost_bind_address() {
        let short = publish("127.0.0.1:8080:80").unwrap();
        assert_eq!(shown(&short[0]), "127.0.0.1:8080->80/tcp");
        assert_eq!(publish("published=8080,target=80,host_ip=127.0.0.1"), Ok(short));
        assert_eq!(publish("127.0.0.1::80"), publish("target=80,host_ip=127.0.0.1"));
        assert_eq!(publish("0.0.0.0:8080:80"), publish("8080:80"));
        assert!(publish("target=80,host_ip=127.0.0.1,name=web").is_err());
    }

    #[test]
    fn a_port_is_shown_with_its_scope() {
        for (given, expected) in [
            ("10.0.0.5:80:81", "10.0.0.5:80->81/tcp"),
            ("[fd00::5]:80:81/udp", "[fd00::5]:80->81/udp"),
            ("published=80,target=81,host_ip=fd00::5", "[fd00::5]:80->81/tcp"),
            (
                "published=80,target=81,interface=eth1,constraint=node.labels.edge==true",
                "eth1:80->81/tcp on node.labels.edge==true",
            ),
        ] {
            assert_eq!(shown(&publish(given).unwrap()[0]), expected);
        }
    }

    #[test]
    fn several_published_ports_can_lead_to_one() {
        let ports = publish("8000-8001:80").unwrap();
        let ports: Vec<_> = ports.iter().map(|p| (p.published_port, p.target_port)).collect();
        assert_eq!(ports, [(8000, 80), (8001, 80)]);
    }

    #[test]
    fn bad_ports_are_refused() {
        for bad in [
            "",
            "0",
            "65536:80",
            "a:80",
            "1-2:3-5",
            "2-1",
            "[::1]:80:80",
            "example.com:80:80",
            "target=80,host_ip=10.0.0.1,interface=eth0",
            "target=80,constraint=a;b",
            "80/icmp",
        ] {
            assert!(publish(bad).is_err(), "{bad}");
        }
        assert!(publish("published=80").is_err());
        assert!(publish("target=80,mode=both").is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn parsing_never_panics(text in "[0-9:/=,a-z-]{0,24}") {
            let _either = publish(&text);
        }

        #[test]
        fn every_pair_of_ports_round_trips(published: u16, target: u16) {
            let read = publish(&format!("{published}:{target}"));
            prop_assert_eq!(read.is_ok(), published > 0 && target > 0);
        }
    }
}
