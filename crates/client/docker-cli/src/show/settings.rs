//! Converts the settings of [`types::settings`] to the JSON of `inspect`.

use std::time::Duration;

use docker_json::show::Fields;
use serde_json::Value;
use types::settings::{InspectFields, InspectValue};

/// Converts settings to JSON. Unset fields are not printed, but templates can still refer to them.
pub(super) fn to_json(fields: InspectFields) -> Value {
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).into();
    let add = |object: Fields, (name, value)| match value {
        InspectValue::Text(text) => object.maybe(name, text.map(Value::from)),
        InspectValue::Number(number) => object.with(name, number),
        InspectValue::NonZero(number) => object.unless_empty(name, number),
        InspectValue::List(items) => object.unless_empty(name, items),
        InspectValue::Duration(time) => object.maybe(name, time.map(nanos)),
        InspectValue::Object(fields) => object.maybe(name, fields.map(to_json)),
    };
    fields.into_iter().fold(Fields::default(), add).done()
}

#[cfg(test)]
mod tests {
    use types::{ClusterOptions, ServiceOptions};

    use super::*;
    use crate::out::pretty::layout;
    use crate::out::template::Template;

    #[test]
    fn service_options_keep_their_names_order_and_units() {
        let labels = [
            ("strategy", "spread"),
            ("priority", "7"),
            ("affinity", "service==db"),
            ("depends-on", "db"),
            ("route.a", "a.test:80"),
            ("schedule", "@daily"),
            ("schedule.history", "0"),
            ("rebalance", "auto"),
            ("update.progress-deadline", "0ms"),
            ("schedule.deadline", "90000ms"),
            ("update.canary", "2"),
            ("update.rollback-on-errors", "5%"),
            ("strategy.autoscale", "min=0,max=1"),
        ];
        let labels = labels.map(|(key, value)| (format!("swarm.{key}"), value.to_owned()));
        let options = ServiceOptions::take(&mut labels.into()).unwrap();
        let expected = "\
Strategy: spread
Priority: 7
Affinities: service==db
DependsOn: db:healthy
Routes: host=a.test,port=80
Schedule:
  Cron: @daily
  TimeZone: UTC
  Concurrency: forbid
  Missed: once
  History: 0
Rebalance: auto
ProgressDeadline: 0s
JobDeadline: 1m30s
Canary: 2
RollbackOnErrors: 5
Autoscale: min=0,max=1
";
        assert_eq!(layout(&to_json(options.inspect())), expected);
    }

    #[test]
    fn unset_options_are_visible_only_to_templates() {
        let unset = to_json(ServiceOptions::default().inspect());
        let template = Template::parse("{{json .}} {{.Priority}} {{.Routes}} {{.Schedule}}");
        assert_eq!(template.unwrap().render(&unset).unwrap(), "{} 0 [] <nil>");
    }

    #[test]
    fn cluster_options_show_their_defaults() {
        let options = ClusterOptions {
            rebalancing: Some("moves=0".parse().unwrap()),
            ..ClusterOptions::default()
        };
        let expected = "Strategy: spread\nPreemption: off\nRebalancing:\n  MovesLeft: 0\n";
        assert_eq!(layout(&to_json(options.inspect())), expected);
    }
}
