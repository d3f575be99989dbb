//! Balsa's export, import and correction, on the test host.

use std::cell::RefCell;
use std::fs;
use std::path::Path;

use balsa_host::Host;
use balsa_protocol::admin::edit_failure::Kind;
use balsa_protocol::admin::{EditRowsRequest, EditRowsResponse, RowsRequest, RowsResponse};
use balsa_tables::import::{self, Answer, Cluster, Correction, Observer, Target};
use balsa_tables::{Selection, export};
use futures::FutureExt;
use futures::future::ok;
use tempfile::TempDir;

use super::world::WAITS;

#[derive(Debug)]
struct OnHost<'a>(RefCell<&'a mut Host>);

impl Cluster for OnHost<'_> {
    fn edit_rows<'a>(&'a self, request: &'a EditRowsRequest) -> Answer<'a, EditRowsResponse> {
        let mut response = self.0.borrow_mut().edit_rows(request).unwrap();
        // Nothing would end the wait here.
        if let Some(busy) = response.failure.as_mut().filter(|it| it.kind() == Kind::Busy) {
            (busy.kind, busy.message) = (Kind::Refused.into(), WAITS.into());
        }
        Box::pin(ok(response))
    }

    fn rows<'a>(&'a self, request: &'a RowsRequest) -> Answer<'a, RowsResponse> {
        Box::pin(ok(self.0.borrow().view().rows(request).unwrap()))
    }

    fn id(&self) -> Answer<'_, String> {
        Box::pin(ok(String::new()))
    }
}

struct Silent;

impl Observer for Silent {}

pub(super) fn export(host: &Host, id: u64) -> TempDir {
    let conditions = vec![format!("key={id}").parse().unwrap()];
    let selection = Selection { names: vec!["club.members".into()], conditions };
    let (options, dir) = (export::Options { selection, ..<_>::default() }, TempDir::new().unwrap());
    export::write(&host.view(), &options, dir.path(), &mut balsa_archive::Silent).unwrap();
    dir
}

pub(super) fn import(host: &mut Host, path: &Path) -> Result<(), String> {
    import_as(host, path, None)
}

pub(super) fn import_as(host: &mut Host, path: &Path, table: Option<&str>) -> Result<(), String> {
    let options = import::Options {
        paths: vec![path.into()],
        table: table.map(Into::into),
        needs_no_counter: true,
        overwrites: true,
        starts_again: true,
        ..<_>::default()
    };
    with_target(host, async |target| import::run(target, &options, &mut Silent).await)
}

/// Imports a file that means the same in euros and in cents. The import raises these `counters`.
pub(super) fn import_csv(
    host: &mut Host,
    table: &str,
    text: &str,
    counters: &[&str],
) -> Result<(), String> {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join(format!("{table}.csv"));
    fs::write(&path, text).unwrap();

    let options = import::Options {
        paths: vec![path],
        counters: counters.iter().map(|name| (*name).into()).collect(),
        overwrites: true,
        starts_again: true,
        unaffected_by: vec!["cents".into()],
        ..<_>::default()
    };
    with_target(host, async |target| import::run(target, &options, &mut Silent).await)
}

/// A fee of 0 removes the row.
pub(super) fn edit(host: &mut Host, id: u64, mail: &str, fee: u32) -> Result<(), String> {
    let correction = Correction {
        table: "members".into(),
        key: vec![id.to_string()],
        cells: vec![("mail".into(), Some(mail.into())), ("fee".into(), Some(fee.to_string()))],
        removes: fee == 0,
        ..Correction::default()
    };
    correct(host, &correction)
}

pub(super) fn correct(host: &mut Host, correction: &Correction) -> Result<(), String> {
    with_target(host, async |target| correction.apply(target, &mut Silent).await.map(drop))
}

fn with_target(
    host: &mut Host,
    work: impl AsyncFnOnce(&Target<'_>) -> Result<(), import::Error>,
) -> Result<(), String> {
    let cluster = OnHost(host.into());
    let done = async { work(&Target::find(&cluster, "club").await?).await };
    done.now_or_never().expect("the host answers at once").map_err(|error| error.to_string())
}
