//! Compiles modules, one at a time.

use std::sync::Arc;

use balsa_engine::state_machine::Reader;
use balsa_engine::wasm::{Engine, HostFault, Module, Rejection};
use balsa_protocol::ids::ModuleHash;

pub(crate) struct Compiler {
    engine: Engine,
    /// Held while a module is compiled.
    compiling: Arc<tokio::sync::Mutex<()>>,
}

impl Compiler {
    pub(super) fn new(engine: Engine) -> Self {
        Self { engine, compiling: Arc::default() }
    }

    /// Compiles a module on a thread of its own, since that takes up to a minute. Only one is
    /// compiled at a time, even if the caller has given up. The code stays in the engine's memory,
    /// where the activation finds it.
    pub(crate) async fn compile<T: Send + 'static>(
        &self,
        load: impl FnOnce(&Engine) -> Result<T, Rejection> + Send + 'static,
    ) -> Result<T, Rejection> {
        let (engine, turn) = (self.engine.clone(), self.compiling.clone().lock_owned().await);
        let compiled = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            load(&engine)
        });
        let failed = |_| HostFault("the compiler failed; this node's log says how".into());
        compiled.await.map_err(failed)?
    }

    /// Compiles a module whose bytes are in the state, if they are. They are read when it is their
    /// turn, so that no more than one module waits in memory.
    pub(super) async fn load_stored(
        &self,
        hash: &[u8],
        reader: &Reader,
    ) -> Result<Option<Module>, Rejection> {
        let Ok(hash) = ModuleHash::try_from(hash) else { return Ok(None) };
        let reader = reader.clone();
        self.compile(move |engine| match reader.view().wasm(hash)? {
            Some(wasm) => Module::load(engine, &wasm).map(Some),
            None => Ok(None),
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[tokio::test]
    async fn one_module_is_compiled_at_a_time_though_its_caller_gave_up() {
        let (compiler, (end, ends)) =
            (Compiler::new(balsa_engine::testing::engine()), mpsc::channel::<()>());
        let mut given_up = Box::pin(compiler.compile(move |_| Ok(ends.recv())));
        assert!(futures::poll!(&mut given_up).is_pending());
        drop(given_up);
        let mut next = Box::pin(compiler.compile(|_| Ok(7)));
        assert!(futures::poll!(&mut next).is_pending());
        assert!(compiler.compiling.try_lock().is_err(), "nothing else may begin");
        drop(end);
        assert_eq!(next.await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_compiler_that_panics_makes_room_for_the_next_module() {
        let compiler = Compiler::new(balsa_engine::testing::engine());
        assert!(compiler.compile::<()>(|_| panic!("on purpose")).await.is_err());
        assert_eq!(compiler.compile(|_| Ok(7)).await.unwrap(), 7);
    }
}
