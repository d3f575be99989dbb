//! An in-memory host for native tests of a module, and the [`Engine`] of a node for its wasm.
//!
//! ```
//! use std::time::Duration;
//!
//! use balsa_sdk::testing::Host;
//! use balsa_sdk::{Code, Context, Map, Status, View};
//!
//! // In a module, these functions belong to the trait of a service, and a test runs
//! // `host.command(MyLocks::lock, LockRequest { .. })`.
//! const UNTIL_MS: Map<String, u64> = Map::new("until");
//!
//! fn lock(ctx: &mut Context, name: String) -> Result<u64, Status> {
//!     let now_ms = ctx.now_ms();
//!     if UNTIL_MS.get(ctx, &name)?.is_some_and(|until_ms| now_ms < until_ms) {
//!         return Err(Status::failed_precondition("the lock is held"));
//!     }
//!     UNTIL_MS.insert(ctx, &name, &(now_ms + 10_000))?;
//!     Ok(ctx.index())
//! }
//!
//! fn is_free(ctx: &View, name: String) -> Result<bool, Status> {
//!     Ok(!UNTIL_MS.contains(ctx, &name))
//! }
//!
//! let mut host = Host::new();
//! assert_eq!(host.query(is_free, "a".to_owned()), Ok(true));
//! assert_eq!(host.command(lock, "a".to_owned()), Ok(1));
//! assert_eq!(host.command(lock, "a".to_owned()).unwrap_err().code(), Code::FailedPrecondition);
//! host.advance(Duration::from_secs(10));
//! assert_eq!(host.command(lock, "a".to_owned()), Ok(3));
//! assert_eq!(host.dump(), "until\\x01a\\x00 = \\x08\\xa0\\x9c\\x01\n");
//! ```
//!
//! Like the real host, it undoes the writes of a command that fails or panics, and gives each
//! command its own index and random bytes. Time changes only when the test sets it, and timers run
//! then ([`Host::advance`]). Where the real host traps, this one panics: for writes in a query,
//! and for keys, values and responses above their limits. Memory is not limited.
//!
//! Fuel is not limited either, but a test prints a warning if a call would probably use half of its
//! fuel or more on a node, and again if a later call uses twice as much. This is an estimate from
//! reads and writes, because native code uses no fuel.
//!
//! For a module that declares its collections, create the host with [`Host::with`], and test its
//! next version with [`Host::activate`].
//!
//! A [`Live`] stream is called again after commands, like on a node.
//!
//! For a module that calls others or has effects, create the host with [`Host::of`]. [`Host::add`]
//! and [`Host::fake`] give it callees, and [`Host::answer`] plays its targets. Unlike on a node, a
//! module's own `static` variables keep their values between calls.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;
use std::time::Duration;

use prost::Message;
use prost::bytes::Bytes;

use crate::collections::Collections;
use crate::context::{Context, View};
use crate::imports::{self, Call, Cluster, State, Waits};
use crate::limits::{Limits, RESULT_BYTES_MAX};
use crate::local;
use crate::log::Level;
use crate::sender::Sender;
use crate::service::{Kind, Reply, Service};
use crate::status::Status;
use crate::version::Version;

mod calls;
mod collections;
mod effects;
mod engine;
mod exports;
mod live;
mod modules;
#[doc(hidden)]
pub mod scripted;
mod settings;
mod situation;
mod targets;

pub(crate) use calls::{World, invoke};
pub use effects::Effect;
pub(crate) use effects::{send, send_keyed, withdraw};
pub use engine::{Engine, Following, Profile, replay};
pub use exports::Exports;
pub use live::Live;

/// What a call may do on a node with default limits.
#[derive(Clone, Copy)]
struct Allowed {
    writes: bool,
    fuel: u64,
}

const COMMAND: Allowed = Allowed { writes: true, fuel: 50_000_000 };
const QUERY: Allowed = Allowed { writes: false, fuel: 200_000_000 };
const MIGRATION: Allowed = Allowed { writes: true, fuel: 2_000_000_000 };

/// A module's alarm.
type Alarm = fn(&mut Context) -> Result<(), Status>;

