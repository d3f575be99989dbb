//! Ends a node after a host fault.
//!
//! A host fault (a failing disk, corruption, an exhausted pool) is unrelated to the command that
//! hit it, so it must not become a reply. It is raised here, no more work is done, and the node's
//! main task ends the process. Only the first fault is kept.
//!
//! A panic in a task or thread that the node needs is such a fault, and so is its unexpected end:
//! the node would stay ready without digests, alarms or checkpoints. Tasks that serve one
//! connection or call are not supervised. Their panics end only them, and are counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::SetOnce;

/// Where a fault is raised and awaited. Clones are the same one.
#[derive(Debug, Clone, Default)]
pub struct Fatal(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    why: SetOnce<String>,
    /// The node closes, so its tasks may end.
    closing: AtomicBool,
}

/// Raises a fault if a panic drops it.
#[derive(Debug)]
#[must_use = "it guards only while it exists"]
pub struct PanicGuard {
    fatal: Fatal,
    name: &'static str,
}

impl Fatal {
    /// Ends the node, because of `why`.
    pub fn raise(&self, why: impl std::fmt::Display) {
        let why = why.to_string();
        if self.0.why.set(why.clone()).is_ok() {
            tracing::error!(why, "host fault: this node stops");
        }
    }

    /// Waits for a fault.
    pub async fn raised(&self) -> String {
        self.0.why.wait().await.clone()
    }

    /// For the task or thread `name`, whose panic ends the node.
    pub fn guard(&self, name: &'static str) -> PanicGuard {
        PanicGuard { fatal: self.clone(), name }
    }

    /// Starts a task that may end, but not panic.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let guard = self.guard(name);
        tokio::spawn(async move {
            let _guard = guard;
            task.await;
        });
    }

    /// Starts a task that must run until the node closes.
    pub fn keep(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let fatal = self.clone();
        self.spawn(name, async move {
            task.await;
            if !fatal.0.closing.load(Ordering::Relaxed) {
                fatal.raise(format!("the task `{name}` has ended"));
            }
        });
    }

    /// Lets the tasks of [`Self::keep`] end.
    pub fn close(&self) {
        self.0.closing.store(true, Ordering::Relaxed);
    }
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.fatal.raise(format!("`{}` has panicked, which is a bug in Balsa", self.name));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::task::yield_now;

    use super::*;

    /// The fault after the tasks that `start` has spawned have run.
    async fn fault(start: impl FnOnce(&Fatal)) -> Option<String> {
        let fatal = Fatal::default();
        start(&fatal);
        while Arc::strong_count(&fatal.0) > 1 {
            yield_now().await;
        }
        fatal.raised().now_or_never()
    }

    async fn panics() {
        yield_now().await;
        panic!("on purpose");
    }

    #[tokio::test]
    async fn a_panic_of_a_task_or_thread_is_a_fault() {
        let expected = Some("`it` has panicked, which is a bug in Balsa".to_owned());
        assert_eq!(fault(|fatal| fatal.spawn("it", panics())).await, expected);
        assert_eq!(fault(|fatal| fatal.keep("it", panics())).await, expected);
        let thread = |fatal: &Fatal| {
            let guard = fatal.guard("it");
            std::thread::spawn(move || {
                let _guard = guard;
                panic!("on purpose");
            });
        };
        assert_eq!(fault(thread).await, expected);
    }

    #[tokio::test]
    async fn a_task_that_is_kept_may_end_only_when_the_node_closes() {
        assert_eq!(fault(|fatal| fatal.spawn("it", async {})).await, None);
        let ended = fault(|fatal| fatal.keep("it", async {})).await;
        assert_eq!(ended.unwrap(), "the task `it` has ended");
        let closes = |fatal: &Fatal| {
            fatal.keep("it", async {});
            fatal.close();
        };
        assert_eq!(fault(closes).await, None);
    }
}
