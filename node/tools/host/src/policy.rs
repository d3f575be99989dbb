//! Roles, targets and limits: what a cluster takes from `balsa.toml`.

use std::collections::BTreeMap;

use balsa_engine::storage::keys::MODULE_NAME_BYTES_MAX;
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::Replicated;

use crate::{Caller, Error, Host, lines};

/// What the rules of the policy are made from.
#[derive(Debug, Clone, Default)]
pub(crate) struct Roles {
    /// The rules of a backup.
    restored: Vec<pb::Rule>,
    granted: BTreeMap<String, Vec<String>>,
    /// Those with which each name has last called.
    brought: BTreeMap<String, Vec<String>>,
}

impl Host {
    /// Replaces the roles that were granted to a caller, to `module:NAME`, or to `*`.
    pub fn grant(&mut self, who: &str, roles: &[String]) -> Result<(), Error> {
        check(who, roles)?;
        self.leader.roles.granted.insert(who.into(), roles.into());
        self.set_rules()?;
        let view = self.view();
        Ok(self.leader.streams.wake(&view, None)?)
    }

    /// Adds or replaces a target.
    pub fn set_target(&mut self, mut target: pb::Target) -> Result<(), Error> {
        if !(1..=MODULE_NAME_BYTES_MAX).contains(&lines::plain("a target", &target.name)?.len()) {
            let why = format!("the name of a target has 1 to {MODULE_NAME_BYTES_MAX} bytes");
            return Err(Error::Invalid(why));
        }
        if target.at_most_once {
            target.retry_on.clear();
        }
        Ok(self.change_policy(|policy| {
            policy.targets.retain(|other| other.name != target.name);
            policy.targets.push(target);
        })?)
    }

    /// Replaces the replicated limits.
    pub fn set_limits(&mut self, limits: Replicated) -> Result<(), Error> {
        let set = pb::SetLimits { limits: Some(limits.into()), has_fixed_keys: false };
        self.aside(Kind::SetLimits(set))?;
        Ok(())
    }

    /// Gives a caller the roles that it comes with.
    pub(crate) fn admit(&mut self, Caller { name, roles, .. }: &Caller) -> Result<(), Error> {
        let brought = &mut self.leader.roles.brought;
        if brought.get(name).map_or(&[][..], Vec::as_slice) != roles {
            check(name, roles)?;
            brought.insert(name.clone(), roles.clone());
            self.set_rules()?;
        }
        Ok(())
    }

    /// Lets anyone call the modules of a backup.
    pub(crate) fn open_rules(&mut self) -> Result<(), HostFault> {
        self.leader.roles.restored = self.view().policy().pb().rules.clone();
        self.set_rules()
    }

    fn set_rules(&mut self) -> Result<(), HostFault> {
        let Roles { restored, granted, brought } = &self.leader.roles;
        let rule = |who: &str| pb::Rule { who: vec![who.into()], ..pb::Rule::default() };
        let mut rules = vec![pb::Rule { call: vec!["*".into()], ..rule("*") }];
        rules.extend_from_slice(restored);
        for (who, roles) in granted.iter().chain(brought) {
            rules.extend(roles.iter().map(|role| pb::Rule { role: role.clone(), ..rule(who) }));
        }
        self.change_policy(|policy| policy.rules = rules)
    }

    fn change_policy(&mut self, change: impl FnOnce(&mut pb::Policy)) -> Result<(), HostFault> {
        let mut policy = self.view().policy().pb().clone();
        change(&mut policy);
        self.aside(Kind::SetPolicy(pb::SetPolicy { policy: Some(policy) })).map(drop)
    }
}

fn check(who: &str, roles: &[String]) -> Result<(), Error> {
    if who.is_empty() {
        return Err(Error::Invalid("a caller with roles needs a name".into()));
    }
    roles.iter().try_for_each(|role| lines::plain("a role", role).map(drop))
}
