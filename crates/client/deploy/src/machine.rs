//! Answers the planner's questions about this machine.

use std::cell::RefCell;
use std::io;
use std::path::Path;

use compose::{Obstacle, Seed, SeedSize};
use deploy_plan::{Machine, Result};
use manager_client::registry;
use types::Timestamp;

use crate::planner::{Findings, to_planner};
use crate::seeds::{self, Upload};

pub(crate) struct LocalMachine<'a> {
    pub now: Timestamp,
    pub findings: &'a RefCell<Findings>,
}

impl Machine for LocalMachine<'_> {
    fn now(&self) -> Timestamp {
        self.now
    }

    fn login(&self, image: &str) -> Result<Option<String>> {
        let logins = &mut self.findings.borrow_mut().logins;
        if let Some(known) = logins.get(image) {
            return Ok(known.clone());
        }

        let login = registry::auth(image).map_err(to_planner)?;
        logins.insert(image.to_owned(), login.clone());
        Ok(login)
    }

    fn has_data(&self, path: &str) -> bool {
        let path = Path::new(path);
        path.is_file() || path.read_dir().is_ok_and(|mut entries| entries.next().is_some())
    }

    fn is_directory(&self, seed: &Seed) -> bool {
        seed.directory().is_some()
    }

    fn size(&self, seed: &Seed) -> io::Result<SeedSize> {
        seed.size()
    }

    fn warnings(&self, seed: &Seed) -> Vec<String> {
        seed.warnings()
    }

    fn obstacles(&self, seed: &Seed) -> io::Result<Vec<Obstacle>> {
        seed.obstacles()
    }

    fn parts(&self, seed: &Seed, stack: &str) -> io::Result<Vec<compose::File>> {
        seed.parts(stack)
    }

    fn new_ticket(&self, seed: &Seed) -> io::Result<String> {
        let findings = &mut *self.findings.borrow_mut();
        let checksum = match findings.checksums.get(&seed.volume) {
            Some(known) => *known,
            None => seeds::checksum(seed)?,
        };

        let upload = Upload::new(seed, checksum)?;
        let name = upload.ticket_name();
        findings.uploads.insert(name.clone(), upload);
        Ok(name)
    }
}
