//! One keeper with a simulated kernel.

use super::*;

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 50));
const TICK: Duration = Duration::from_millis(100);

fn assignment(duty: Duty) -> AddressAssignment {
    AddressAssignment { address: ADDRESS, generation: 1, duty }
}

/// A keeper with the kernel that executes its effects.
struct Machine {
    keeper: Keeper,
    seen: Observation,
    now: Duration,
}

impl Machine {
    fn new(duty: Duty) -> Self {
        let mut machine = Self {
            keeper: Keeper::new(ADDRESS),
            seen: Observation { is_on_link: true, ..Observation::default() },
            now: Duration::ZERO,
        };
        machine.assign(duty);
        machine
    }

    fn holding() -> Self {
        let mut machine = Self::new(Duty::Hold);
        machine.run(3, None);
        machine
    }

    fn assign(&mut self, duty: Duty) {
        self.keeper.assign(assignment(duty), true);
    }

    fn disconnect(&mut self) {
        self.keeper.assign(assignment(self.keeper.duty()), false);
    }

    /// Runs for some seconds, and returns the effects with their times in milliseconds. With
    /// `claim`, each step hears an announcement (`true`) or an answer (`false`).
    fn run(&mut self, seconds: u32, claim: Option<bool>) -> Vec<(u128, Effect)> {
        let claims =
            Vec::from_iter(claim.map(|is_announcement| Claim {
                mac: "02:00:00:00:00:09".to_owned(),
                is_announcement,
            }));
        let (start, mut all) = (self.now, Vec::new());
        for _ in 0..seconds * 10 {
            for effect in self.keeper.step(self.seen, &claims, self.now) {
                match effect {
                    Effect::AddToLink => self.seen.placement = Some(Placement::Link),
                    Effect::AddToLoopback => self.seen.placement = Some(Placement::Loopback),
                    Effect::Remove => self.seen.placement = None,
                    Effect::Announce | Effect::Probe => {}
                }
                all.push(((self.now - start).as_millis(), effect));
            }
            self.now += TICK;
        }
        all
    }

    fn report(&self) -> AddressReport {
        self.keeper.report(self.seen).unwrap()
    }
}

#[test]
fn a_holder_announces_three_times_and_then_periodically() {
    let mut machine = Machine::new(Duty::Hold);
    let effects = machine.run(13, None);
    assert_eq!(effects[0], (0, Effect::AddToLink));
    let announced = effects.iter().filter(|(_, e)| *e == Effect::Announce);
    let times: Vec<_> = announced.map(|(at, _)| *at).collect();
    assert_eq!(times, [0, 1_000, 2_000, 7_000, 12_000]);
    assert_eq!(machine.report().state, AddressState::Holding);
}

#[test]
fn a_holder_without_a_session_is_silent_and_yields_only_to_an_announcement() {
    let mut machine = Machine::holding();
    machine.disconnect();
    assert_eq!(machine.run(600, None), []);
    // Another node without a session answers too. If both let go, nobody would have the address.
    assert_eq!(machine.run(60, Some(false)), []);
    assert_eq!(machine.run(1, Some(true)), [(0, Effect::Remove)]);
    assert_eq!(machine.run(60, None), []);
}

#[test]
fn a_holder_announces_at_once_when_its_session_returns() {
    let mut machine = Machine::holding();
    machine.disconnect();
    machine.assign(Duty::Hold);
    assert_eq!(machine.run(1, None), [(0, Effect::Announce)]);
}

#[test]
fn a_former_holder_keeps_the_address_until_its_successor_announces_it() {
    let mut machine = Machine::holding();
    machine.assign(Duty::Standby);
    assert_eq!(machine.run(5, None), []);
    assert_eq!(machine.report().state, AddressState::Standby);
    assert_eq!(machine.run(1, Some(true)), [(0, Effect::Remove)]);

    let mut machine = Machine::holding();
    machine.assign(Duty::Standby);
    assert_eq!(machine.run(20, None), [(10_000, Effect::Remove)]);
}

