//! Real nodes go through random histories, and always end up with the version that was asked for
//! last. The tests of the crate `balsa-replica` try far more histories, without nodes.

use std::path::PathBuf;

use balsa_engine::testing::almanac::{self, NOTE};
use balsa_engine::testing::courier;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::backups::restores::restore;
use crate::fixtures::operator::{activated, push, retry};
use crate::harness::{Act, Cluster, Setup, Target, until};
use crate::modules::side_by_side::file;

#[derive(Debug, Clone, Copy)]
enum Event {
    GoodFile,
    RejectedFile,
    /// Its server never answers, so its request stays pending.
    HangingFile,
    Setting,
    Push,
    Rollback,
    NewLeader,
    DeadNode,
    Backup,
    Restore,
}

const EVENTS: [Event; 10] = {
    use Event::*;
    [
        GoodFile,
        RejectedFile,
        HangingFile,
        Setting,
        Push,
        Rollback,
        NewLeader,
        DeadNode,
        Backup,
        Restore,
    ]
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Code {
    Good(u32),
    Rejected(u32),
    Hanging(u32),
}

/// The number of a version, and the value of its one setting.
type Version = (u32, u32);

/// What the four rules name.
#[derive(Debug, Clone, Copy)]
struct Model {
    active: Version,
    previous: Option<Version>,
    /// Whether the setting was edited since the active code came, and not changed with new code.
    is_edited: bool,
    is_rolled_back: bool,
    is_fetching: bool,
    file: (Code, u32),
}

struct Run {
    cluster: Cluster,
    server: Target,
    model: Model,
    backup: Option<(PathBuf, Model)>,
    /// For new versions and values.
    counter: u32,
}

impl Model {
    fn edit(&mut self, value: u32) {
        self.file.1 = value;
        self.active.1 = value;
        self.is_edited = true;
    }

    fn activate(&mut self, version: Version) {
        self.previous = Some(std::mem::replace(&mut self.active, version));
        self.is_edited = false;
        self.is_rolled_back = false;
        self.is_fetching = false;
    }
}

impl Run {
    async fn start() -> Self {
        let file = (Code::Good(0), 0);
        let cluster = Cluster::stopped(Setup { modules: Some(&[]), ..Setup::default() }).await;
        let server = Target::start(|_| Act::Hang).await;
        let model = Model {
            active: (0, 0),
            previous: None,
            is_edited: false,
            is_rolled_back: false,
            is_fetching: false,
            file,
        };
        let mut run = Self { cluster, server, model, backup: None, counter: 0 };
        run.write_files();
        run.cluster.start_all();
        run.cluster.ready().await;
        run
    }

    fn write_files(&self) {
        let (code, value) = self.model.file;
        let (wasm, place) = match code {
            Code::Good(number) => (almanac::wasm(&number.to_string()), None),
            Code::Rejected(number) => (courier::wasm("other", &number.to_string()), None),
            Code::Hanging(number) => (
                Vec::new(),
                Some(format!("url = '{}'\nsha256 = '{number:064}'", self.server.url())),
            ),
        };
        let modules = [file("almanac", &wasm)];
        let toml = self.cluster.toml(Setup { modules: Some(&modules), ..Setup::default() });
        let toml = place.map_or(toml.clone(), |it| toml.replace("path = \"almanac.wasm\"", &it));
        let toml = format!("{toml}config = {{ a = {value} }}\n");
        let files = [("balsa.toml", toml.as_bytes()), ("almanac.wasm", &wasm)];
        self.cluster.nodes.iter().for_each(|node| node.volume.replace_all(&files));
    }

    async fn play(&mut self, event: Event) {
        println!("--- {event:?}");
        self.counter += 1;
        let (new, model) = (self.counter, &mut self.model);
        match event {
            Event::GoodFile => {
                model.file = (Code::Good(new), new);
                model.activate((new, new));
            }
            Event::RejectedFile | Event::HangingFile => {
                model.is_fetching = matches!(event, Event::HangingFile);
                let code = if model.is_fetching { Code::Hanging(new) } else { Code::Rejected(new) };
                model.file = (code, new);
                model.is_edited = false;
            }
            Event::Setting => model.edit(new),
            Event::Push => {
                let node = self.cluster.running().last().unwrap();
                activated(&push(node, &almanac::wasm(&new.to_string())).await);
                model.activate((new, model.active.1));
            }
            Event::Rollback => self.roll_back().await,
            Event::NewLeader => self.cluster.lead(self.cluster.follower().await).await,
            Event::DeadNode => {
                self.revive().await;
                let leader = self.cluster.leader().await;
                self.cluster.nodes[leader].kill().await;
            }
            Event::Backup => {
                let path = self.cluster.dir().join(format!("backup-{new}"));
                self.cluster.balsa(&["backup", &path.display().to_string()]).await.ends(0);
                self.backup = Some((path, *model));
            }
            Event::Restore => self.restore().await,
        }
        self.write_files();
        self.check().await;
    }

    async fn roll_back(&mut self) {
        let ran = self.cluster.balsa(&["module", "rollback", "almanac"]).await;
        let Some(previous) = self.model.previous else { return drop(ran.ends(5)) };
        ran.ends(0);
        if !self.model.is_rolled_back {
            let was_edited = self.model.is_edited;
            self.model.activate(previous);
            if was_edited {
                self.model.edit(self.model.file.1);
            }
        }
        self.model.is_rolled_back = true;
        self.model.is_fetching = false;
    }

    async fn revive(&mut self) {
        self.cluster.nodes.iter_mut().filter(|node| !node.runs()).for_each(|node| node.start());
        self.cluster.ready().await;
    }

    async fn restore(&mut self) {
        let Some((path, old)) = self.backup.clone() else { return };
        for node in &mut self.cluster.nodes {
            if node.runs() {
                node.kill().await;
            }
            node.lose_volume();
        }
        restore(&self.cluster, &path).await.ends(0);
        self.revive().await;

        let file = self.model.file;
        self.model = Model { file, is_fetching: false, ..old };
        if file.0 != old.file.0 {
            self.model.is_edited = false;
        } else if file.1 != old.file.1 {
            self.model.edit(file.1);
        }
    }

    /// Waits until the leader has logged the files, and has done all that can end.
    async fn check(&self) {
        let Model { active: (number, value), is_fetching, file, .. } = self.model;
        let leader = &self.cluster.nodes[self.cluster.leader().await];
        until("the leader knows the files", async || {
            let nodes = leader.operators_status().await?.nodes;
            let configs = nodes.iter().filter_map(|node| node.desired.as_ref()?.modules.first());
            (configs.filter(|it| it.config == format!("a\t{}", file.1)).count() >= 2).then_some(())
        })
        .await;
        // Before any call of an operator, the leader logs the files.
        assert_eq!(retry(leader, "no such module", &[]).await, Vec::<String>::new());

        until(&format!("the cluster is at {:?}", self.model), async || {
            let status = leader.operators_status().await?;
            let own = status.nodes.iter().find(|node| node.name == leader.name)?;
            let is_at_rest = own.changes.len() == usize::from(is_fetching);
            let reply = self.cluster.client().command(NOTE, "").await.ok()?;
            let is_named = own.modules[0].version == number.to_string();
            (is_at_rest && is_named && almanac::settings(reply.message) == format!("a\t{value}"))
                .then_some(())
        })
        .await;
    }
}

/// Each round has each event once.
async fn run(seed: u64, rounds: usize) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut run = Run::start().await;
    run.play(Event::Backup).await;
    for _ in 0..rounds {
        let mut events = EVENTS;
        events.shuffle(&mut random);
        for event in events {
            run.play(event).await;
        }
        if random.random() {
            run.revive().await;
        }
    }
    run.revive().await;
    run.cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_request_wins_whatever_happens_to_the_nodes() {
    run(1, 2).await;
}

mod long {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn the_newest_request_wins_with_more_seeds() {
        for seed in 2..10 {
            println!("--- seed {seed}");
            super::run(seed, 4).await;
        }
    }
}
