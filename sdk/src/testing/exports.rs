//! A whole module in tests, as `export!` describes it.

use prost::bytes::Bytes;

use super::{Allowed, Host};
use crate::collections::Collections;
use crate::collections::private::Module;
use crate::context::Context;
use crate::effects::private::{Handlers, check};
use crate::limits::Limits;
use crate::private::{Backfill, EffectsInvariant, Init, Invariant, Migrate};
use crate::service::{Method, Reply};
use crate::status::Status;

/// No client waits for an invariant, so its fuel deserves no warning.
const CHECK: Allowed = Allowed { writes: false, fuel: u64::MAX };

/// The methods of a service, and its [`call`](crate::Service::call).
type Served = (&'static [Method], fn(&mut Context, u32, Bytes) -> Result<Reply, Status>);

/// What a module has given to [`export!`](crate::export!). In native builds, that macro defines it
/// as `pub const BALSA_EXPORTS`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Exports {
    pub(super) name: &'static str,
    pub(super) version: &'static str,
    pub(super) services: &'static [Served],
    pub(super) handlers: Handlers,
    pub(super) collections: Option<&'static Collections>,
    init: Option<Init>,
    pub(super) migrate: Option<Migrate>,
    invariant: Option<Invariant>,
    effects_invariant: Option<EffectsInvariant>,
    pub(super) alarm: Option<Init>,
    pub(super) backfill: Option<Backfill>,
    limits: Limits,
    pub(super) shares_index: bool,
}

impl Exports {
    /// The same module under another name than that of its crate, as `balsa.toml` can give it.
    pub const fn named(self, name: &'static str) -> Self {
        Self { name, ..self }
    }
}

#[doc(hidden)]
impl Exports {
    pub const fn new(
        name: &'static str,
        version: &'static str,
        services: &'static [Served],
    ) -> Self {
        Self {
            name,
            version,
            services,
            handlers: &[],
            collections: None,
            init: None,
            migrate: None,
            invariant: None,
            effects_invariant: None,
            alarm: None,
            backfill: None,
            limits: Limits::new(),
            shares_index: false,
        }
    }

    pub const fn handlers(self, handlers: Handlers) -> Self {
        Self { handlers, ..self }
    }

    pub const fn collections(self, collections: &'static Collections) -> Self {
        Self { collections: Some(collections), ..self }
    }

    pub const fn init(self, init: Init) -> Self {
        Self { init: Some(init), ..self }
    }

    pub const fn migrate(self, migrate: Migrate) -> Self {
        Self { migrate: Some(migrate), ..self }
    }

    pub const fn invariant(self, invariant: Invariant) -> Self {
        Self { invariant: Some(invariant), ..self }
    }

    pub const fn effects_invariant(self, invariant: EffectsInvariant) -> Self {
        Self { effects_invariant: Some(invariant), ..self }
    }

    pub const fn alarm(self, alarm: Init) -> Self {
        Self { alarm: Some(alarm), ..self }
    }

    pub const fn limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// Only operators reach this and the next one.
    pub const fn editable(self, (): ()) -> Self {
        self
    }

    pub const fn write_edit(self, _: crate::private::WriteEdit) -> Self {
        self
    }

    pub const fn shares_index(self, shares_index: bool) -> Self {
        Self { shares_index, ..self }
    }

    /// A test gives this and the next two to its host when it needs them.
    pub const fn backfill(self, backfill: Backfill) -> Self {
        Self { backfill: Some(backfill), ..self }
    }

    pub const fn configure(self, _: Init) -> Self {
        self
    }

    pub const fn metadata<T: Copy>(self, _: T) -> Self {
        self
    }
}

impl Host {
    /// Creates a host for a module with its collections, handlers, alarm and limits:
    /// `Host::of(BALSA_EXPORTS)`. Runs its `init` at index 1, but not its
    /// [`configure`](Self::configure).
    ///
    /// # Panics
    /// If `init` fails.
    pub fn of(exports: Exports) -> Self {
        let mut host = Self::new();
        host.install(exports);
        host
    }

    /// Lets another version take over like [`activate`](Self::activate), with its methods and
    /// handlers too. It gets the answers of the effects that wait.
    pub fn upgrade(&mut self, exports: Exports) -> Result<(), Status> {
        let old = self.module.exports;
        let migrate = exports.migrate.unwrap_or(|_, _| Ok(()));
        let old_alarm = std::mem::replace(&mut self.on_alarm, exports.alarm);
        let activated = match exports.collections {
            Some(collections) => self.activate(exports.version, collections, migrate),
            None if self.declared.is_none() => self.migrate(old.version, migrate),
            None => Err(Status::failed_precondition("the new version declares no collections")),
        };
        activated.inspect_err(|_| self.on_alarm = old_alarm)?;
        (self.module.exports, self.limits) = (exports.named(old.name), exports.limits);
        Ok(())
    }

    /// Compares the module's indexes and timers with their rows, and runs both its invariants, as
    /// `balsa module fuzz` does between its steps. They are left out while an index is being
    /// built, and everything during a migration in steps.
    pub fn check(&mut self) -> Result<(), Status> {
        if self.backfill.is_some() {
            return Ok(());
        }
        let collections = self.declared.as_ref().map(|(collections, _)| *collections);
        let invariant = self.module.exports.invariant;
        self.without_caller(|host| {
            host.run(CHECK, |view| match collections {
                Some(collections) => collections.audit(view, invariant),
                None => invariant.map_or(Ok(()), |invariant| invariant(view)),
            })
        })?;
        let Some(invariant) = self.module.exports.effects_invariant else { return Ok(()) };
        let sent = self.sent();
        self.without_caller(|host| {
            host.run(CHECK, |view| match collections {
                Some(collections) if !collections.is_built(view)? => Ok(()),
                Some(collections) => collections.run_invariant(|| check(view, sent, invariant)),
                None => check(view, sent, invariant),
            })
        })
    }

    pub(super) fn install(&mut self, exports: Exports) {
        (self.module.exports, self.on_alarm, self.limits) =
            (exports, exports.alarm, exports.limits);
        let init = exports.init.unwrap_or(|_| Ok(()));
        let declared = exports.collections.map(|collections| {
            let module = Module::new(collections, exports.version).init(init);
            exports.migrate.map_or(module, |migrate| module.migrate(migrate))
        });
        let ran = self.without_caller(|host| match declared {
            Some(module) => host.init(|ctx| module.run_init(ctx)),
            None => host.init(init),
        });
        ran.unwrap_or_else(|error| panic!("`init` of {} failed: {error}", exports.name));
        self.declared = exports.collections.map(|it| (it, exports.version.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn migrate_gets_the_previous_version_and_can_refuse() {
        static NOTHING: Collections = crate::collections![];
        let old = Exports::new("a", "1.2.0", &[]);
        let new = Exports::new("a", "2.0.0", &[]);
        let new = new.migrate(|_, from| Err(Status::aborted(from.to_string())));
        let [old_declared, new_declared] = [old, new].map(|it| it.collections(&NOTHING));
        for (old, new) in [(old, new), (old, new_declared), (old_declared, new_declared)] {
            assert_eq!(Host::of(old).upgrade(new), Err(Status::aborted("1.2.0")));
        }
    }
}
