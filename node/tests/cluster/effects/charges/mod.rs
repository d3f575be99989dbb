//! `modules/booking` sells seats while leaders fail and its payment service misbehaves. In the end,
//! seats, deposits and charges agree.

mod hall;
mod payments;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use balsa_client::{Client, Options};
use balsa_engine::testing::module_wasm;
use futures::future::join_all;
use memchr::memmem;
use parking_lot::Mutex;

use self::hall::Hall;
use self::payments::{CARDS, Payments};
use crate::fixtures::booking::{in_rust, in_typescript};
use crate::fixtures::operator::{activated, decided, history_of};
use crate::harness::{Cluster, Setup, Target, until};
use crate::modules::side_by_side::serve;

const SECRET: &str = "sk-5f1c9a7e3b2d48c6";
const HOLD_MS: u64 = 3000;

#[derive(Debug, Clone, Copy)]
enum Fault {
    KilledLeader,
    PausedLeader,
    /// It still reaches the target, so two leaders get answers.
    IsolatedLeader,
    KilledCluster,
    Delay(Duration),
    NewVersion(&'static str),
}

struct Sale {
    hall: Hall,
    target: Target,
    payments: Arc<Mutex<Payments>>,
}

impl Sale {
    /// Starts the service and the nodes.
    async fn start(cluster: &mut Cluster, booking: &[u8], give_up_after_ms: u32) -> Self {
        let payments = Arc::new(Mutex::new(Payments::default()));
        let served = payments.clone();
        let target = Target::start(move |request| served.lock().serve(request)).await;
        let (url, timeout_ms) = (target.url(), payments::TIMEOUT.as_millis());
        let tables = format!(
            "[[target]]\nname = 'payments'\nmodules = ['booking']\nurl = '{url}'\n\
             bearer_file = 'secret'\ntimeout_ms = {timeout_ms}\n\
             give_up_after_ms = {give_up_after_ms}\n\
             [[module]]\nname = 'ledger'\npath = 'ledger.wasm'\n\
             [[module]]\nname = 'booking'\npath = 'booking.wasm'\n\
             config = {{ seats = '1000', hold_ms = '{HOLD_MS}' }}\n"
        );
        fs::write(cluster.dir().join("secret"), SECRET).unwrap();
        put_module(cluster, "booking", booking);
        put_module(cluster, "ledger", &module_wasm("ledger"));
        cluster.configure(Setup { security: &tables, ..Setup::default() });
        cluster.start_all();
        serve(cluster, &["booking", "ledger"]).await;
        // It soon leaves a node that is paused.
        let client = Client::new(Options { timeout: Duration::from_secs(4), ..cluster.options() });
        Self { hall: Hall::open(client).await, target, payments }
    }

    async fn buy_with_each_card(&self) {
        join_all(CARDS.map(|card| self.hall.buy(card))).await;
    }

    /// Causes each fault while requests are in flight and customers buy.
    async fn suffer(&self, cluster: &mut Cluster, faults: &[Fault]) {
        // Nobody pays for this seat.
        self.hall.hold().await;
        for fault in faults {
            println!("--- {fault:?}");
            let leader = cluster.leader().await;
            self.buy_with_each_card().await;
            tokio::join!(self.buy_with_each_card(), self.cause(cluster, leader, *fault));
            cluster.start_all();
            cluster.ready().await;
        }
    }

    async fn cause(&self, cluster: &mut Cluster, leader: usize, fault: Fault) {
        // A purchase needs a new leader, which then sends what the old one has in flight.
        match fault {
            Fault::KilledLeader => {
                cluster.nodes[leader].kill().await;
                self.hall.buy("good").await;
            }
            Fault::PausedLeader => {
                cluster.nodes[leader].freeze();
                self.hall.buy("good").await;
                cluster.nodes[leader].thaw();
            }
            Fault::IsolatedLeader => {
                cluster.network().hold(|way| way.touches(leader));
                self.hall.buy("good").await;
                cluster.network().release(|_| true);
            }
            Fault::KilledCluster => {
                join_all(cluster.nodes.iter_mut().map(|node| node.kill())).await;
                cluster.start_all();
            }
            Fault::Delay(delay) => cluster.network().delay(delay, |_| true),
            Fault::NewVersion(name) => {
                // So that the new version gets answers to effects of the old one.
                cluster.balsa(&["effects", "pause"]).await.ends(0);
                self.buy_with_each_card().await;
                let wasm = next_version(cluster, name);
                put_module(cluster, name, &wasm);
                activated(&decided(cluster, name, &wasm, 0).await);
                cluster.balsa(&["effects", "resume"]).await.ends(0);
            }
        }
    }

