//! The number of panics.

use std::sync::LazyLock;

use prometheus_client::metrics::counter::Counter;

/// Panics in this process since [`count_panics`].
pub static PANICS: LazyLock<Counter> = LazyLock::new(Counter::default);

/// Counts each panic of this process from now on, and logs it in the format of other events.
pub fn count_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.inc();
        tracing::error!(thread = std::thread::current().name(), "{panic}");
        print(panic);
    }));
}
