//! Activations and rollbacks, with a leader's guards.

use balsa_engine::state_machine::upload_parts;
use balsa_engine::wasm::{HostFault, Module};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::ids::ModuleHash;
use balsa_review::compare::{Allowed, Change, compare};
use balsa_review::{Bounds, Candidate, Evidence, Review, Urgency, compares_indexes};

use crate::{Activation, Code, Error, Host, entries, lines, target};

impl Host {
    /// The active modules, by name.
    pub fn modules(&self) -> Vec<Module> {
        self.view().registry().modules().cloned().collect()
    }

    /// Activates a module in one entry, and adds the targets that it declares. Work in steps, such
    /// as a backfill, waits for [`step`](Self::step) or [`advance`](Self::advance).
    pub fn activate(&mut self, code: &Code, how: &Activation) -> Result<pb::Activated, Error> {
        let module = &code.module;
        let config = how.settings.as_deref().map(lines::settings).transpose()?;
        if config.as_ref().is_some_and(|it| !it.is_empty()) && !module.reads_config() {
            return Err(Error::Refused(format!("{} reads no settings", module.name())));
        }
        self.guard(module, false, &how.allowed)?;
        if !self.view().has_wasm(module.hash())? {
            for part in upload_parts(module.hash(), code.wasm.clone()) {
                let (outcome, _) = entries::outcome(&self.aside(Kind::Upload(part))?);
                entries::why(&outcome, None).map_or(Ok(()), |why| Err(Error::Refused(why)))?;
            }
        }
        let activate = entries::activation(&self.view(), module, config.as_deref());
        self.switch(module, pb::Activate { limits: how.limits.or(activate.limits), ..activate })
    }

    /// Activates the code that a module has replaced, with the settings that it had.
    pub fn rollback(&mut self, name: &str, allowed: &Allowed) -> Result<pb::Activated, Error> {
        let view = self.view();
        let module = self.stored(&view.previous(name)?.map_err(Error::Refused)?.hash)?;
        self.guard(&module, true, allowed)?;
        self.switch(&module, entries::activation(&view, &module, view.rollback_config(&module)))
    }

    fn guard(&self, new: &Module, is_rollback: bool, allowed: &Allowed) -> Result<(), Error> {
        let (name, view) = (new.name(), self.view());
        let old = view.registry().row(name).map(|row| self.stored(&row.hash)).transpose()?;
        let change =
            Change { name, old: old.as_ref(), new, view: Some(&view), is_rollback, allowed };
        compare(&change)?.refusal(&change).map_or(Ok(()), |why| Err(Error::Refused(why)))
    }

    /// Compares the indexes as a leader's review does. The review rejects nothing here, so that a
    /// test can see what a failing step does.
    pub fn rehearse(&self, module: &Module, activate: &pb::Activate) -> Review {
        let candidate = Candidate {
            activate: activate.clone(),
            urgency: Urgency::Rollback,
            ..Candidate::pushed(module, None)
        };
        let mut review = Review::new(&candidate);
        if candidate.needs_rehearsal(&self.view()) {
            review.rehearse(&candidate, Evidence::of_state(&self.reader), &Bounds::offline(None));
        }
        review
    }

    fn switch(
        &mut self,
        module: &Module,
        mut activate: pb::Activate,
    ) -> Result<pb::Activated, Error> {
        if !self.skips_checks && compares_indexes(&self.view(), module) {
            let review = self.rehearse(module, &activate);
            activate.changed_indexes = review.changed_indexes;
            activate.unchanged_indexes = review.unchanged_indexes;
        }
        let reply = self.log(Kind::Activate(activate))?;
        let view = self.view();
        let activated = entries::activated(&view, module.name(), &entries::outcome(&reply).0)?;
        let detailed = |why| reply.trap_detail.iter().fold(why, |why, it| format!("{why}: {it}"));
        let activated = activated.map_err(|why| Error::Refused(detailed(why)))?;
        self.leader.sent.is_wanted |= module.checks_effects();
        for name in module.needs().targets.iter().filter(|name| view.target(name).is_none()) {
            self.set_target(target(name))?;
        }
        Ok(activated)
    }

    /// Code that the state has kept.
    fn stored(&self, hash: &[u8]) -> Result<Module, Error> {
        let missing = || HostFault("the code of a module is missing in the state".into());
        let hash = ModuleHash::try_from(hash).map_err(|_| missing())?;
        if let Some(module) = Module::compiled(self.engine(), hash) {
            return Ok(module);
        }
        let wasm = self.view().wasm(hash)?.ok_or_else(missing)?;
        Module::load(self.engine(), &wasm).map_err(|why| Error::Refused(why.to_string()))
    }
}
