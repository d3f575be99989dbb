//! A disk loses or damages a part of a node's log.

use std::rc::Rc;
use std::time::Duration;

use balsa_engine::marks::Mark;

use crate::damage::{Harm, segments};
use crate::scenario::Scenario;
use crate::world::World;

super::scenarios! {
    a_node_without_the_end_of_its_log_elects_nobody_who_lacks_it,
}

async fn a_node_without_the_end_of_its_log_elects_nobody_who_lacks_it() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, damaged, behind] = world.roles();
    world.crash(behind);
    world.serves(leader).await;
    world.crash(leader);
    world.crash(damaged);
    let newest = segments(damaged).pop().expect("it has a log");
    world.damage(damaged, &newest, Harm::ZeroedEnd, 0, &[]);
    world.revive(&[damaged, behind]);
    world.reaches(damaged, Mark::VoteWithheld).await;
    assert!(!world.get(behind, Duration::from_secs(3)).await);
    world.heal();
    world.reaches(damaged, Mark::LogRegained).await;
    world
}
