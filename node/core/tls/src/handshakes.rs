//! A thread of their own for TLS handshakes, so that the cryptography of many new connections
//! delays neither Raft nor running calls.

use std::io;
use std::os::fd::AsFd;
use std::sync::LazyLock;

use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio_rustls::TlsStream;

/// The runtime with this thread.
pub(crate) static THREAD: LazyLock<Runtime> = LazyLock::new(|| {
    let mut runtime = Builder::new_multi_thread();
    runtime.worker_threads(1).thread_name("tls").enable_all();
    runtime.build().expect("a thread can be started")
});

/// Runs a handshake on the [`THREAD`]. Dropping the future cancels it.
pub(crate) async fn run<H>(
    stream: TcpStream,
    handshake: impl FnOnce(TcpStream) -> H + Send + 'static,
) -> io::Result<TlsStream<TcpStream>>
where
    H: Future<Output = io::Result<TlsStream<TcpStream>>> + Send + 'static,
{
    let stream = stream.into_std()?;
    // Dropping the set aborts the task.
    let mut tasks = JoinSet::new();
    let task = async move { handshake(TcpStream::from_std(stream)?).await };
    tasks.spawn_on(task, THREAD.handle());
    let done = tasks.join_next().await.expect("there is one task");
    let mut stream = done.map_err(io::Error::other)??;

    // From now on the runtime of the caller polls the socket, instead of the other thread.
    let socket = stream.get_mut().0;
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(stream)
}
