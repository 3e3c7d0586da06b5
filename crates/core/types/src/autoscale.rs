//! The autoscaling policy of a service.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The default of [`Autoscale::cooldown`].
pub const COOLDOWN_DEFAULT: Duration = Duration::from_secs(5 * 60);

/// The default of [`Autoscale::idle`].
pub const IDLE_DEFAULT: Duration = Duration::from_secs(15 * 60);

/// The upper limit of [`Autoscale::max`].
pub const REPLICAS_MAX: u64 = 1_000;

const DURATION_MIN: Duration = Duration::from_secs(5);
const DURATION_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The bounds and the targets of a service, written `min=0,max=8,requests=20`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Autoscale {
    /// The minimum number of replicas. 0 allows scaling to zero.
    pub min: u64,
    /// The maximum number of replicas.
    pub max: u64,
    /// The target number of concurrent requests per task.
    pub requests: Option<u64>,
    /// The target CPU usage per task, in thousandths of a core.
    pub milli_cpus: Option<u64>,
    /// How long the load must stay low before replicas are removed.
    pub cooldown: Duration,
    /// How long there must be no request before the last replica is removed.
    pub idle: Duration,
}

impl Autoscale {
    /// The nearest number of replicas that is within the bounds.
    pub fn bound(&self, replicas: u64) -> u64 {
        replicas.max(self.min).min(self.max)
    }

    /// Whether decisions depend on the requests of routes.
    pub fn needs_routes(&self) -> bool {
        self.min == 0 || self.requests.is_some()
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let number = |least: u64, most: u64| {
            let number = value.parse().ok().filter(|n| (least..=most).contains(n));
            number.ok_or_else(|| format!("{key} {value:?} is not a number from {least} to {most}"))
        };
        let duration = || {
            crate::route::seconds(value)
                .filter(|time| (DURATION_MIN..=DURATION_MAX).contains(time))
                .ok_or_else(|| format!("{key} {value:?} is not a duration from 5s to 24h"))
        };

        match key {
            "min" => self.min = number(0, REPLICAS_MAX)?,
            "max" => self.max = number(1, REPLICAS_MAX)?,
            "requests" => self.requests = Some(number(1, 1_000_000)?),
            "cpu" => self.milli_cpus = Some(milli_cpus(value)?),
            "cooldown" => self.cooldown = duration()?,
            "idle" => self.idle = duration()?,
            _ => {
                return Err(format!(
                    "unknown key {key:?}; use min, max, requests, cpu, cooldown or idle"
                ));
            }
        }
        Ok(())
    }

    fn checked(self) -> Result<Self, String> {
        let has_target = self.requests.is_some() || self.milli_cpus.is_some();
        let problem = match self {
            Self { max: 0, .. } => "max is required, as in min=1,max=8,requests=20",
            _ if self.min > self.max => "min is above max",
            _ if !has_target && self.max > self.min.max(1) => {
                "a target is required, such as requests=20 or cpu=0.5"
            }
            _ if self.min > 0 && self.idle != IDLE_DEFAULT => "idle needs min=0",
            _ => return Ok(self),
        };
        Err(problem.to_owned())
    }
}

fn milli_cpus(text: &str) -> Result<u64, String> {
    let cores = text.parse::<f64>().ok();
    let cores = cores.filter(|cores| (0.01..=1_000.0).contains(cores));
    let cores =
        cores.ok_or_else(|| format!("cpu {text:?} is not a number of cores such as 0.5"))?;
    Ok((cores * 1_000.0).round() as u64)
}

impl FromStr for Autoscale {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut policy = Self {
            min: 1,
            max: 0,
            requests: None,
            milli_cpus: None,
            cooldown: COOLDOWN_DEFAULT,
            idle: IDLE_DEFAULT,
        };
        for part in text.split(',') {
            let (key, value) = part.split_once('=').unwrap_or((part, ""));
            policy.set(key.trim(), value.trim())?;
        }
        policy.checked()
    }
}

impl fmt::Display for Autoscale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "min={},max={}", self.min, self.max)?;
        let time =
            |time: Duration, default| (time != default).then(|| format!("{}s", time.as_secs()));
        let cores = |milli: u64| (milli as f64 / 1_000.0).to_string();
        for (key, value) in [
            ("requests", self.requests.map(|n| n.to_string())),
            ("cpu", self.milli_cpus.map(cores)),
            ("cooldown", time(self.cooldown, COOLDOWN_DEFAULT)),
            ("idle", time(self.idle, IDLE_DEFAULT)),
        ] {
            value.map_or(Ok(()), |value| write!(f, ",{key}={value}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Entropy;
    use crate::entropy::SeededEntropy;

    #[test]
    fn errors_name_the_cause() {
        for (text, cause) in [
            ("min=1", "max is required"),
            ("min=3,max=2,cpu=1", "min is above max"),
            ("max=2", "a target is required"),
            ("max=2,cpu=70%", "number of cores"),
            ("max=2,cpu=NaN", "number of cores"),
            ("max=2,requests=0", "from 1 to"),
            ("max=2,cpu=1,idle=1m", "needs min=0"),
            ("max=2,cpu=1,cooldown=1s", "5s to 24h"),
            ("max=2,memory=1", "unknown key"),
        ] {
            let why = text.parse::<Autoscale>().unwrap_err();
            assert!(why.contains(cause), "{text}: {why}");
        }
    }

    #[test]
    fn accepted_values_round_trip() {
        let pieces = ",min=0|,min=2|,cpu=0.07|,cpu=1|,requests=3|,idle=1m|,cooldown=9s|0|5|.|,|=|é";
        let pieces: Vec<_> = pieces.split('|').collect();
        let (mut entropy, mut accepted) = (SeededEntropy::new(1), 0);
        for _ in 0..20_000 {
            let mut piece = || pieces[entropy.next_u128() as usize % pieces.len()];
            let text = ["max=4", piece(), piece(), piece(), piece()].concat();
            if let Ok(policy) = text.parse::<Autoscale>() {
                assert_eq!(policy.to_string().parse(), Ok(policy), "{text}");
                accepted += 1;
            }
        }
        assert!(accepted > 100, "{accepted}");
    }
}
