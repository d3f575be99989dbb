//! Access control: who may do what.
//!
//! The policy is replicated. A command is checked against the policy at its index, and a query
//! against that of the state that it reads. So the meaning of a policy is part of the host's
//! semantics ([`APPLY_VERSION`](crate::command::APPLY_VERSION)).
//!
//! A caller's name is the URI of its certificate or `cert:CN`, `token:NAME` for a token,
//! `jwt:SUBJECT` for a JWT, or [`OPERATOR`]. It is empty for anonymous callers. A caller with a JWT
//! also has claims, which only the node that received the token has verified. A module that calls
//! another is `module:NAME`.
//!
//! A *closed* cluster denies calls by default, also without rules. Its [insiders](INSIDER) may call
//! every method. So may its modules, until a rule names one of them.

use balsa_protocol::command as pb;

use crate::wasm::MethodKind;

/// The caller on the node's own socket, who may do all of an operator's work. The socket serves no
/// modules. All other names have a colon.
pub const OPERATOR: &str = "operator";

/// How the name of a module begins, as a caller. No credential has such a name.
pub const MODULE_PREFIX: &str = "module:";

/// The claims of an insider: a pod of the nodes' own namespace, or whoever has the nodes'
/// certificate. No token can pose as an insider, because the claims of a token begin with `iss`.
pub const INSIDER: &str = "insider\ttrue";

/// The right to edit rows. It bypasses the rules of a module's methods, so `"*"` does not grant it.
pub const ROWS: &str = "rows";

/// The entry of a rule that stands for all callers, methods or operations.
const ALL: &str = "*";

/// The claims with a token's scopes, as words of a text or as a list. Entra and Okta use `scp`.
const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];

/// Who makes a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Caller<'a> {
    /// Empty: it is anonymous.
    pub name: &'a str,
    /// A line for each claim of its JWT: the name, and each value after a tab. The first is `iss`.
    pub claims: &'a str,
    /// In the same form: the metadata of its request that the module declares. No rule reads it.
    pub metadata: &'a str,
}

impl<'a> From<&'a str> for Caller<'a> {
    fn from(name: &'a str) -> Self {
        Self { name, ..Self::default() }
    }
}

impl<'a> Caller<'a> {
    /// The caller of a logged command.
    pub fn of(call: &'a balsa_protocol::command::Call) -> Self {
        Self { name: &call.caller, claims: &call.claims, metadata: &call.metadata }
    }

    /// The issuer of its JWT.
    pub fn issuer(self) -> Option<&'a str> {
        self.values("iss").next()
    }

    fn values(self, claim: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let values = |line: &'a str| line.strip_prefix(claim)?.strip_prefix('\t');
        self.claims.split('\n').find_map(values).into_iter().flat_map(|values| values.split('\t'))
    }

    fn has_scope(self, scope: &str) -> bool {
        let values = SCOPE_CLAIMS.into_iter().flat_map(|claim| self.values(claim));
        values.flat_map(|value| value.split(' ')).any(|word| word == scope)
    }

    fn is_among(self, people: &pb::People) -> bool {
        let Some(subject) = self.name.strip_prefix("jwt:") else { return false };
        let fits = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => subject.starts_with(prefix),
            None => subject == pattern,
        };
        let is_named = |value| people.values.iter().any(|named| named == value);
        self.issuer() == Some(&people.issuer)
            && (people.subjects.iter().any(fits)
                || self.values(&people.claim).any(is_named)
                || people.scopes.iter().any(|scope| self.has_scope(scope)))
    }
}

/// Tokens and rules. Without rules, all callers may call the modules of an open cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Policy(pb::Policy);

impl From<pb::Policy> for Policy {
    fn from(policy: pb::Policy) -> Self {
        Self(policy)
    }
}

impl Policy {
    /// As it is replicated.
    pub fn pb(&self) -> &pb::Policy {
        &self.0
    }

    /// Whether calls are denied by default: there are rules, or the cluster is closed.
    pub fn is_restricted(&self) -> bool {
        self.0.closed || !self.0.rules.is_empty()
    }

    /// Whether the cluster is closed.
    pub fn is_closed(&self) -> bool {
        self.0.closed
    }

