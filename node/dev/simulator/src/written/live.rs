//! Live queries, without the other readers.

use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::clients;
use crate::module::STREAMED;
use crate::pages::Pages;
use crate::scenario::Scenario;
use crate::world::World;

super::scenarios! {
    pages_show_the_end_of_each_burst,
}

/// Threads wait long for a processor, so writes fall between the run of a query and its wait. The
/// socket of a slow page holds less than one result.
async fn pages_show_the_end_of_each_burst() -> Rc<World> {
    let scenario = Scenario { jitter: 20_000, sync: 100, window: 4 << 10, ..Scenario::plain(1) };
    let world = World::serving(scenario).await;
    let pages = Pages::start(&world);
    let mut writers = JoinSet::new();
    for book in STREAMED {
        writers.spawn_local(clients::write_streams(world.clone(), book));
    }
    sleep(Duration::from_secs(40)).await;
    pages.check(&world).await;
    world
}
