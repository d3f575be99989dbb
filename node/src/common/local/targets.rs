//! The targets of `up --target` and `dev --target`, as sections of `balsa.toml`.

use std::path::Path;
use std::str::FromStr;

use toml::{Table, Value};

use crate::common::error::Error;

/// A target for all modules. The check of the configuration covers its name and URL.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    name: Value,
    url: Value,
}

impl FromStr for Target {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once('=').filter(|(name, _)| !name.contains('/'));
        let (name, url) = parts.ok_or("expected NAME=URL, such as mail=http://127.0.0.1:8400")?;
        Ok(Self { name: name.into(), url: url.into() })
    }
}

impl Target {
    /// Adds it to the `text` of `file`, or changes its URL there. Other edits stay.
    pub(super) fn add_to(&self, text: &str, file: &Path) -> Result<String, Error> {
        let head = |url: &Value| format!("\n[[target]]\nname = {}\nurl = {url}\n", self.name);
        let table: Table = text.parse().unwrap_or_default();
        let mut listed = table.get("target").and_then(Value::as_array).into_iter().flatten();
        match listed.find(|it| it.get("name") == Some(&self.name)).map(|it| it.get("url")) {
            None => Ok(format!("{text}{}modules = [\"*\"]\n", head(&self.url))),
            Some(Some(old)) if *old == self.url || text.contains(&head(old)) => {
                Ok(text.replacen(&head(old), &head(&self.url), 1))
            }
            Some(_) => Err(Error::Unusable {
                path: file.into(),
                why: format!("target {} has another URL than --target; edit it", self.name),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(text: &str, argument: &str) -> Result<String, Error> {
        argument.parse::<Target>().unwrap().add_to(text, Path::new("balsa.toml"))
    }

    #[test]
    fn a_target_is_added_once_and_keeps_its_edits() {
        let edited = with("# mine", "mail=http://a/?b=c").unwrap() + "timeout_ms = 50\n";
        assert_eq!(with(&edited, "mail=http://a/?b=c").unwrap(), edited);
        assert_eq!(with(&edited, "mail=http://d").unwrap(), edited.replace("a/?b=c", "d"));
        let refused = with(&edited.replace("url", "url_file"), "mail=http://d").unwrap_err();
        assert!(refused.to_string().contains("another URL"), "{refused}");
    }

    #[test]
    fn an_argument_stays_text() {
        let table: Table = with("", "a=\"\n[log]").unwrap().parse().unwrap();
        assert_eq!((table.len(), table["target"][0]["url"].as_str()), (1, Some("\"\n[log]")));
        assert!("http://a/?b=c".parse::<Target>().is_err());
    }
}
