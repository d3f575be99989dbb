//! The programs that meet one fault, and what each must achieve.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::call;
use super::puts::{Failure, Outcome, Puts, Retries};
use crate::fixtures::recipes::{Language, Recipes};
use crate::harness::{Cluster, Running, until, until_within};

/// Between two puts of a client.
const PACE: Duration = Duration::from_millis(250);
/// The slowest client notices a frozen node after 22 s. Without the page's options, it takes 48 s.
const NOTICED_WITHIN: Duration = Duration::from_secs(35);

/// A client from the manual of the newest release.
pub(super) struct ReleasedClient {
    pub(super) commit: String,
    pub(super) language: Language,
    pub(super) recipes: Recipes,
}

/// Which clients may report a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MayFail {
    None,
    /// Any client, when its deadline is used up.
    AtTheDeadline,
    All,
}

pub(super) struct Crowd {
    clients: Vec<Puts>,
    locks: Vec<Lock>,
    queues: Vec<Queue>,
    dir: PathBuf,
}

/// One program holds it, and another waits for it.
struct Lock {
    name: String,
    holder: Running,
    waiter: Running,
    /// Whether it is held by `balsa lock --ttl 5s`.
    is_short: bool,
}

/// One worker has a job that outlasts the fault, and another would take it over.
struct Queue {
    name: String,
    workers: [Running; 2],
}

impl Crowd {
    /// Without workers and holders.
    pub(super) fn of_clients(recipes: &Recipes, languages: &[Language], row: u32) -> Self {
        let client = |&language| {
            let caller = recipes.caller(language, &format!("{row}-{language:?}"));
            Puts::new(caller, retries_of(language))
        };
        let clients = languages.iter().map(client).collect();
        Self { clients, locks: Vec::new(), queues: Vec::new(), dir: recipes.dir.clone() }
    }

    /// Returns once all programs are at work.
    pub(super) async fn gather(
        recipes: &Recipes,
        languages: &[Language],
        released: &[ReleasedClient],
        row: u32,
        cluster: &Cluster,
    ) -> Self {
        use Language::{CommandLine, Python, TypeScript};
        let mut crowd = Self::of_clients(recipes, languages, row);
        for ReleasedClient { commit, language, recipes } in released {
            let caller = recipes.caller(*language, &format!("{row}-{language:?}-of-{commit}"));
            crowd.clients.push(Puts::new(caller, retries_of(*language)));
        }
        for language in [Python, TypeScript].into_iter().filter(|it| languages.contains(it)) {
            let name = format!("{row}-{language:?}");
            let worker = |at| recipes.worker(language, &name, &format!("{name}-worker-{at}"));
            let queue = Queue { name: name.clone(), workers: [0, 1].map(worker) };
            queue.enqueue(cluster, "slow").await;
            crowd.queues.push(queue);
        }

        crowd.puts_succeed().await;
        // The shortest lease begins last, when the other programs have started.
        for language in
            [Python, TypeScript, CommandLine].into_iter().filter(|it| languages.contains(it))
        {
            let name = format!("{row}-{language:?}");
            let holder = recipes.holder(language, &name, &format!("{name}-holder"));
            holder.says("working").await;
            let waiter = recipes.holder(language, &name, &format!("{name}-waiter"));
            crowd.locks.push(Lock { name, holder, waiter, is_short: language == CommandLine });
        }
        crowd.streams_go_on(cluster).await;
        for queue in &crowd.queues {
            queue.says(&format!("sending {}", queue.job("slow"))).await;
        }
        crowd
    }

    /// Runs `work` while all clients put.
    pub(super) async fn calls_during<T>(&self, work: impl Future<Output = T>) -> T {
        let calls = async {
            loop {
                self.clients.iter().for_each(Puts::begin_unless_busy);
                tokio::time::sleep(PACE).await;
            }
        };
        tokio::select! {
            done = work => done,
            never = calls => never,
        }
    }

    /// Each client puts now, however many of its puts are open. Returns the names.
    pub(super) fn begin_puts(&self) -> Vec<String> {
        self.clients.iter().map(Puts::begin).collect()
    }

    /// Each client puts now, and the store has that. Returns the names.
    pub(super) async fn puts_are_applied(&self, cluster: &Cluster) -> Vec<String> {
        let names = self.begin_puts();
        for name in &names {
            let get = || call(cluster, "kvstore.v1.KvStore/Get", json!({ "key": base64(name) }));
            until(&format!("{name} is stored"), async || get().await.get("kv").map(drop)).await;
        }
        names
    }

    /// Each client puts now, and learns that it has succeeded.
    pub(super) async fn puts_succeed(&self) {
        let names = self.begin_puts();
        self.puts_end(&names, Outcome::Applied).await;
    }

    /// `names` has one for each client.
    pub(super) async fn puts_end(&self, names: &[String], expected: Outcome) {
        for (client, name) in self.clients.iter().zip(names) {
            let outcome = until(&format!("{name} ends"), async || client.outcomes()[name]).await;
            assert_eq!(outcome, expected, "{name}");
        }
    }

    /// Each client's stream brings a value that is written from now on.
    pub(super) async fn streams_go_on(&self, cluster: &Cluster) {
        let mark = format!("mark-{}", rand::random::<u32>());
        let put = json!({ "key": base64("mark"), "value": base64(&mark) });
        for Puts { caller, .. } in &self.clients {
            until_within(NOTICED_WITHIN, &format!("{} has a stream", caller.name), async || {
                call(cluster, "kvstore.v1.KvStore/Put", put.clone()).await;
                caller.said().contains(&mark).then_some(())
            })
            .await;
        }
    }