/// An in-memory host with the state of one module, and of those that a test [adds](Self::add).
#[derive(Debug, Default)]
pub struct Host {
    module: modules::Module,
    world: World,
    state: State,
    index: u64,
    time_ms: u64,
    /// How much of it has passed in outages.
    outages_ms: u64,
    elected_ms: u64,
    is_linearizable: bool,
    /// Log indexes that restores have skipped.
    gaps: Vec<std::ops::Range<u64>>,
    /// The module's collections and its version, if it declares them.
    declared: Option<(&'static Collections, String)>,
    quota: Option<u64>,
    alarm_ms: Option<u64>,
    /// The schedule for which it is set, if nothing else needs it.
    alarm_owner: Option<&'static str>,
    /// What the last call has set it to, if anything.
    last_alarm_ms: Option<u64>,
    on_alarm: Option<Alarm>,
    /// The token of the next step of a backfill, if there is one.
    backfill: Option<Bytes>,
    random: Option<[u8; 32]>,
    caller: Option<String>,
    claims: Option<String>,
    metadata: Option<String>,
    config: Option<String>,
    limits: Limits,
    cluster: Cluster,
    /// The headers and the trailers of the last call.
    response_metadata: [Vec<(String, String)>; 2],
    logs: Vec<(Level, String)>,
    writes: usize,
    sent: Vec<Vec<u8>>,
    /// The keys that commands have written, by log index.
    changed: Vec<(u64, Vec<u8>)>,
    /// For the next call of a live stream.
    resumed: Option<(Vec<u8>, u64)>,
    /// What the last one waits for.
    waits: Waits,
    /// The estimated fuel of the last call.
    fuel: u64,
    /// The largest part of its limit, in percent, that a warning was about.
    warned_percent: u64,
}

impl Host {
    /// Creates a host with index 0, time 0 and an empty state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs a command at the next index: `host.command(Kv::put, request)`.
    pub fn command<Request, Response: Message>(
        &mut self,
        method: impl FnOnce(&mut Context, Request) -> Result<Response, Status>,
        request: Request,
    ) -> Result<Response, Status> {
        self.index += 1;
        self.run(COMMAND, |context| method(context, request).map(with_parts))
    }

    /// Runs a query: `host.query(Kv::get, request)`.
    pub fn query<Request, Response: Message>(
        &mut self,
        method: impl FnOnce(&View, Request) -> Result<Response, Status>,
        request: Request,
    ) -> Result<Response, Status> {
        self.run(QUERY, |context| method(context, request).map(with_parts))
    }

    /// Runs a streaming query, and returns its messages: `host.stream(Kv::dump, request)`.
    pub fn stream<Request, Response: Message + Default>(
        &mut self,
        method: impl FnOnce(&View, Request, &mut Sender<Response>) -> Result<(), Status>,
        request: Request,
    ) -> Result<Vec<Response>, Status> {
        let mut messages = Vec::new();
        self.stream_into(&mut messages, method, request)?;
        Ok(messages)
    }

    /// Runs a streaming query, and appends its messages to `messages`, even if it fails.
    pub fn stream_into<Request, Response: Message + Default>(
        &mut self,
        messages: &mut Vec<Response>,
        method: impl FnOnce(&View, Request, &mut Sender<Response>) -> Result<(), Status>,
        request: Request,
    ) -> Result<(), Status> {
        let result = self.run(QUERY, |context| method(context, request, &mut Sender::new()));
        let decode = |sent: Vec<u8>| {
            Response::decode(sent.as_slice()).expect("a Sender encodes what it is given")
        };
        messages.extend(self.sent.drain(..).map(decode));
        result
    }

    /// Runs a closure as a command, at the next index: `host.change(|ctx| TOTAL.set(ctx, &7))`.
    pub fn change<T>(
        &mut self,
        change: impl FnOnce(&mut Context) -> Result<T, Status>,
    ) -> Result<T, Status> {
        self.index += 1;
        self.run(COMMAND, change)
    }

    /// Runs a closure as a query: `host.read(|ctx| TOTAL.get(ctx))`.
    pub fn read<T>(&mut self, read: impl FnOnce(&View) -> Result<T, Status>) -> Result<T, Status> {
        self.run(QUERY, |context| read(context))
    }

    /// Runs the `init` of a module, at the next index.
    pub fn init(
        &mut self,
        init: impl FnOnce(&mut Context) -> Result<(), Status>,
    ) -> Result<(), Status> {
        self.transition(None, MIGRATION, init)
    }

    /// Runs the `migrate` of a module, at the next index, with `from` as the previous module's
    /// version. [`writes`](Self::writes) then returns the number of writes, which is limited.
    ///
    /// This tests one low-level function. [`upgrade`](Self::upgrade) activates a whole version,
    /// with its migrations.
    pub fn migrate(
        &mut self,
        from: &str,
        migrate: impl FnOnce(&mut Context, Version) -> Result<(), Status>,
    ) -> Result<(), Status> {
        // A backfill of the previous version begins anew.
        let next = self.backfill.as_ref().map(|_| Bytes::new());
        self.transition(next, MIGRATION, |context| migrate(context, Version::read(from)))
    }

