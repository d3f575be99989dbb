//! Threads that serve clients, and how their calls get to Raft's thread and back.
//!
//! Only Raft's thread proposes entries and calls other nodes. So nothing comes between a check and
//! the proposal that follows it, and no connection to a peer depends on a thread that clients keep
//! busy. A call does such work [`on_raft`].
//!
//! Both directions have a [relay](Deliver::relay), so the calls that are ready together wake the
//! other thread once. The queues need no limit: each item belongs to a call that is charged already.

use std::cell::RefCell;
use std::thread;

use futures::future::Either;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot};

use crate::deliver::Deliver;
use crate::fatal::Fatal;

/// As much as the main thread has, on which the same calls run without client threads.
const STACK_BYTES: usize = 8 * 1024 * 1024;
/// Items of a stream that are handed over together, and how many such chunks may wait.
const CHUNK_MAX: usize = 32;
const CHUNKS_QUEUED: usize = 2;

thread_local! {
    /// Set on client threads.
    static LINK: RefCell<Option<Link>> = const { RefCell::new(None) };
}

struct Link {
    here: Deliver,
    to_raft: Deliver,
    from_raft: Deliver,
}

/// A thread with an async runtime. It ends when this is dropped.
#[derive(Debug)]
pub struct ClientThread {
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl ClientThread {
    /// Starts the thread `clients-{number}`. To be called on Raft's thread.
    pub fn start(number: usize, fatal: &Fatal) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a node that starts may open a few files");
        let (handle, raft) = (runtime.handle().clone(), Deliver::start(fatal));
        let (here, to_raft) = {
            let _entered = handle.enter();
            (Deliver::start(fatal), raft.relay(fatal))
        };
        let link = Link { from_raft: here.clone().relay(fatal), here, to_raft };
        let ((stop, stopped), guard) = (oneshot::channel(), fatal.guard("clients"));
        let run = move || {
            let _guard = guard;
            LINK.set(Some(link));
            let _ = runtime.block_on(stopped);
            LINK.set(None);
            runtime.shutdown_background();
        };
        let thread = thread::Builder::new().name(format!("clients-{number}"));
        thread.stack_size(STACK_BYTES).spawn(run).expect("a thread can be started");
        Self { runtime: handle, _stop: stop }
    }

    /// Runs tasks on the thread.
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }
}

/// Runs closures on this thread, if it is a client thread.
pub fn current() -> Option<Deliver> {
    LINK.with_borrow(|link| link.as_ref().map(|link| link.here.clone()))
}

/// Marks code that a call must reach through [`on_raft`].
#[track_caller]
pub(crate) fn forbid() {
    debug_assert!(current().is_none(), "a client thread must leave this to Raft's thread");
}

/// Runs `work` on Raft's thread if this is a client thread, and otherwise in place. Either way,
/// dropping the future cancels it, and its panic is the caller's.
pub fn on_raft<F>(work: impl FnOnce() -> F) -> impl Future<Output = F::Output> + Send
where
    F: Future<Output: Send> + Send + 'static,
{
    // It can have kilobytes, so it is made in its box, and never copied.
    let work = Box::into_pin(Box::write(Box::new_uninit(), work()));
    LINK.with_borrow(|link| {
        let Some(link) = link else { return Either::Left(work) };
        let ((mut answer, answered), back) = (oneshot::channel(), link.from_raft.clone());
        link.spawn(async move {
            tokio::select! {
                biased;
                done = work => back.send(move || drop(answer.send(done))),
                () = answer.closed() => {}
            }
        });
        Either::Right(async { answered.await.unwrap_or_else(|_| unwind()) })
    })
}

/// The same for a stream, which is made, read and dropped there. It is read a little ahead.
pub fn stream_on_raft<T: Send + 'static>(
    make: impl FnOnce() -> BoxStream<'static, T> + Send + 'static,
) -> BoxStream<'static, T> {
    LINK.with_borrow(|link| {
        let Some(link) = link else { return make() };
        let ((sender, chunks), back) = (mpsc::channel(CHUNKS_QUEUED), link.from_raft.clone());
        link.spawn(async move {
            // The end is sent too: a panic must not look like one.
            let mut all = make().ready_chunks(CHUNK_MAX).map(Some).chain(stream::iter([None]));
            while let Ok(room) = sender.clone().reserve_owned().await {
                let chunk = tokio::select! {
                    biased;
                    () = sender.closed() => None,
                    chunk = all.next() => chunk,
                };
                let Some(chunk) = chunk else { return };
                back.send(move || drop(room.send(chunk)));
            }
        });
        let chunks = stream::unfold(chunks, |mut chunks| async move {
            let chunk: Option<Vec<T>> = chunks.recv().await.unwrap_or_else(|| unwind());
            Some((stream::iter(chunk?), chunks))
        });
        chunks.flatten().boxed()
    })
}

impl Link {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.to_raft.send(move || drop(tokio::spawn(task)));
    }
}

/// Continues a panic that Raft's thread has logged and counted already.
fn unwind() -> ! {
    std::panic::resume_unwind(Box::new("the call has ended on Raft's thread"))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn work_and_streams_run_on_the_thread_of_raft_and_keep_their_order() {
        let (client, id) = (ClientThread::start(0, &Fatal::default()), || thread::current().id());
        let raft = id();
        let call = client.runtime().spawn(async move {
            assert_ne!(id(), raft);
            assert_eq!(on_raft(move || async move { id() }).await, raft);
            let make = move || stream::iter(0..1000).map(move |number| (number, id())).boxed();
            stream_on_raft(make).collect::<Vec<_>>().await
        });
        assert!(call.await.unwrap().into_iter().eq((0..1000).map(|number| (number, raft))));
    }

    #[tokio::test]
    async fn what_a_call_drops_is_cancelled() {
        let client = ClientThread::start(0, &Fatal::default());
        let (begun, mut events) = mpsc::unbounded_channel();
        let [work, item] = [begun.clone(), begun].map(|begun| async move {
            begun.send(()).unwrap();
            pending::<()>().await;
        });
        let call = client.runtime().spawn(async {
            tokio::join!(on_raft(|| work), stream_on_raft(|| item.into_stream().boxed()).count())
        });
        assert_eq!([events.recv().await, events.recv().await], [Some(()); 2]);
        call.abort();
        assert_eq!(events.recv().await, None);
    }

    #[tokio::test]
    async fn a_panic_ends_only_its_call_and_is_not_the_end_of_a_stream() {
        async fn panics() {
            panic!("on purpose");
        }
        let fatal = Fatal::default();
        let client = ClientThread::start(0, &fatal);
        let runtime = client.runtime();
        assert!(runtime.spawn(async { on_raft(panics).await }).await.unwrap_err().is_panic());
        let stream = async { stream_on_raft(|| panics().into_stream().boxed()).count().await };
        assert!(runtime.spawn(stream).await.unwrap_err().is_panic());
        assert_eq!(runtime.spawn(async { on_raft(move || async { 7 }).await }).await.unwrap(), 7);
        assert_eq!(fatal.raised().now_or_never(), None);
    }
}
