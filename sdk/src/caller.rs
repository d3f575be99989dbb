//! Who made a call.

/// The caller of a command or a query: its name, and its roles from the access rules of the cluster
/// (`[[allow]]` in `balsa.toml`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller(String);

impl Caller {
    /// `text` has the name and each role on a line of its own.
    pub(crate) fn new(text: String) -> Self {
        Self(text)
    }

    /// The first URI of the client's certificate, or `cert:` and its common name; `token:` and the
    /// name of its token; `jwt:` and the subject of its JWT; or `module:` and the name of a module.
    pub fn name(&self) -> &str {
        self.0.split('\n').next().unwrap_or_default()
    }

    /// The name of the calling module, or `None` for a client.
    pub fn module(&self) -> Option<&str> {
        self.name().strip_prefix("module:")
    }

    /// Whether the caller has this role.
    pub fn has_role(&self, role: &str) -> bool {
        self.0.split('\n').skip(1).any(|of| of == role)
    }
}

/// The claims of the caller's JSON Web Token: its issuer, and those that `claims` of its
/// `[[issuer]]` or a rule in `balsa.toml` names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims(String);

impl Claims {
    /// `text` has a line for each claim: its name, and each value after a tab.
    pub(crate) fn new(text: String) -> Self {
        Self(text)
    }

    /// The claim `iss`. Subjects are unique only within an issuer.
    pub fn issuer(&self) -> &str {
        self.get("iss").unwrap_or_default()
    }

    /// The value of a claim, or the first one of a list. Numbers, booleans and objects are JSON.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values(name).next()
    }

    /// All values of a claim; none if the token does not have it.
    pub fn values<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        values(&self.0, name)
    }
}

/// The values in the line of `text` that has this name, each after a tab.
pub(crate) fn values<'a>(text: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = |line: &'a str| line.strip_prefix(name)?.strip_prefix('\t');
    text.split('\n').find_map(values).into_iter().flat_map(|values| values.split('\t'))
}
