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
        let acceptance = Acceptance::of_label(&update.spec);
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

fn web(image: &str, password: &str) -> [ServiceSpec; 1] {
    let mut web = spec("web", image);
    web.task.container_mut().unwrap().env = vec![format!("DB_PASSWORD={password}")];
    [web]
}

/// Returns a shop whose second release has changed both the image and the password.
fn rotated() -> Shop {
    let mut shop = Shop::new();
    shop.deploy(&web("app:1", "leaked"));
    shop.deploy(&web("app:2", "rotated"));
    shop
}

impl Shop {
    fn password(&self) -> String {
        self.service("web").unwrap().spec.task.container().unwrap().env.concat()
    }

    pub(super) fn send_rollback(&mut self, request: pb::RollbackReleaseRequest) -> Result<()> {
        let request = pb::RollbackReleaseRequest { stack: "shop".to_owned(), ..request };
        let caller = Caller { name: "bob".to_owned(), principal: ADMIN };
        self.edit(&ADMIN, |draft, entropy| roll_back(draft, &request, &caller, entropy)).map(drop)
    }
}

#[test]
fn no_kind_of_rollback_that_a_user_asks_for_brings_a_password_back_unasked() {
    const RETURNS: &str = "service shop_web: variable DB_PASSWORD gets an earlier value";
    let mut shop = rotated();

    let preview = shop.try_roll_back(true).unwrap();
    assert_eq!(preview.harms, [RETURNS]);
    assert!(preview.returns_credentials && preview.services.len() == 1);

    let of_release = shop.try_roll_back(false).unwrap_err();
    let service = shop.service("web").unwrap();
    let of_service = shop.update_by_label(ServiceUpdate::roll_back(&service)).unwrap_err();
    for refused in [of_release, of_service] {
        assert!(refused.to_string().starts_with(RETURNS), "{refused}");
    }

    let accepted_harms = preview.harms;
    shop.send_rollback(pb::RollbackReleaseRequest { accepted_harms, ..<_>::default() }).unwrap();
    shop.finish();
    assert_eq!(shop.password(), "DB_PASSWORD=leaked");
}

#[test]
fn a_rollback_that_keeps_the_variables_needs_no_consent() {
    let mut shop = rotated();

    shop.send_rollback(pb::RollbackReleaseRequest { keeps_variables: true, ..<_>::default() })
        .unwrap();

    assert_eq!(shop.finish().outcome, "deployed");
    assert_eq!([shop.image("web"), shop.password()], ["app:1", "DB_PASSWORD=rotated"]);
}

#[test]
fn a_deploy_and_its_automatic_rollback_change_a_password_without_consent() {
    let mut shop = rotated();

    shop.start_accepting(&web("broken", "third"), &[]).unwrap();

    assert_eq!(shop.finish().outcome, "rolled back");
    assert_eq!(shop.password(), "DB_PASSWORD=rotated");
}

#[test]
fn a_rollback_fails_if_a_service_was_updated_after_its_preview() {
    let mut shop = rotated();
    let previewed_checksum = shop.try_roll_back(true).unwrap().checksum;
    let request =
        pb::RollbackReleaseRequest { previewed_checksum, accepts_harms: true, ..<_>::default() };

    let [by_hand] = web("app:3", "rotated");
    shop.update_by_label(ServiceUpdate::to(&shop.service("web").unwrap(), by_hand)).unwrap();

    assert!(matches!(shop.send_rollback(request), Err(ControlError::Outdated(_))));
}

#[test]
fn files_that_a_rollback_leaves_in_a_volume_are_a_note_or_need_consent() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);
    let labels = [
        (STACK_LABEL, "shop"),
        (replaced_files::RELEASE_LABEL, "2"),
        (replaced_files::VOLUME_LABEL, "shop_html"),
    ];
    let annotations = Annotations {
        labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        ..Annotations::named("shop_html.replaced1")
    };
    let record = types::ConfigSpec { annotations, data: [1].into(), templating: None };
    shop.edit(&ADMIN, |draft, entropy| control::config::create(draft, record, entropy)).unwrap();

    let notes = shop.deploy(&[spec("web", "broken")]).notes.concat();
    assert!(notes.contains("still in their volumes"), "{notes}");

    let request = pb::RollbackReleaseRequest { number: 1, ..<_>::default() };
    let refused = shop.send_rollback(request.clone()).unwrap_err().to_string();
    assert!(refused.starts_with("volume shop_html keeps the files"), "{refused}");
    shop.send_rollback(pb::RollbackReleaseRequest { restores_files: true, ..request }).unwrap();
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