    /// The waiting workers do a new job, and the holders renew their leases.
    pub(super) async fn work_goes_on(&self, cluster: &Cluster) {
        let mut ends = Vec::new();
        for lock in &self.locks {
            ends.extend(lock.end_ms(cluster).await.map(|end_ms| (lock, end_ms)));
        }
        for queue in &self.queues {
            std::fs::write(self.dir.join(queue.job("quick")), "").unwrap();
            queue.enqueue(cluster, "quick").await;
        }

        for queue in &self.queues {
            queue.says(&format!("sending {}", queue.job("quick"))).await;
        }
        for (lock, end_ms) in ends {
            let is_renewed =
                async || lock.end_ms(cluster).await.is_none_or(|it| it > end_ms + 2500);
            until(&format!("{} is renewed", lock.name), async || is_renewed().await.then_some(()))
                .await;
        }
        self.puts_succeed().await;
    }

    /// All puts end, and the store has each at most once, and those that succeeded.
    pub(super) async fn check_puts(&self, cluster: &Cluster, may_fail: MayFail) {
        for client in &self.clients {
            let name = &client.caller.name;
            let outcomes = until(&format!("the puts of {name} end"), async || {
                Some(client.outcomes()).filter(|all| all.values().all(Option::is_some))
            })
            .await;
            let failures = client.failures();
            let is_late = |failure: &Failure| failure.after >= client.retries.last_for();
            let is_allowed = |failure| match may_fail {
                MayFail::None => false,
                MayFail::AtTheDeadline => is_late(failure),
                MayFail::All => true,
            };
            for failure in &failures {
                assert!(is_allowed(failure), "after {:?}: {}", failure.after, failure.result);
            }

            let request = json!({ "prefix": base64(&format!("{name}/")), "limit": 1000 });
            let list = call(cluster, "kvstore.v1.KvStore/List", request).await;
            let version =
                |kv: &Value| (kv["key"].as_str().unwrap().to_owned(), number(&kv["version"]));
            let versions: BTreeMap<_, _> =
                list["kvs"].as_array().unwrap().iter().map(version).collect();
            for (put, outcome) in outcomes {
                let version = versions.get(&base64(&put)).copied();
                let may_be_absent = outcome == Some(Outcome::Unknown);
                assert!(
                    version == Some(1) || may_be_absent && version.is_none(),
                    "{put}: {version:?}"
                );
            }
        }
    }

    /// The slow jobs end, and were done once. The locks pass to the waiters, and no earlier.
    /// Returns how many short leases were lost.
    pub(super) async fn finish(&self, cluster: &Cluster) -> u64 {
        for queue in &self.queues {
            std::fs::write(self.dir.join(queue.job("slow")), "").unwrap();
        }
        let mut kept = Vec::new();
        for lock in &self.locks {
            if lock.end_ms(cluster).await.is_some() && !lock.holder.said().contains("lost the lock")
            {
                lock.holder.terminate();
                kept.push(lock);
            }
        }

        for queue in &self.queues {
            until(&format!("{} is empty", queue.name), async || {
                let stats =
                    call(cluster, "queue.v1.Queue/GetStats", json!({ "queue": queue.name })).await;
                ["waiting", "inFlight", "dead"]
                    .iter()
                    .all(|it| stats["stats"][it].is_null())
                    .then_some(())
            })
            .await;
            let said = queue.said();
            assert!(said.matches("sending").count() == 2 && !said.contains("another"), "{said}");
        }
        for lock in &kept {
            lock.waiter.says("working").await;
            let (first, next) = (tokens(&lock.holder), tokens(&lock.waiter));
            assert!(first.len() == 1 && first < next, "{}: {first:?}, {next:?}", lock.name);
        }
        (self.locks.len() - kept.len()) as u64
    }
}

impl Lock {
    /// When the holder's first lease ends. Only a short one may be lost.
    async fn end_ms(&self, cluster: &Cluster) -> Option<u64> {
        let lock = call(cluster, "lock.v1.Lock/Inspect", json!({ "name": self.name })).await;
        let is_held = lock["lease"]["token"] == tokens(&self.holder)[0].to_string().as_str();
        assert!(is_held || self.is_short, "{} was lost", self.name);
        is_held.then(|| number(&lock["lease"]["expiresMs"]))
    }
}

impl Queue {
    fn job(&self, kind: &str) -> String {
        format!("{}-{kind}", self.name)
    }

    async fn enqueue(&self, cluster: &Cluster, kind: &str) {
        let message = json!({ "queue": self.name, "body": base64(&self.job(kind)) });
        call(cluster, "queue.v1.Queue/Enqueue", message).await;
    }

    fn said(&self) -> String {
        self.workers.iter().map(Running::said).collect()
    }

    async fn says(&self, text: &str) {
        until(&format!("a worker says {text:?}"), async || {
            self.said().contains(text).then_some(())
        })
        .await;
    }
}

fn retries_of(language: Language) -> Retries {
    match language {
        Language::CommandLine => Retries::CommandLine,
        _ => Retries::Loop,
    }
}

/// The tokens with which a holder has worked, in their order.
fn tokens(holder: &Running) -> Vec<u64> {
    let said = holder.said();
    let tokens = said.lines().filter_map(|line| line.strip_prefix("working with token "));
    let mut tokens: Vec<_> = tokens.map(|token| token.parse().unwrap()).collect();
    tokens.dedup();
    tokens
}

fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

fn number(value: &Value) -> u64 {
    value.as_str().unwrap().parse().unwrap()
}
