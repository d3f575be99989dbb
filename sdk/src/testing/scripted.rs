//! Single calls of a module's exports, with which Balsa's conformance scripts compare this host with
//! that of nodes. Not for the tests of modules.

#![allow(missing_docs)]

use prost::bytes::Bytes;

use super::{Exports, Host, QUERY};
use crate::service::Kind;
use crate::status::Status;

#[derive(Debug, Clone, Copy)]
pub enum Export<'a> {
    /// The path of a method, and its request.
    Call(&'a str, &'a [u8]),
    Init,
    /// From this version.
    Migrate(&'a str),
    Alarm,
    Backfill,
}

/// The times, and what the imports `caller` and `claims` return.
#[derive(Debug, Clone, Default)]
pub struct Occasion {
    pub time_ms: u64,
    pub running_ms: u64,
    pub caller: String,
    pub claims: String,
}

#[derive(Debug)]
pub struct Ended {
    pub sent: Vec<Vec<u8>>,
    /// With the response of a unary method.
    pub result: Result<Vec<u8>, Status>,
    /// The alarm that the call has set; 0: cancelled.
    pub alarm_ms: Option<u64>,
    /// The token for the next step of a backfill.
    pub backfill: Option<Bytes>,
}

/// A host in which `init` has not run.
pub fn host(exports: Exports) -> Host {
    let declared = exports.collections.map(|it| (it, exports.version.to_owned()));
    let mut host = Host { declared, on_alarm: exports.alarm, ..Host::new() };
    host.module.exports = exports;
    host
}

pub fn run(host: &mut Host, export: Export, occasion: &Occasion) -> Ended {
    (host.time_ms, host.outages_ms) = (occasion.time_ms, occasion.time_ms - occasion.running_ms);
    [host.caller, host.claims] =
        [&occasion.caller, &occasion.claims].map(|it| Some(it.clone()).filter(|it| !it.is_empty()));
    let (exports, mut response) = (host.module.exports, Vec::new());
    let result = match export {
        Export::Call(path, request) => call(host, path, request).map(|it| response = it),
        Export::Init => {
            host.install(exports);
            Ok(())
        }
        Export::Migrate(from) => {
            host.declared = exports.collections.map(|it| (it, from.to_owned()));
            match exports.migrate.filter(|_| host.declared.is_none()) {
                Some(migrate) => host.migrate(from, migrate),
                None => host.upgrade(exports),
            }
        }
        Export::Alarm if host.declared.is_none() => {
            host.change(exports.alarm.expect("the module has an alarm"))
        }
        Export::Alarm => {
            host.alarm_ms = Some(host.time_ms);
            host.step().map(drop)
        }
        Export::Backfill => match exports.backfill.zip(host.backfill.clone()) {
            Some((step, token)) => host.step_backfill(step, token),
            None => host.step().map(drop),
        },
    };
    Ended {
        sent: std::mem::take(&mut host.sent),
        result: result.map(|()| response),
        alarm_ms: host.last_alarm_ms,
        backfill: host.backfill.clone(),
    }
}

fn call(host: &mut Host, path: &str, request: &[u8]) -> Result<Vec<u8>, Status> {
    let route = host.module.route(path).expect("the module has the method");
    host.index += u64::from(route.0.kind == Kind::Command);
    if !route.0.streaming {
        return host.serve(&route, request);
    }
    host.run(QUERY, |ctx| route.1(ctx, Bytes::copy_from_slice(request))).map(|_| Vec::new())
}

/// The status that a compiled module has returned, with its encoded `google.rpc.Status`, if any.
pub fn status(code: u32, message: &str, encoded: &[u8]) -> Status {
    let decoded = Status::decode(code, encoded);
    let plain = Status::new(decoded.code(), message.to_owned());
    decoded.details().iter().cloned().fold(plain, Status::with_any)
}