    /// Whether a rule names `caller`, other than by `"*"`.
    pub fn names(&self, caller: Caller<'_>) -> bool {
        self.0.rules.iter().any(|rule| names(rule, caller))
    }

    /// Whether `caller` may call `method`, a full gRPC path.
    pub fn may_call<'a>(
        &self,
        caller: impl Into<Caller<'a>>,
        method: &str,
        kind: MethodKind,
    ) -> bool {
        let method = method.trim_start_matches('/');
        let is_allowed = |rule: &pb::Rule| rule.call.iter().any(|call| covers(call, method, kind));
        let caller = caller.into();
        self.needs_no_rule(caller) || self.rules_of(caller).any(is_allowed)
    }

    fn needs_no_rule(&self, caller: Caller<'_>) -> bool {
        let is_module = |name: &str| name.starts_with(MODULE_PREFIX);
        match self.0.closed {
            false => self.0.rules.is_empty(),
            true if is_module(caller.name) => {
                !self.0.rules.iter().flat_map(|rule| &rule.who).any(|who| is_module(who))
            }
            true => caller.claims == INSIDER,
        }
    }

    /// Whether `caller` may use a group of operators' commands, such as `backup` or `modules`.
    /// Without rules, only [`OPERATOR`] may.
    pub fn may_operate<'a>(&self, caller: impl Into<Caller<'a>>, what: &str) -> bool {
        let caller = caller.into();
        let grants = |right: &String| right == what || (right == ALL && what != ROWS);
        let is_allowed = |rule: &pb::Rule| rule.operate.iter().any(grants);
        caller.name == OPERATOR || self.rules_of(caller).any(is_allowed)
    }

    /// The roles of `caller`, ascending, without duplicates.
    pub fn roles<'a>(&'a self, caller: impl Into<Caller<'a>>) -> Vec<&'a str> {
        let caller = caller.into();
        let roles = self.rules_of(caller).flat_map(|rule| {
            let claimed = rule.people.iter().flat_map(|people| caller.values(&people.roles_from));
            claimed.chain([rule.role.as_str()])
        });
        let mut roles: Vec<_> = roles.filter(|role| !role.is_empty()).collect();
        roles.sort_unstable();
        roles.dedup();
        roles
    }

    /// The claims that rules read in tokens of this issuer.
    pub fn claims_of(&self, issuer: &str) -> impl Iterator<Item = &str> {
        let people = self.0.rules.iter().filter_map(|rule| rule.people.as_ref());
        let people = people.filter(move |people| people.issuer == issuer);
        let claims = people.flat_map(|people| {
            let [scope, scp] = if people.scopes.is_empty() { [""; 2] } else { SCOPE_CLAIMS };
            [&*people.claim, &*people.roles_from, scope, scp]
        });
        claims.filter(|claim| !claim.is_empty())
    }

    /// The name of the `[[token]]` with this hash.
    pub fn token(&self, hash: &blake3::Hash) -> Option<&str> {
        let known = self.0.tokens.iter().find(|known| known.hash == hash.as_bytes()[..])?;
        Some(&known.name)
    }

    /// The caller, as modules see it: its name, and each role after a line break. Empty: not known.
    pub(crate) fn caller<'a>(&'a self, caller: impl Into<Caller<'a>>) -> String {
        let caller = caller.into();
        let roles = if caller.name.is_empty() { Vec::new() } else { self.roles(caller) };
        // Modules take everything after a line break for a role.
        let shown = caller.name.replace('\n', "\u{fffd}");
        roles.into_iter().fold(shown, |text, role| text + "\n" + role)
    }

    fn rules_of(&self, caller: Caller<'_>) -> impl Iterator<Item = &pb::Rule> {
        let is_of =
            move |rule: &&pb::Rule| names(rule, caller) || rule.who.iter().any(|w| w == ALL);
        self.0.rules.iter().filter(is_of)
    }
}

/// Whether a rule is for the tokens with certain scopes.
pub fn has_scopes(rule: &pb::Rule) -> bool {
    rule.people.as_ref().is_some_and(|people| !people.scopes.is_empty())
}

