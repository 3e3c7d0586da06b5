//! No deploy and no rollback does harm that the user has not accepted.

use control::service::consent::Acceptance;
use types::naming::ACCEPT_LABEL;

use super::*;

const LEFT: &str = "service shop_db: /data changes to volume shop_other; its data stays behind in \
                    volume shop_data";

fn db(image: &str, volume: &str) -> [ServiceSpec; 1] {
    [with_volume(spec("db", image), volume)]
}

impl Shop {
    /// Starts a deploy whose user has accepted only these harms.
    fn start_accepting(&mut self, specs: &[ServiceSpec], harms: &[&str]) -> Result<pb::Release> {
        let request = pb::StartReleaseRequest {
            accepts_harms: false,
            accepted_harms: harms.iter().map(|harm| (*harm).to_owned()).collect(),
            ..self.request(specs)
        };
        self.send(&ADMIN, &request)
    }

    /// Sends an update as Docker's clients do.
    fn update_by_label(&mut self, update: ServiceUpdate) -> Result<()> {
        let acceptance = Acceptance::of(None, &update.spec);
        let now = self.0.now;
        self.0.write(|draft, _| {
            let review = update.begin_review(draft);
            let updated = service::update(draft, update, now)?;
            acceptance.check(&review, draft, &updated).map(drop)
        })
    }
}

#[test]
fn a_deploy_that_leaves_data_behind_changes_nothing_until_that_is_accepted() {
    let mut shop = Shop::new();
    shop.deploy(&db("db:1", "data"));
    let version = shop.0.state.version();

    let refused = shop.start_accepting(&db("db:1", "other"), &[]).unwrap_err();
    assert!(matches!(&refused, ControlError::Harmful(why) if why.starts_with(LEFT)), "{refused}");
    assert!(shop.start_accepting(&db("db:1", "third"), &[LEFT]).is_err());
    assert_eq!(shop.0.state.version(), version);

    shop.start_accepting(&db("db:1", "other"), &[LEFT]).unwrap();
    assert_eq!(shop.finish().outcome, "deployed");
}

#[test]
fn an_automatic_rollback_needs_no_consent() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);

    shop.start_accepting(&[spec("web", "broken"), with_volume(spec("db", "db:1"), "data")], &[])
        .unwrap();

    assert_eq!(shop.finish().outcome, "rolled back");
    assert_eq!(shop.image("web"), "app:1");
}

#[test]
fn the_dry_run_of_a_rollback_returns_the_harms_that_it_is_refused_for() {
    let mut shop = Shop::new();
    shop.deploy(&db("db:1", "data"));
    shop.deploy(&db("db:2", "data"));

    let harms = shop.try_roll_back(true).unwrap().harms;
    let refused = shop.try_roll_back(false).unwrap_err().to_string();

    assert!(harms.len() == 1 && harms[0].contains("an earlier image starts"), "{harms:?}");
    assert!(refused.starts_with(&harms[0]), "{refused}");
    assert_eq!(shop.image("db"), "db:2");
}

#[test]
fn a_rollback_of_a_service_without_data_needs_no_consent() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);
    shop.deploy(&[spec("web", "app:2")]);

    shop.try_roll_back(false).unwrap();

    shop.finish();
    assert_eq!(shop.image("web"), "app:1");
}

#[test]
fn the_label_that_accepts_a_rollback_keeps_its_target() {
    let mut shop = Shop::new();
    shop.deploy(&db("db:1", "data"));
    shop.deploy(&db("db:2", "data"));

    let service = shop.service("db").unwrap();
    let refused = shop.update_by_label(ServiceUpdate::roll_back(&service)).unwrap_err().to_string();
    let (_, code) = refused.split_once("swarmctl.accept=").unwrap();

    let mut labeled = ServiceSpec::clone(&service.spec);
    labeled.annotations.labels.insert(ACCEPT_LABEL.to_owned(), code.to_owned());
    shop.update_by_label(ServiceUpdate::to(&service, labeled)).unwrap();
    shop.update_by_label(ServiceUpdate::roll_back(&shop.service("db").unwrap())).unwrap();

    assert_eq!(image_of(&shop.service("db").unwrap().spec), "db:1");
}
