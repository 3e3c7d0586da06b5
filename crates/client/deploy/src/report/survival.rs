//! The last lines of a deploy: whether the project survives the loss of any one machine.

use manager_client::out::escape;
use manager_client::worst_case::WorstCase;

/// Returns the lines for the state after a deploy. The obstacles are listed when they are news, or
/// when replication was asked for and is missing. Otherwise a deploy that has changed something
/// gets one line, and one that has not gets none.
pub(super) fn lines(before: Option<&WorstCase>, now: &WorstCase, is_release: bool) -> Vec<String> {
    let Some(verdict) = &now.verdict else {
        // The project is a preview or a drill.
        let is_news = now.is_notable && before != Some(now);
        return Vec::from_iter(is_news.then(|| escape::line(&now.line)));
    };

    let is_news = before.and_then(|before| before.verdict.as_ref()) != Some(verdict);
    if is_news || verdict.obstacles.iter().any(|obstacle| obstacle.breaks_replication) {
        return verdict.lines();
    }
    if !is_release {
        return Vec::new();
    }
    if verdict.obstacles.is_empty() {
        return verdict.lines();
    }

    let (headline, project) = (verdict.headline(), &verdict.project);
    vec![escape::line(&format!("{headline}; `swarmctl compose -p {project} status` says why."))]
}

#[cfg(test)]
mod tests {
    use manager_client::verdict::Verdict;
    use wire::swarm::v1::SurvivalObstacle;

    use super::*;

    fn with(obstacles: &[bool]) -> WorstCase {
        let obstacle = |breaks_replication: &bool| SurvivalObstacle {
            problem: "it stops".to_owned(),
            remedy: "act".to_owned(),
            breaks_replication: *breaks_replication,
        };
        let obstacles = obstacles.iter().map(obstacle).collect();
        let verdict = Verdict { project: "shop".to_owned(), obstacles, ..Verdict::default() };
        WorstCase { verdict: Some(verdict), ..WorstCase::default() }
    }

    #[test]
    fn known_obstacles_are_repeated_only_if_replication_is_missing() {
        let counts = |before: Option<&WorstCase>, now| {
            [true, false].map(|is_release| lines(before, now, is_release).len())
        };
        let (safe, exposed, degraded) = (with(&[]), with(&[false]), with(&[true]));

        assert_eq!(counts(None, &exposed), [3, 3]);
        assert_eq!(counts(Some(&safe), &exposed), [3, 3]);
        assert_eq!(counts(Some(&exposed), &exposed), [1, 0]);
        assert_eq!(counts(Some(&safe), &safe), [1, 0]);
        assert_eq!(counts(Some(&degraded), &degraded), [3, 3]);
    }

    #[test]
    fn an_older_leader_gives_its_worst_case() {
        let worst = WorstCase { line: "Worst case".into(), is_notable: true, ..<_>::default() };
        assert_eq!(lines(None, &worst, true), ["Worst case"]);
        assert!(lines(Some(&worst), &worst, true).is_empty());
    }
}
