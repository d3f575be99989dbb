//! The StatefulSet of this node's pod: how many pods it wants, and the pods that hold up its rolling
//! update.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, thread};

use balsa_consensus::fatal::Fatal;
use serde_json::Value;

use super::rollout::Rollout;
use super::{Failure, Kind, Namespace, is_deleted};

/// The environment variable with the name of the StatefulSet.
const VARIABLE: &str = "BALSA_STATEFUL_SET";
const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// While the API is down, a node's stop takes this much longer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What a node last read of its StatefulSet.
#[derive(Debug)]
pub(crate) struct StatefulSet {
    name: String,
    /// 0 if the StatefulSet or its namespace is deleted, or if the pod may not read them.
    replicas: AtomicU32,
}

impl StatefulSet {
    /// Follows the StatefulSet of the pod `own_name` until the result is dropped. `None` if
    /// [`VARIABLE`] is not set.
    ///
    /// # Panics
    ///
    /// If the system cannot start a thread.
    pub(crate) fn follow(own_name: &str, fatal: &Fatal) -> Option<Arc<Self>> {
        let name = env::var(VARIABLE).ok().filter(|name| !name.is_empty())?;
        let set = Arc::new(Self { name, replicas: AtomicU32::new(0) });
        let (followed, guard) = (Arc::downgrade(&set), fatal.guard("stateful set"));
        let mut rollout = Rollout::of_pod(own_name);

        let run = move || {
            let (_guard, mut has_failed) = (guard, false);
            while let Some(set) = followed.upgrade() {
                let result = set.read().and_then(|(api, object)| rollout.help(&api, &object));
                if let (Err(why), false) = (&result, has_failed) {
                    tracing::warn!(
                        "{why}. Meanwhile this node does not notice if the StatefulSet shrinks, \
                         and replaces no pod that holds up a rolling update \
                         (docs/operating/kubernetes.md#rolling-updates)"
                    );
                }
                has_failed = result.is_err();
                drop(set);
                thread::sleep(POLL_INTERVAL);
            }
        };
        thread::Builder::new().name("kubernetes".into()).spawn(run).expect("a thread can start");
        Some(set)
    }

    /// The number of pods that are wanted, if that is known and not zero.
    pub(crate) fn replicas(&self) -> Option<u32> {
        Some(self.replicas.load(Ordering::Relaxed)).filter(|count| *count > 0)
    }

    /// Updates [`Self::replicas`] now. Each of its two requests blocks for up to [`TIMEOUT`].
    pub(crate) fn refresh(&self) {
        // The thread of `follow` reports errors.
        let _ = self.read();
    }

    /// The object is null if the StatefulSet does not exist, or its namespace is deleted.
    fn read(&self) -> Result<(Namespace, Value), String> {
        let api = Namespace::of_pod(TIMEOUT)?;
        let object = api.is_deleted().and_then(|is_deleted| match is_deleted {
            // Kubernetes deletes a namespace's pods first, and its StatefulSets only after them.
            true => Ok(Value::Null),
            false => api.get(Kind::STATEFUL_SET, &self.name).map(Option::unwrap_or_default),
        });
        self.note(object.as_ref());
        Ok((api, object?))
    }

    fn note(&self, answer: Result<&Value, &Failure>) {
        let replicas = match answer {
            Ok(object) => wanted_pods(object),
            // Deleting the manifests also deletes the Role.
            Err(failure) if failure.is_denied => 0,
            // An outage of the API must not release a node that the majority needs.
            Err(_) => return,
        };
        self.replicas.store(replicas, Ordering::Relaxed);
    }
}

/// How many pods a StatefulSet wants.
pub(super) fn wanted_pods(set: &Value) -> u32 {
    let replicas = set["spec"]["replicas"].as_u64().filter(|_| !is_deleted(set));
    replicas.and_then(|count| count.try_into().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_number_of_pods_outlasts_an_outage_of_the_api_but_not_a_deletion() {
        let set = StatefulSet { name: "balsa".into(), replicas: AtomicU32::new(0) };
        let object = json!({"spec": {"replicas": 3}});
        let failure = |is_denied| Failure { message: String::new(), is_denied };
        for (answer, replicas) in
            [(Err(failure(false)), Some(3)), (Err(failure(true)), None), (Ok(Value::Null), None)]
        {
            set.note(Ok(&object));
            set.note(answer.as_ref());
            assert_eq!(set.replicas(), replicas, "{answer:?}");
        }
    }
}