    /// Runs all steps of a [backfill](Context::start_backfill), if `migrate` has begun one, each at
    /// the next index. Returns their number. If a step fails, the next call repeats it.
    ///
    /// This tests one low-level function. [`advance`](Self::advance) runs the steps of a
    /// [`Migration`](crate::collections::Migration).
    pub fn backfill(
        &mut self,
        step: impl Fn(&mut Context, Bytes) -> Result<Bytes, Status>,
    ) -> Result<usize, Status> {
        let mut steps = 0;
        while let Some(token) = self.backfill.clone() {
            self.step_backfill(&step, token)?;
            steps += 1;
        }
        Ok(steps)
    }

    fn step_backfill(
        &mut self,
        step: impl FnOnce(&mut Context, Bytes) -> Result<Bytes, Status>,
        token: Bytes,
    ) -> Result<(), Status> {
        self.transition(None, COMMAND, |context| {
            let next = step(context, token)?;
            if !next.is_empty() {
                imports::backfill(&next);
            } else if local::DECLARED.get().is_some() {
                crate::collections::end_backfill(context)?;
            }
            Ok(())
        })
    }

    /// Runs a command that can begin or continue a backfill. `next` is the token of the next step
    /// unless the command sets another one.
    fn transition(
        &mut self,
        next: Option<Bytes>,
        allowed: Allowed,
        command: impl FnOnce(&mut Context) -> Result<(), Status>,
    ) -> Result<(), Status> {
        self.index += 1;
        self.backfill = self.run(allowed, |context| {
            imports::with(|call| call.backfill = Some(next));
            local::IS_MIGRATING.set(true);
            command(context)?;
            Ok(imports::with(|call| call.backfill.take()).flatten())
        })?;
        Ok(())
    }

    /// Runs a unary method by its path, with encoded messages.
    ///
    /// # Panics
    /// If the service has no such method, or if it returns a stream.
    pub fn call<S: Service>(&mut self, path: &str, input: &[u8]) -> Result<Vec<u8>, Status> {
        match self.dispatch::<S>(path, input)? {
            Reply::Message(output) => Ok(output),
            Reply::Streamed => panic!("{path} returns a stream: use call_streaming"),
        }
    }

    /// Runs a streaming query by its path, with encoded messages.
    ///
    /// # Panics
    /// If the service has no such method, or if it does not return a stream.
    pub fn call_streaming<S: Service>(
        &mut self,
        path: &str,
        input: &[u8],
    ) -> Result<Vec<Vec<u8>>, Status> {
        match self.dispatch::<S>(path, input)? {
            Reply::Streamed => Ok(std::mem::take(&mut self.sent)),
            Reply::Message(_) => panic!("{path} does not return a stream: use call"),
        }
    }

    fn dispatch<S: Service>(&mut self, path: &str, input: &[u8]) -> Result<Reply, Status> {
        let position = S::METHODS.iter().position(|method| method.path == path);
        let position = position.unwrap_or_else(|| panic!("{} has no method {path}", S::NAME));
        let writable = S::METHODS[position].kind == Kind::Command;
        self.index += u64::from(writable);
        self.run(if writable { COMMAND } else { QUERY }, |context| {
            match S::call(context, position as u32, Bytes::copy_from_slice(input))? {
                Reply::Message(last) => Ok(Reply::Message(joined(&last))),
                Reply::Streamed => Ok(Reply::Streamed),
            }
        })
    }

    /// The number of puts and deletes of the last call, even if they were undone.
    pub fn writes(&self) -> usize {
        self.writes
    }

    /// The fuel that the last call would use on a node, estimated from its reads and writes;
    /// for a stream, the most for one message.
    pub fn fuel(&self) -> u64 {
        self.fuel
    }

    /// The log index of the last command.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Sets the log index. The next command gets `index` + 1.
    pub fn set_index(&mut self, index: u64) {
        self.index = index;
    }

    /// The log time.
    pub fn now(&self) -> Duration {
        Duration::from_millis(self.time_ms)
    }

    /// Sets the log time, since 1970, in whole milliseconds. Alarms up to then run at their time.
    ///
    /// A new host is in 1970. Its [jobs](crate::collections::Job) run only once for the leap.
    pub fn set_now(&mut self, now: Duration) {
        if self.time_ms == 0 && self.declared.as_ref().is_some_and(|(all, _)| all.has_jobs()) {
            self.time_ms = now.as_millis() as u64;
        }
        self.run_until(now);
    }