fn names(rule: &pb::Rule, caller: Caller<'_>) -> bool {
    rule.who.iter().any(|who| who == caller.name)
        || rule.people.as_ref().is_some_and(|people| caller.is_among(people))
}

/// Whether an entry of a rule covers `method`, which has no leading slash.
pub fn covers(entry: &str, method: &str, kind: MethodKind) -> bool {
    let is_of = |service: &str| service.ends_with('/') && method.starts_with(service);
    match entry {
        ALL => true,
        "queries" => kind == MethodKind::Query,
        _ => entry == method || entry.strip_suffix('*').is_some_and(is_of),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUT: &str = "/kvstore.v1.KvStore/Put";
    const GET: &str = "/kvstore.v1.KvStore/Get";

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    fn rule(who: &[&str], call: &[&str], operate: &[&str], role: &str) -> pb::Rule {
        let who = texts(who);
        let call = texts(call);
        let operate = texts(operate);
        pb::Rule { who, call, operate, role: role.into(), people: None }
    }

    fn policy(rules: impl Into<Vec<pb::Rule>>) -> Policy {
        pb::Policy { rules: rules.into(), ..pb::Policy::default() }.into()
    }

    #[test]
    fn without_rules_all_may_call_and_only_the_socket_may_operate() {
        let policy = Policy::default();
        for caller in ["", "cert:alice", OPERATOR] {
            assert!(policy.may_call(caller, PUT, MethodKind::Command), "{caller:?}");
            assert_eq!(policy.may_operate(caller, "backup"), caller == OPERATOR, "{caller:?}");
        }
    }

    #[test]
    fn a_closed_cluster_admits_insiders_and_what_its_rules_add() {
        let insider = Caller { claims: INSIDER, .."serviceaccount:shop".into() };
        let claims = format!("iss\thttps://a\n{INSIDER}");
        let posing = Caller { claims: &claims, .."jwt:ann".into() };
        let callers = [insider, posing, "".into(), "module:booking".into()];
        let public = vec![rule(&["*"], &["queries"], &[], "")];
        let of_module = vec![rule(&["module:booking"], &["queries"], &[], "")];

        for (closed, rules, puts, gets) in [
            (true, Vec::new(), [true, false, false, true], [true, false, false, true]),
            (true, public.clone(), [true, false, false, true], [true; 4]),
            (true, of_module, [true, false, false, false], [true, false, false, true]),
            (false, public, [false; 4], [true; 4]),
        ] {
            let policy = Policy::from(pb::Policy { closed, rules, ..<_>::default() });
            assert_eq!(callers.map(|it| policy.may_call(it, PUT, MethodKind::Command)), puts);
            assert_eq!(callers.map(|it| policy.may_call(it, GET, MethodKind::Query)), gets);
            assert!(policy.is_restricted() && !policy.may_operate(insider, "backup"));
        }
    }

    #[test]
    fn with_rules_only_what_one_of_them_allows_may_be_called() {
        for (entry, [put, get, other]) in [
            ("kvstore.v1.KvStore/Put", [true, false, false]),
            ("kvstore.v1.KvStore/*", [true, true, false]),
            ("kvstore.v1.KvStore/P*", [false; 3]),
            ("kvstore.v1.Kv*", [false; 3]),
            ("queries", [false, true, true]),
            ("*", [true; 3]),
        ] {
            let policy = policy([rule(&["cert:alice"], &[entry], &[], "")]);
            let may = |caller, method, kind| policy.may_call(caller, method, kind);
            let of_alice = [
                may("cert:alice", PUT, MethodKind::Command),
                may("cert:alice", GET, MethodKind::Query),
                may("cert:alice", "/kvstore.v1.KvStoreTwo/Get", MethodKind::Query),
            ];
            assert_eq!(of_alice, [put, get, other], "{entry}");
            assert!(!may("cert:bob", PUT, MethodKind::Command) && !may("", GET, MethodKind::Query));
        }
    }

    #[test]
    fn a_star_stands_for_all_callers_and_operations() {
        let policy = policy([
            rule(&["*"], &["queries"], &[], ""),
            rule(&["cert:alice"], &[], &["modules"], ""),
            rule(&["cert:bob"], &[], &["*"], ""),
        ]);
        assert!(policy.may_call("", GET, MethodKind::Query));
        assert!(!policy.may_call("cert:alice", PUT, MethodKind::Command));
        for (caller, modules, backup) in
            [("cert:alice", true, false), ("cert:bob", true, true), ("", false, false)]
        {
            let may = ["modules", "backup"].map(|what| policy.may_operate(caller, what));
            assert_eq!(may, [modules, backup], "{caller:?}");
        }
    }

    #[test]
    fn roles_are_in_order_and_without_duplicates() {
        let policy = policy([
            rule(&["cert:alice"], &["*"], &[], "teller"),
            rule(&["cert:bob", "cert:alice"], &["queries"], &[], "auditor"),
            rule(&["*"], &["queries"], &[], "teller"),
            rule(&["*"], &["queries"], &[], ""),
        ]);
        assert_eq!(policy.roles("cert:alice"), ["auditor", "teller"]);
        assert_eq!(policy.roles("cert:carol"), ["teller"]);
        assert_eq!(policy.caller("cert:alice"), "cert:alice\nauditor\nteller");
        assert_eq!(policy.caller("jwt:a\nadmin"), "jwt:a\u{fffd}admin\nteller");
        assert_eq!(policy.caller(""), "", "although the last rules are for all callers");
    }

    #[test]
    fn a_token_is_known_by_its_hash() {
        let hash = blake3::hash(b"secret").as_bytes().to_vec().into();
        let tokens = vec![pb::Token { name: "ci".into(), hash }];
        let policy = Policy::from(pb::Policy { tokens, ..<_>::default() });
        assert_eq!(policy.token(&blake3::hash(b"secret")), Some("ci"));
        assert_eq!(policy.token(&blake3::hash(b"Secret")), None);
    }

    fn of_people(people: pb::People) -> Policy {
        let people = Some(pb::People { issuer: "https://a".into(), ..people });
        policy([pb::Rule { people, ..rule(&[], &["*"], &[], "") }])
    }

    #[test]
    fn people_are_those_of_one_issuer_with_a_subject_or_a_value() {
        let policy = of_people(pb::People {
            subjects: texts(&["ann", "shop:*"]),
            claim: "groups".into(),
            values: texts(&["staff"]),
            ..pb::People::default()
        });
        for (name, claims, may) in [
            ("jwt:ann", "iss\thttps://a", true),
            ("jwt:anna", "iss\thttps://a", false),
            ("jwt:shop:cart", "iss\thttps://a", true),
            ("jwt:shopping", "iss\thttps://a", false),
            ("jwt:bob", "iss\thttps://a\ngroups\tguests\tstaff", true),
            ("jwt:bob", "iss\thttps://a\ngroups\tstaffers\ngroups2\tstaff", false),
            ("jwt:ann", "iss\thttps://b\ngroups\tstaff", false),
            ("jwt:ann", "", false),
            ("cert:ann", "iss\thttps://a\ngroups\tstaff", false),
        ] {
            let caller = Caller { claims, ..name.into() };
            assert_eq!(policy.may_call(caller, PUT, MethodKind::Command), may, "{caller:?}");
        }
    }

    #[test]
    fn a_star_in_a_name_is_no_pattern() {
        let policy = policy([rule(&["jwt:*"], &["*"], &[], "")]);
        let ann = Caller { claims: "iss\thttps://a", .."jwt:ann".into() };
        assert!(!policy.may_call(ann, PUT, MethodKind::Command));
    }

    #[test]
    fn the_values_of_a_claim_can_be_roles() {
        let subjects = texts(&["*"]);
        let roles_from = "realm_access.roles".into();
        let policy = of_people(pb::People { subjects, roles_from, ..pb::People::default() });
        assert_eq!(policy.claims_of("https://a").collect::<Vec<_>>(), ["realm_access.roles"]);
        for (issuer, seen) in [("a", "jwt:ann\nauditor\nteller"), ("b", "jwt:ann")] {
            let claims = format!("iss\thttps://{issuer}\nrealm_access.roles\tteller\tauditor");
            assert_eq!(policy.caller(Caller { claims: &claims, .."jwt:ann".into() }), seen);
        }
    }
}
