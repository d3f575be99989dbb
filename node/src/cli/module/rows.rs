//! `balsa module rows NAME [COLLECTION [KEY]...]`: what a module has stored.

use std::collections::BTreeSet;

use balsa_engine::wasm::embedded;
use balsa_protocol::admin::{Row, RowsRequest};
use balsa_tables::store::{self, Entry};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::common::hints::note_unknown_module;
use crate::common::output::{escape, time};
use crate::common::{Error, Exit, Session, TIMEOUT, describe};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The module
    name: String,
    /// Only rows of this collection, such as a map or an item
    collection: Option<String>,
    /// Only rows with this key, or with these first parts of a tuple; bytes in base64, as \x00ff or as a UUID
    #[arg(allow_negative_numbers = true)]
    key: Vec<String>,
    /// Print the stored bytes, escaped, even if they can be decoded
    #[arg(long)]
    raw: bool,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let client = session.operator(TIMEOUT).await?;
    let (terminal, mut request) = (&mut *session.terminal, args.request());
    let hides_own = args.collection.is_none() && !terminal.is_json();
    let (mut shown, mut hidden) = (0_u64, 0_u64);
    let mut indexes = BTreeSet::new();
    let mut is_store = hides_own && !args.raw && args.name == embedded::NAME;
    let declared = loop {
        let page = client.rows(&request).await?;
        indexes.insert(page.index);
        is_store &= page.collections.is_empty();
        for row in &page.rows {
            let is_own_of_store = is_store && !row.key.starts_with(&[store::KEY_PREFIX]);
            if is_own_of_store || (hides_own && is_own(row)) {
                hidden += 1;
                continue;
            }
            let raw = Row { key: row.key.clone(), value: row.value.clone(), ..Row::default() };
            let row = if args.raw { &raw } else { row };
            terminal.line(match (terminal.is_json(), is_store) {
                (true, _) => to_json(row),
                (false, true) => describe_entry(row),
                (false, false) => describe::row(row),
            })?;
            shown += 1;
        }
        match page.rows.last().filter(|_| page.more) {
            Some(last) => request.start = [&last.key[..], &[0]].concat().into(),
            None => break page.collections,
        }
    };
    if let Some((first, last)) = indexes.pop_first().zip(indexes.pop_last()) {
        terminal.note(&format!(
            "warning: these rows come from different states, between the log indexes {first} and \
             {last}, so they may not add up; `balsa export` reads one state"
        ));
    }
    if is_store && hidden > 0 {
        terminal.flush()?;
        terminal.note("--raw also shows the store's own rows, such as its change log");
    }
    if shown == 0 {
        let place = args.collection.as_ref().map(|it| format!(" in {it}")).unwrap_or_default();
        let key = if args.key.is_empty() { "" } else { " with this key" };
        let besides = if hidden == 0 || is_store { "" } else { ", besides the SDK's own" };
        terminal.note(&format!("{} has no rows{place}{key}{besides}", args.name));
        if declared.is_empty() {
            note_unknown_module(&args.name, &client, terminal).await;
        }
        let names = declared.iter().map(|it| &*it.name);
        let names: Vec<_> = names.filter(|it| !it.starts_with(balsa_sdk::abi::RESERVED)).collect();
        if args.collection.as_ref().is_some_and(|it| declared.iter().all(|has| has.name != *it))
            && !names.is_empty()
        {
            terminal.note(&format!("its collections are: {}", escape(names.join(", ").as_bytes())));
        }
    }
    Ok(if shown > 0 { Exit::Ok } else { Exit::No })
}

impl Args {
    fn request(&self) -> RowsRequest {
        // After the name, an item's key has a byte 0 and a map's a byte 1 (`sdk/src/name.rs`).
        let after_name = |last: u8| {
            let name = self.collection.as_ref();
            name.map_or_else(Bytes::new, |name| [name.as_bytes(), &[last]].concat().into())
        };
        RowsRequest {
            module: self.name.clone(),
            start: after_name(0),
            end: after_name(2),
            decode: !self.raw,
            collection: self.collection.clone().unwrap_or_default(),
            key: self.key.clone(),
            ..RowsRequest::default()
        }
    }
}

/// Whether this is a valid row of one of the SDK's own collections.
fn is_own(row: &Row) -> bool {
    row.problem.is_empty() && row.collection.starts_with(balsa_sdk::abi::RESERVED)
}

/// A client's key and value in the built-in store, as they were put.
fn describe_entry(row: &Row) -> String {
    let Some(entry) = Entry::decode(&row.value) else {
        let problem = "its value has an unknown layout".into();
        return describe::row(&Row { problem, ..row.clone() });
    };
    let text = format!("{} = {}", escape(&row.key[1..]), escape(entry.value));
    match entry.expires_ms {
        0 => text,
        ms => format!("{text}  (expires {})", time(ms)),
    }
}

/// The parts are copied as they are, which keeps the order of fields.
fn to_json(row: &Row) -> String {
    let object = |members: &mut dyn Iterator<Item = (&str, &str)>| {
        let members = members.map(|(name, json)| format!("{}:{json}", Value::from(name)));
        format!("{{{}}}", members.collect::<Vec<_>>().join(","))
    };
    let mut members = vec![("key", json!(escape(&row.key))), ("value", json!(escape(&row.value)))];
    for (name, text) in [("collection", &row.collection), ("problem", &row.problem)] {
        members.extend((!text.is_empty()).then(|| (name, json!(text))));
    }
    let mut members: Vec<_> = members.iter().map(|(name, it)| (*name, it.to_string())).collect();
    if !row.collection.is_empty() && row.problem.is_empty() {
        members.push(("decoded", object(&mut row.parts.iter().map(|it| (&*it.name, &*it.json)))));
    }
    object(&mut members.iter().map(|(name, json)| (*name, &**json)))
}
