//! Claims, metadata and settings as modules get them: a line for each name, with a tab before each
//! of its values.

use std::collections::BTreeMap;

use balsa_protocol::limits::{CONFIG_BYTES_MAX, METADATA_BYTES_MAX};

use crate::Error;

type Pairs = [(String, String)];

/// Every token has an issuer, which comes first.
pub(crate) fn claims(pairs: &Pairs) -> Result<String, Error> {
    if pairs.is_empty() {
        return Ok(String::new());
    }
    let mut claims = by_name(pairs);
    let issuer = claims.remove_entry("iss").unwrap_or_else(|| ("iss", vec!["test"]));
    join("claims", [issuer].into_iter().chain(claims), usize::MAX)
}

/// Each name that the module declares has a line, also without a value.
pub(crate) fn metadata(declared: &[String], pairs: &Pairs) -> Result<String, Error> {
    let lines = declared.iter().map(|name| {
        let given = pairs.iter().filter(|(given, _)| given.eq_ignore_ascii_case(name));
        (name.as_str(), given.map(|(_, value)| value.as_str()).collect())
    });
    let text = join("metadata", lines, METADATA_BYTES_MAX)?;
    if text.is_ascii() { Ok(text) } else { Err(Error::Invalid("metadata must be ASCII".into())) }
}

/// The `config` of an activation with these settings.
pub fn settings(pairs: &Pairs) -> Result<String, Error> {
    let settings = by_name(pairs);
    if let Some((name, _)) = settings.iter().find(|(_, values)| values.len() > 1) {
        return Err(Error::Invalid(format!("the setting {name:?} has more than one value")));
    }
    join("settings", settings.into_iter(), CONFIG_BYTES_MAX)
}

/// Refuses a text that would be taken for several.
pub(crate) fn plain<'a>(what: &str, text: &'a str) -> Result<&'a str, Error> {
    match text.contains(char::is_control) {
        true => Err(Error::Invalid(format!("{what} cannot have control characters: {text:?}"))),
        false => Ok(text),
    }
}

fn by_name(pairs: &Pairs) -> BTreeMap<&str, Vec<&str>> {
    let mut values = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in pairs {
        values.entry(name.as_str()).or_default().push(value.as_str());
    }
    values
}

fn join<'a>(
    what: &str,
    lines: impl Iterator<Item = (&'a str, Vec<&'a str>)>,
    bytes_max: usize,
) -> Result<String, Error> {
    let mut text = String::new();
    for (name, values) in lines {
        text += plain(what, name)?;
        for value in values {
            text.extend(["\t", plain(what, value)?]);
        }
        text.push('\n');
    }
    text.pop();
    if text.len() > bytes_max {
        return Err(Error::Invalid(format!("the {what} have more than {bytes_max} bytes")));
    }
    Ok(text)
}