#[test]
fn a_paused_address_is_reported_only_if_nobody_else_announces_it() {
    let mut machine = Machine::holding();
    machine.disconnect();
    assert_eq!(machine.report().state, AddressState::Holding);
    machine.assign(Duty::Keep);
    assert_eq!(machine.run(9, None), []);
    assert_eq!(machine.keeper.report(machine.seen), None);
    machine.run(2, None);
    assert_eq!(machine.report().state, AddressState::Holding);
}

#[test]
fn a_holder_restores_an_address_that_was_removed_or_misplaced() {
    let mut machine = Machine::holding();
    machine.seen.placement = None;
    let added = [(0, Effect::AddToLink), (0, Effect::Announce)];
    assert_eq!(machine.run(1, None), added);
    machine.seen.placement = Some(Placement::Loopback);
    let effects = machine.run(1, None);
    assert_eq!((effects[0].1, &effects[1..]), (Effect::Remove, &added[..]));
}

#[test]
fn probing_reports_only_after_the_last_answer_could_arrive() {
    let mut machine = Machine::new(Duty::Probe);
    assert_eq!(machine.run(1, None).len(), 2);
    machine.disconnect();
    assert_eq!(machine.keeper.report(machine.seen), None);
    assert_eq!(machine.run(1, Some(false)), [(0, Effect::Probe)]);
    assert_eq!(machine.report().rival, "02:00:00:00:00:09");
}

#[test]
fn a_holder_reports_only_a_lasting_rival_and_keeps_the_address() {
    let mut machine = Machine::holding();
    machine.run(10, Some(true));
    assert_eq!(machine.report().rival, "");
    machine.run(10, Some(true));
    assert_eq!(machine.report().rival, "02:00:00:00:00:09");
    assert_eq!(machine.report().state, AddressState::Holding);
    machine.run(15, None);
    assert_eq!(machine.report().rival, "");
}

#[test]
fn a_failure_outlasts_the_duty_that_caused_it() {
    let mut machine = Machine::new(Duty::Hold);
    machine.keeper.fail("denied".to_owned(), machine.now);
    assert_eq!(machine.run(1, None), []);
    machine.assign(Duty::Standby);
    machine.run(50, None);
    assert_eq!(machine.report().state, AddressState::Failed);
    machine.run(10, None);
    assert_eq!(machine.report().state, AddressState::Standby);
}

#[test]
fn an_address_of_the_machine_itself_is_never_touched() {
    for duty in [Duty::Probe, Duty::Hold, Duty::Accept, Duty::Standby] {
        let mut machine = Machine::new(duty);
        machine.seen.is_own = true;
        assert_eq!(machine.run(20, Some(true)), []);
        assert_eq!(machine.report().state, AddressState::Own);
    }
}

#[test]
fn a_holder_without_a_session_restores_an_address_that_nobody_else_has() {
    let mut machine = Machine::holding();
    machine.disconnect();

    for _ in 0..2 {
        machine.seen.placement = None;
        assert!(machine.keeper.listens(machine.seen));
        let effects = Vec::from_iter(machine.run(60, None).into_iter().map(|(_, effect)| effect));
        assert_eq!(effects, [Effect::Probe, Effect::Probe, Effect::Probe, Effect::AddToLink]);
    }

    machine.seen.placement = None;
    machine.run(1, None);
    machine.run(1, Some(false));
    assert_eq!(machine.run(60, None), []);
    assert_eq!(machine.seen.placement, None);
}

#[test]
fn the_address_of_a_provider_is_restored_but_a_paused_one_is_not() {
    let mut machine = Machine::new(Duty::Accept);
    machine.run(1, None);
    machine.disconnect();
    machine.seen.placement = None;
    assert_eq!(machine.run(5, None), [(0, Effect::AddToLoopback)]);

    machine.assign(Duty::Keep);
    machine.seen.placement = None;
    assert_eq!(machine.run(5, None), []);
}

#[test]
fn only_the_current_holder_announces_after_a_question() {
    let mut machine = Machine::holding();
    machine.keeper.hear_question();
    assert_eq!(machine.run(2, None), [(0, Effect::Announce), (500, Effect::Announce)]);

    machine.disconnect();
    machine.keeper.hear_question();
    assert_eq!(machine.run(2, None), []);
}