    fn run_until(&mut self, now: Duration) {
        let now_ms = now.as_millis() as u64;
        self.run_tasks(now_ms, |status| panic!("a timer or a step of work failed: {status}"));
        self.time_ms = now_ms;
    }

    /// Advances the log time.
    pub fn advance(&mut self, by: Duration) {
        self.run_until(self.now() + by);
    }

    /// Advances the log time, but not [`View::running_ms`], as when no node has run for so long.
    pub fn pass_outage(&mut self, length: Duration) {
        self.time_ms += length.as_millis() as u64;
        self.outages_ms += length.as_millis() as u64;
        self.set_now(self.now());
    }

    /// Sets the function that runs at the time of an alarm: what `export!` gets as `alarm`. Without
    /// one, alarms do not run. [`set_now`](Self::set_now) and [`advance`](Self::advance) panic if
    /// it fails; to look at its error, run it with [`change`](Self::change).
    ///
    /// This tests one low-level function. [`Host::of`] runs a whole module, with its alarm and its
    /// [timers](crate::Timer).
    pub fn on_alarm(&mut self, alarm: fn(&mut Context) -> Result<(), Status>) {
        self.on_alarm = Some(alarm);
    }

    /// The log time of the alarm, if one is set.
    pub fn alarm(&self) -> Option<Duration> {
        self.alarm_ms.map(Duration::from_millis)
    }

    /// Sets the random bytes of all later calls. By default, they depend on the log index.
    pub fn set_random(&mut self, seed: [u8; 32]) {
        self.random = Some(seed);
    }

    /// Sets the caller of all later calls, and its roles. By default, or with an empty name, there
    /// is no caller.
    pub fn set_caller(&mut self, name: &str, roles: &[&str]) {
        let text = [&[name][..], roles].concat().join("\n");
        self.caller = Some(text).filter(|_| !name.is_empty());
        self.claims = None;
    }

    /// Gives the caller a JSON Web Token of `issuer`, with these claims and their values, until the
    /// next [`set_caller`](Self::set_caller).
    pub fn set_claims(&mut self, issuer: &str, claims: &[(&str, &[&str])]) {
        let lines = claims.iter().map(|(name, values)| [&[*name][..], values].concat().join("\t"));
        self.claims = Some(lines.fold(format!("iss\t{issuer}"), |text, line| text + "\n" + &line));
    }

    /// Sets the [metadata](View::metadata) of all later calls: names, and their values.
    pub fn set_metadata(&mut self, metadata: &[(&str, &[&str])]) {
        let lines =
            metadata.iter().map(|(name, values)| [&[*name][..], values].concat().join("\t"));
        self.metadata = lines.reduce(|text, line| text + "\n" + &line);
    }

    /// The [headers](View::add_header) of the last call's response.
    pub fn headers(&self) -> &[(String, String)] {
        &self.response_metadata[0]
    }

    /// Its [trailers](View::add_trailer).
    pub fn trailers(&self) -> &[(String, String)] {
        &self.response_metadata[1]
    }

    /// The stored keys and values.
    pub fn state(&self) -> &BTreeMap<Vec<u8>, Vec<u8>> {
        &self.state
    }

    /// The stored keys and values, to prepare a state.
    pub fn state_mut(&mut self) -> &mut BTreeMap<Vec<u8>, Vec<u8>> {
        &mut self.state
    }

    /// The state as text, with a line `key = value` for each key. Other bytes than printable ASCII
    /// are escaped. The records of a module's collections and migrations are left out.
    pub fn dump(&self) -> String {
        let mut dump = String::new();
        let record = self.declared.as_ref().map(|_| crate::name::item_key(crate::abi::RECORD));
        let migrations = crate::name::map_prefix(crate::abi::MIGRATIONS);
        let is_shown =
            |key: &Vec<u8>| Some(key) != record.as_ref() && !key.starts_with(&migrations);
        for (key, value) in self.state.iter().filter(|(key, _)| is_shown(key)) {
            writeln!(dump, "{} = {}", key.escape_ascii(), value.escape_ascii())
                .expect("a String takes everything");
        }
        dump
    }

    /// Returns and removes the log lines of all calls so far, including failed ones.
    pub fn take_logs(&mut self) -> Vec<(Level, String)> {
        std::mem::take(&mut self.logs)
    }