    /// Replaces booking while customers hold seats. Returns whether the new module has taken over
    /// both a timer and a charge, which on a slow machine can end too soon.
    async fn hand_over(&self, cluster: &Cluster, booking: &[u8]) -> bool {
        let newest = async || history_of(cluster, "booking").await.pop().unwrap();
        let before = newest().await.index;
        self.buy_with_each_card().await;
        cluster.balsa(&["effects", "pause"]).await.ends(0);
        self.buy_with_each_card().await;
        put_module(cluster, "booking", booking);
        let activation = until("booking is replaced", async || {
            self.hall.hold().await;
            Some(newest().await).filter(|row| row.index > before)
        })
        .await;
        activated(&activation);
        let taken = self.hall.taken().await;
        cluster.balsa(&["effects", "resume"]).await.ends(0);
        self.hall.sold().await;
        let mut expiries = taken.iter().filter_map(|seat| seat["expiresMs"].as_str()?.parse().ok());
        expiries.any(|expires_ms: u64| expires_ms - HOLD_MS < activation.time_ms)
            && taken.iter().any(|seat| seat["state"] == "PAYING")
    }

    async fn check(&self, cluster: &mut Cluster) {
        let sold = self.hall.sold().await;
        self.hall.assert_deposits(&sold).await;
        let sold = sold.iter().map(|seat| seat["charge"].as_str().unwrap().into()).collect();
        self.check_charges(&sold, &given_up(cluster).await);
        cluster.assert_same_state().await;

        let bearer = format!("Bearer {SECRET}");
        assert!(
            self.target.received().iter().all(|it| it.header("authorization") == Some(&bearer))
        );
        for node in &mut cluster.nodes {
            node.kill().await;
            assert!(has(&node.data_dir, "you have sent"), "answers are stored as plain text");
            assert!(!has(&node.data_dir, SECRET), "{} has stored the secret", node.name);
            assert!(!node.log().contains(SECRET), "{} has logged the secret", node.name);
        }
    }

