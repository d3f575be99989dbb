//! Replaces the pods that Kubernetes' rolling update would never reach.
//!
//! Kubernetes goes from the highest ordinal down, and waits until each new pod is ready. If a lower
//! pod needs the new template to start, the higher pod waits for that pod, and the update never
//! ends. So a node deletes an outdated pod that stays unready, and Kubernetes creates the pod again
//! from the new template. A deleted pod that the majority needs keeps voting.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::stateful_set::wanted_pods;
use super::{Kind, Namespace, is_deleted};
use crate::config::REPLICAS_MAX;

/// During an election or a short restart, pods are unready for less time.
const STUCK_AFTER: Duration = Duration::from_secs(20);

#[derive(Debug)]
struct Pod {
    name: String,
    uid: String,
    is_updated: bool,
    is_ready: bool,
    is_deleted: bool,
}

impl Pod {
    fn of(object: &Value, revision: &Value) -> Self {
        let metadata = &object["metadata"];
        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        Self {
            name: metadata["name"].as_str().unwrap_or_default().to_owned(),
            uid: metadata["uid"].as_str().unwrap_or_default().to_owned(),
            is_updated: metadata["labels"]["controller-revision-hash"] == *revision,
            is_ready: conditions.any(|it| it["type"] == "Ready" && it["status"] == "True"),
            is_deleted: is_deleted(object),
        }
    }
}

/// One node's view of the rolling update.
pub(super) struct Rollout {
    own_name: String,
    /// By the UID of each pod.
    unready_since: BTreeMap<String, Instant>,
}

impl Rollout {
    pub(super) fn of_pod(own_name: &str) -> Self {
        Self { own_name: own_name.to_owned(), unready_since: BTreeMap::new() }
    }

    /// Deletes one pod that holds up the update of the StatefulSet `set`, if there is such a pod.
    pub(super) fn help(&mut self, api: &Namespace, set: &Value) -> Result<(), String> {
        let mut pods = Vec::new();
        for name in pods_in_update(set) {
            let object = api.get(Kind::POD, &name)?;
            pods.extend(object.map(|it| Pod::of(&it, &set["status"]["updateRevision"])));
        }

        let Some(Pod { name, uid, .. }) = self.stuck(&pods, Instant::now()) else { return Ok(()) };
        tracing::info!("the pod {name} is not ready, and is replaced to get the new template");
        api.delete(Kind::POD, name, uid)
    }

    fn stuck<'a>(&mut self, pods: &'a [Pod], now: Instant) -> Option<&'a Pod> {
        let unready = || pods.iter().filter(|pod| !pod.is_ready);
        let since = |pod: &Pod| self.unready_since.get(&pod.uid).copied().unwrap_or(now);
        self.unready_since = unready().map(|pod| (pod.uid.clone(), since(pod))).collect();

        // A broken template must stop at the first pod. But without a majority even a good template
        // gives an unready pod, whose node can at least tell that the template starts.
        let is_suspect = unready().any(|pod| pod.is_updated);
        let starts = pods.iter().any(|pod| pod.is_updated && pod.name == self.own_name);
        if is_suspect && !(starts && unready().count() == pods.len()) {
            return None;
        }
        let is_stuck = |pod: &Pod| now - self.unready_since[&pod.uid] >= STUCK_AFTER;
        unready().rfind(|pod| !pod.is_updated && !pod.is_deleted && is_stuck(pod))
    }
}

/// The names of the pods, while Kubernetes replaces all of them. With another strategy or a
/// partition, the operator decides which pods change.
fn pods_in_update(set: &Value) -> Vec<String> {
    let (strategy, status) = (&set["spec"]["updateStrategy"], &set["status"]);
    let is_automatic = strategy["rollingUpdate"]["partition"] == 0;
    let is_current = status["observedGeneration"] == set["metadata"]["generation"];
    let updated = status["updatedReplicas"].as_u64().unwrap_or(0);
    let wanted = wanted_pods(set).min(REPLICAS_MAX);
    if !is_automatic || !is_current || updated >= wanted.into() {
        return Vec::new();
    }

    let name = set["metadata"]["name"].as_str().unwrap_or_default();
    (0..wanted).map(|ordinal| format!("{name}-{ordinal}")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A word for each pod: `old` or `new`, with `!` if it is unready and `-` if it is deleted.
    fn pods(words: &str) -> Vec<Pod> {
        let pod = |(ordinal, word): (usize, &str)| {
            let ready = if word.contains('!') { "False" } else { "True" };
            let object = json!({
                "metadata": {
                    "name": format!("balsa-{ordinal}"),
                    "uid": format!("{ordinal}{}", &word[..3]),
                    "labels": {"controller-revision-hash": &word[..3]},
                    "deletionTimestamp": word.contains('-').then_some("soon"),
                },
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            Pod::of(&object, &json!("new"))
        };
        words.split(' ').enumerate().map(pod).collect()
    }

    /// The pod that the node `own_name` deletes if nothing changes.
    fn replaced(own_name: &str, words: &str) -> Option<String> {
        let (mut rollout, pods, now) = (Rollout::of_pod(own_name), pods(words), Instant::now());
        assert!(rollout.stuck(&pods, now).is_none());
        rollout.stuck(&pods, now + STUCK_AFTER).map(|pod| pod.name.clone())
    }

    #[test]
    fn an_outdated_pod_that_stays_unready_is_replaced() {
        assert_eq!(replaced("balsa-1", "old! old old-").unwrap(), "balsa-0");
        assert_eq!(replaced("balsa-1", "old! old- new").unwrap(), "balsa-0");
        assert_eq!(replaced("balsa-1", "old!- old old-"), None);
        assert_eq!(replaced("balsa-1", "old old old-"), None);
    }

    #[test]
    fn a_template_that_fails_reaches_no_second_pod_unless_none_is_ready() {
        assert_eq!(replaced("balsa-1", "old! old new!"), None);
        assert_eq!(replaced("balsa-2", "old! old new!"), None);
        assert_eq!(replaced("balsa-1", "old! old! new!"), None, "it may not even start");
        assert_eq!(replaced("balsa-2", "old! old! new!").unwrap(), "balsa-1");
    }

    #[test]
    fn the_time_counts_anew_after_a_pod_was_ready() {
        let (mut rollout, now) = (Rollout::of_pod("balsa-1"), Instant::now());
        for (step, words) in (0..).zip(["old! old old", "old old old", "old! old old"]) {
            assert!(rollout.stuck(&pods(words), now + step * STUCK_AFTER).is_none());
        }
    }

    #[test]
    fn pods_are_left_alone_unless_kubernetes_updates_all_of_them() {
        let set = json!({
            "metadata": {"name": "db", "generation": 2},
            "spec": {"replicas": 2, "updateStrategy": {"rollingUpdate": {"partition": 0}}},
            "status": {"observedGeneration": 2, "updatedReplicas": 1},
        });
        assert_eq!(pods_in_update(&set), ["db-0", "db-1"]);

        for (path, value) in [
            ("/spec/updateStrategy/rollingUpdate/partition", json!(1)),
            ("/spec/updateStrategy", json!({"type": "OnDelete"})),
            ("/spec/replicas", json!(0)),
            ("/status/observedGeneration", json!(1)),
            ("/status/updatedReplicas", json!(2)),
            ("/metadata", json!({"generation": 2, "deletionTimestamp": "now"})),
        ] {
            let mut changed = set.clone();
            *changed.pointer_mut(path).unwrap() = value;
            assert!(pods_in_update(&changed).is_empty(), "{path}");
        }
    }
}
