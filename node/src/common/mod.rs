//! What several commands need. Nothing here knows a command.

mod advice;
pub(crate) mod certificate;
pub(crate) mod check;
pub(crate) mod code;
pub(crate) mod console;
mod credentials;
pub(crate) mod describe;
pub(crate) mod destination;
pub(crate) mod error;
pub(crate) mod hints;
pub(crate) mod import;
pub(crate) mod import_dry_run;
pub(crate) mod json;
pub(crate) mod local;
pub(crate) mod log;
pub(crate) mod new_cluster;
pub(crate) mod node;
pub(crate) mod origin;
pub(crate) mod output;
pub(crate) mod place;
pub(crate) mod probe;
pub(crate) mod progress;
pub(crate) mod push;
pub(crate) mod query;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod source;
pub(crate) mod store;
pub(crate) mod trial;
pub(crate) mod unused;
pub(crate) mod value;

use tokio::signal::unix::{SignalKind, signal};

pub(crate) use self::error::{Error, Exit, file_error};
pub(crate) use self::output::Terminal;
pub(crate) use self::session::{SLOW_TIMEOUT, STREAM_TIMEOUT, Session, TIMEOUT, no_global_dir};

/// Makes files and directories that this process creates accessible to its user only.
pub(crate) fn keep_private() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
}

pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("it does not panic")
}

/// Ends at the first Ctrl-C or SIGTERM after this call. From then on, those no longer end the
/// process.
pub(crate) fn interrupted() -> impl Future<Output = ()> {
    let [mut interrupt, mut terminate] = [SignalKind::interrupt(), SignalKind::terminate()]
        .map(|kind| signal(kind).expect("these signals can be caught"));
    async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}