    fn check_charges(&self, sold: &BTreeSet<String>, given_up: &BTreeSet<String>) {
        let (payments, paid) = (self.payments.lock(), self.hall.paid.borrow());
        assert_eq!(payments.charged, *sold, "exactly the sold seats are charged");
        for (card, keys) in &payments.keys {
            let key = paid.get(card).unwrap_or_else(|| panic!("{card} is of a failed command"));
            assert_eq!(Vec::from_iter(keys), [key], "{card} has one key");
        }
        assert_eq!(BTreeSet::from_iter(paid.values()).len(), paid.len(), "no key is shared");
        for (card, key) in paid.iter() {
            let is_right = match card.split('-').next().unwrap() {
                _ if given_up.contains(key) => {
                    payments.cancelled.contains(key) || !payments.keys.contains_key(card)
                }
                "silent" => false,
                // It is cancelled too, if an earlier attempt may have arrived.
                "declined" => payments.keys.contains_key(card) && !sold.contains(key),
                "fickle" => sold.contains(key) != payments.cancelled.contains(key),
                _ => sold.contains(key),
            };
            assert!(is_right, "{card} with the key {key} has another outcome than its answer");
        }
        let counts = [paid.len(), self.target.received().len(), sold.len(), given_up.len()];
        println!("charges, requests, sold, given up: {counts:?}");
        assert!(!counts.contains(&0));
    }
}

/// The keys in the outbox. A handler that gets an answer twice fails, and would be listed too.
async fn given_up(cluster: &Cluster) -> BTreeSet<String> {
    let list = async |filter: &[&str]| {
        let arguments = [&["effects", "list", "--limit=0", "-o", "json"], filter].concat();
        until("effects are listed", async || {
            Some(cluster.balsa(&arguments).await).filter(|ran| ran.code == 0)
        })
        .await
        .json()["effects"]
            .take()
    };
    let all = list(&[]).await;
    assert_eq!(all, list(&["--state=unknown"]).await, "no effect waits, and no handler has failed");
    assert!(!all.to_string().contains(SECRET));
    all.as_array().unwrap().iter().map(|it| it["key"].as_str().unwrap().into()).collect()
}

fn put_module(cluster: &Cluster, name: &str, wasm: &[u8]) {
    let draft = cluster.dir().join(name);
    fs::write(&draft, wasm).unwrap();
    fs::rename(&draft, draft.with_extension("wasm")).unwrap();
}

/// The module with the next major version in its section.
fn next_version(cluster: &Cluster, name: &str) -> Vec<u8> {
    let mut wasm = fs::read(cluster.dir().join(name).with_extension("wasm")).unwrap();
    let before = [&[0x12, name.len() as u8], name.as_bytes(), &[0x1a]].concat();
    let length =
        memmem::rfind(&wasm, &before).expect("the version follows the name") + before.len();
    wasm[length + 1] += 1;
    wasm
}

/// Whether a file at or below `path` contains `text`.
fn has(path: &Path, text: &str) -> bool {
    let found = std::process::Command::new("grep").args(["-rqaF", text]).arg(path).status();
    let code = found.unwrap().code();
    assert!(matches!(code, Some(0 | 1)), "grep has failed");
    code == Some(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seats_and_money_add_up_though_leaders_are_killed_and_paused() {
    sell_while_leaders_fail(&in_rust()).await;
}

async fn sell_while_leaders_fail(booking: &[u8]) {
    let mut cluster = Cluster::stopped(Setup::default()).await;
    let sale = Sale::start(&mut cluster, booking, 1500).await;
    sale.suffer(&mut cluster, &[Fault::KilledLeader, Fault::PausedLeader]).await;
    sale.check(&mut cluster).await;
}

mod long {
    use super::Fault::{
        Delay, IsolatedLeader, KilledCluster, KilledLeader, NewVersion, PausedLeader,
    };
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn seats_and_money_add_up_with_slow_links_and_new_versions() {
        sell_with_all_faults(&in_rust()).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn seats_and_money_add_up_with_all_faults_in_typescript() {
        let Some(booking) = in_typescript() else { return };
        sell_with_all_faults(&booking).await;
    }

    async fn sell_with_all_faults(booking: &[u8]) {
        let Some(mut cluster) = Cluster::with_faults(Setup::default()).await else { return };
        let sale = Sale::start(&mut cluster, booking, 6000).await;
        let delay = |ms| Delay(Duration::from_millis(ms));
        for change in [delay(20), NewVersion("booking"), delay(100), NewVersion("ledger"), delay(0)]
        {
            let faults = [change, KilledLeader, PausedLeader, IsolatedLeader, KilledCluster];
            sale.suffer(&mut cluster, &faults).await;
        }
        // Only at the end, because nodes are slow with it.
        for node in &mut cluster.nodes {
            node.environment.push(("BALSA_LOG__LEVEL", "debug".into()));
        }
        sale.suffer(&mut cluster, &[KilledCluster]).await;
        sale.check(&mut cluster).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn seats_and_money_add_up_in_typescript() {
        let Some(booking) = in_typescript() else { return };
        sell_while_leaders_fail(&booking).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn rust_and_typescript_take_over_timers_and_charges_from_each_other() {
        let (rust, Some(typescript)) = (in_rust(), in_typescript()) else { return };
        let mut cluster = Cluster::stopped(Setup::default()).await;
        let sale = Sale::start(&mut cluster, &rust, 6000).await;
        let mut there = false;
        let mut back = false;
        for _ in 0..5 {
            there |= sale.hand_over(&cluster, &typescript).await;
            back |= sale.hand_over(&cluster, &rust).await;
            if there && back {
                return sale.check(&mut cluster).await;
            }
        }
        panic!("nothing was in flight: {there} for TypeScript, {back} for Rust");
    }
}