    fn run<T>(
        &mut self,
        allowed: Allowed,
        call: impl FnOnce(&mut Context) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let mut entered = Entered::new(self, allowed.writes);
        let result = catch_unwind(AssertUnwindSafe(|| local::checked(call(&mut Context::new()))));
        entered.keep = matches!(result, Ok(Ok(_)));
        drop(entered);
        let result = result.unwrap_or_else(|panic| Err(self.refusal(panic)));
        let own = if allowed.writes { self.limits.command_fuel } else { self.limits.query_fuel };
        let fuel_max = allowed.fuel.max(own);
        let percent = self.fuel * 100 / fuel_max;
        if percent >= 50.max(2 * self.warned_percent) {
            self.warned_percent = percent;
            warn_of_fuel(self.fuel, fuel_max);
        }
        result
    }

    /// The random bytes for the current index.
    fn seed(&self) -> [u8; 32] {
        self.random.unwrap_or_else(|| {
            let mut seed = [0; 32];
            for (word, salt) in seed.chunks_mut(8).zip(1_u64..) {
                word.copy_from_slice(
                    &(self.index + 1).wrapping_mul(salt << 32 | 0x9e37_79b9).to_le_bytes(),
                );
            }
            seed
        })
    }
}

/// Sets the current call of this thread until it is dropped, also by a panic.
struct Entered<'a> {
    host: &'a mut Host,
    keep: bool,
}

impl<'a> Entered<'a> {
    fn new(host: &'a mut Host, writable: bool) -> Self {
        let call = Call {
            world: host.lend_world(writable),
            situation: host.situation(writable),
            state: std::mem::take(&mut host.state),
            index: host.index,
            time_ms: host.time_ms,
            running_ms: host.time_ms.saturating_sub(host.outages_ms),
            elected_ms: host.elected_ms,
            random: host.seed(),
            caller: host.caller.clone(),
            claims: host.claims.clone(),
            metadata: host.metadata.clone(),
            config: host.config.clone(),
            cluster: Cluster { quota: host.quota, ..host.cluster.clone() },
            response_bytes: host.response_bytes(writable),
            writable,
            alarm_owner: host.alarm_owner,
            resumed: host.resumed.take(),
            ..Call::default()
        };
        let outer = imports::replace(Some(call));
        assert!(outer.is_none(), "a method cannot call a host");
        let declared = host.declared.as_ref().map(|(collections, _)| *collections as _);
        local::reset(declared, host.module.exports.handlers);
        Self { host, keep: false }
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        let mut call = imports::replace(None).expect("entered by new");
        self.host.return_world(&mut call, self.keep);
        self.host.sent = std::mem::take(&mut call.sent);
        self.host.response_metadata = std::mem::take(&mut call.response_metadata);
        self.host.writes = call.undo.len();
        // In large calls, the module's own code takes an eighth to two thirds of this.
        let fuel = call.fuel.max(call.fuel_max);
        self.host.fuel = fuel + fuel / 4;
        self.host.waits = std::mem::take(&mut call.waits);
        self.host.last_alarm_ms = call.alarm_ms;
        if self.keep {
            self.host.alarm_owner = call.alarm_owner;
            if let Some(alarm_ms) = call.alarm_ms {
                self.host.alarm_ms = Some(alarm_ms).filter(|alarm_ms| *alarm_ms > 0);
            }
        } else {
            imports::roll_back(&mut call.state, &mut call.undo);
        }
        // Nothing is left of what was rolled back.
        let (index, written) = (call.index, call.undo.drain(..));
        self.host.changed.extend(written.map(|(key, _)| (index, key)));
        self.host.state = call.state;
        self.host.logs.append(&mut call.logs);
    }
}

fn warn_of_fuel(fuel: u64, max: u64) {
    let (thread, million) = (thread::current(), 1_000_000);
    let test = thread.name().unwrap_or("a test");
    // The output of `eprintln` is shown only if the test fails.
    let _ = writeln!(
        io::stderr(),
        "warning: {test}: on a node, a call would probably use {} of {} million units of fuel",
        fuel / million,
        max / million
    );
}

/// The encoded response that ends with `last`.
fn joined(last: &[u8]) -> Vec<u8> {
    assert!(last.len() <= RESULT_BYTES_MAX, "bad_result: a response of {} bytes", last.len());
    imports::with(|call| call.joined(last))
}

/// The response as a client gets it.
fn with_parts<Response: Message>(mut response: Response) -> Response {
    let whole = joined(&response.encode_to_vec());
    if whole.len() > response.encoded_len() {
        response.clear();
        response.merge(Bytes::from(whole)).expect("the parts are those of a response");
    }
    response
}

#[cfg(test)]
mod tests;
