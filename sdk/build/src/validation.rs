//! The rules of protovalidate and protoc-gen-validate in a module's API, which nothing enforces.

use std::collections::{BTreeMap, BTreeSet};

use protox::prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor};

use crate::error::{Error, mistake};
use crate::project::Settings;

/// The options that are rules, each with the name that users know.
const RULES: [(&str, &str); 5] = [
    ("buf.validate.field", "buf.validate"),
    ("buf.validate.message", "buf.validate"),
    ("buf.validate.oneof", "buf.validate"),
    ("validate.required", "validate.rules"),
    ("validate.rules", "validate.rules"),
];

/// Fails if these methods have rules, unless the author has said that the code checks them.
pub(crate) fn expect_enforced(
    methods: &[MethodDescriptor],
    settings: &Settings,
) -> Result<(), Error> {
    if settings.validates_in_code {
        return Ok(());
    }
    let Some(rules) = rules(methods) else { return Ok(()) };

    let why = format!(
        "Balsa does not enforce {rules}. Check them in the module's code, and then set \
         `validation` to \"in-code\" under [package.metadata.balsa] in Cargo.toml"
    );
    Err(mistake(why).into())
}

/// Names each message, field and oneof with a rule.
fn rules(methods: &[MethodDescriptor]) -> Option<String> {
    let mut libraries = BTreeSet::new();
    let mut has_rule = |options: DynamicMessage| {
        let is_set = |name: &str| options.extensions().any(|(it, _)| it.full_name() == name);
        let found: Vec<_> = RULES.iter().filter(|(name, _)| is_set(name)).collect();
        libraries.extend(found.iter().map(|(_, library)| *library));
        !found.is_empty()
    };
    let mut places = Vec::new();
    for (name, message) in messages(methods) {
        let mut parts = Vec::new();
        parts.extend(has_rule(message.options()).then(|| "as a whole".to_owned()));
        parts.extend(
            message.oneofs().filter(|it| has_rule(it.options())).map(|it| it.name().to_owned()),
        );
        parts.extend(
            message.fields().filter(|it| has_rule(it.options())).map(|it| it.name().to_owned()),
        );
        if !parts.is_empty() {
            let name = name[message.package_name().len()..].trim_start_matches('.');
            places.push(format!("{name} ({})", parts.join(", ")));
        }
    }
    (!places.is_empty()).then(|| {
        format!("the rules of {} in {}", Vec::from_iter(libraries).join(" and "), places.join(", "))
    })
}

/// Requests, responses and all messages in them, by full name.
fn messages(methods: &[MethodDescriptor]) -> BTreeMap<String, MessageDescriptor> {
    let mut open: Vec<_> =
        methods.iter().flat_map(|method| [method.input(), method.output()]).collect();
    let mut found = BTreeMap::new();
    while let Some(message) = open.pop() {
        if found.insert(message.full_name().to_owned(), message.clone()).is_none() {
            open.extend(message.fields().filter_map(|field| field.kind().as_message().cloned()));
        }
    }
    found
}
