//! Written scenarios: each takes a cluster to one fault with the [`verbs`], and asserts that nodes
//! take the path that it is about. All checks of a random run apply too. A seed chooses only the
//! timing.

mod archives;
mod copies;
mod disks;
mod keys;
mod laggards;
mod links;
mod live;
mod log;
mod members;
mod retries;
mod space;
mod starts;
mod time;
mod trials;
mod verbs;

use std::rc::Rc;

use futures::future::LocalBoxFuture;

use crate::world::World;

/// It returns its world for the final checks.
type Play = fn() -> LocalBoxFuture<'static, Rc<World>>;

/// Lists the scenarios of a file. The compiler warns of a function that is not listed.
macro_rules! scenarios {
    ($($name:ident,)*) => {
        pub(super) const ALL: &[(&str, super::Play)] =
            &[$((stringify!($name), || Box::pin($name()))),*];
    };
}
use scenarios;

/// Each scenario, as `subject::name`.
pub(crate) fn all() -> impl Iterator<Item = (String, Play)> {
    let subjects = [
        ("archives", archives::ALL),
        ("copies", copies::ALL),
        ("disks", disks::ALL),
        ("keys", keys::ALL),
        ("laggards", laggards::ALL),
        ("links", links::ALL),
        ("live", live::ALL),
        ("log", log::ALL),
        ("members", members::ALL),
        ("retries", retries::ALL),
        ("space", space::ALL),
        ("starts", starts::ALL),
        ("time", time::ALL),
        ("trials", trials::ALL),
    ];
    subjects.into_iter().flat_map(|(subject, all)| {
        all.iter().map(move |(name, play)| (format!("{subject}::{name}"), *play))
    })
}

/// Plays one scenario, and then checks the history and the states.
pub(crate) async fn play(name: &str) {
    let (_, play) = all().find(|(its, _)| its == name).expect("the name is from the list");
    let world = play().await;
    world.settle().await;
    world.check_end().await;
}
