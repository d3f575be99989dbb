//! Takes each step on the engine and in the model, and compares them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use balsa_engine::command::Refusal;
use balsa_engine::sending;
use balsa_engine::state_machine::ReadSet;
use balsa_host::{Activation, Answer, Call, Code, Host, Mark, Outcome, entries, why};
use balsa_protocol::command::{Activate, Effect, EffectState, ModuleLimits, Response};
use bytes::Bytes;
use prost::Message;
use tempfile::TempDir;

use super::club::{Member, Members, path};
use super::gifts::Donors;
use super::model::{
    Club, HOUR_MS, ID_BEFORE_THE_FIRST, KEY_LIFETIME_MS, Provider, TRIAL_MS, Unit, is_gift,
};
use super::steps::{MAILS, Step};
use super::tables;

/// The refusal that is documented for the time of a migration or a repair.
pub(super) const WAITS: &str = "BACKFILLING";
/// Enough for the retry of an index that has had duplicates.
const SETTLING_MS: u64 = 3_000;
const AMPLE_QUOTA_BYTES: u64 = 1 << 30;
/// Enough for an activation, but not for a copy of the founders.
const TIGHT_ROOM_BYTES: u64 = 2_000;

/// The text of a failure begins with its kind, and a colon.
pub(super) type StepResult<T = ()> = Result<T, String>;

macro_rules! ensure {
    ($holds:expr, $($text:tt)+) => {
        if !$holds {
            return Err(format!($($text)+));
        }
    };
}

#[derive(Default)]
pub(super) struct World<'a> {
    versions: &'a [Code],
    club: Club,
    provider: Provider,
    donors: Donors,
    given_ids: BTreeSet<u64>,
    /// The event of the last import of a counter. It counts once the next id shows its effect.
    counter_event: Option<&'static str>,
    backup: Option<Backup>,
    last_restore: LastRestore,
    /// The log index of the last outage.
    outage_at: u64,
    export: Option<(TempDir, Member, Unit)>,
    follower: Follower,
    /// The last result of a live query, and what it has read.
    live: Option<(Outcome, ReadSet)>,
    /// What has taken effect, in order. Refused steps are not among them.
    events: Vec<&'static str>,
}

struct Backup {
    mark: Mark,
    club: Club,
    /// The requests of its overdue timers.
    overdue: BTreeSet<String>,
    was_restored: bool,
}

/// What the last restore could make the club do twice. A fault in a restore shows only later, so
/// these events count only when the club gives an id, or holds a charge that the provider has.
#[derive(Default)]
struct LastRestore {
    /// The events of the next id, if the restore has lost an id.
    id_events: Vec<&'static str>,
    /// As in [`Backup`].
    overdue: BTreeSet<String>,
    /// The backup was restored before, or is that of a restored cluster.
    is_second: bool,
}

/// A client of the feed.
#[derive(Default)]
struct Follower {
    cursor: Bytes,
    members: BTreeMap<u64, Member>,
    has_missed_a_restore: bool,
}

impl<'a> World<'a> {
    pub(super) fn new(versions: &'a [Code], club: Club) -> Self {
        Self { versions, club, ..Self::default() }
    }

    /// Those of gifts come last, so that they separate no features.
    pub(super) fn into_events(self) -> Vec<&'static str> {
        self.events.into_iter().chain(self.donors.events).collect()
    }

    pub(super) fn take(&mut self, host: &mut Host, step: &Step) -> StepResult {
        let (acted, written) = host.with_written(|host| self.act(host, step));
        host.take_runs();
        acted?;
        // Gifts change no row, and the comparisons take most of the time.
        if matches!(step, Step::Donate | Step::Retry) {
            return Ok(());
        }

        self.compare_rows(host)?;
        self.compare_lookups(host)?;
        self.compare_usage(host)?;
        self.compare_live_query(host, &written)
    }

    fn act(&mut self, host: &mut Host, step: &Step) -> StepResult {
        match step {
            Step::Put(member) => self.put(host, member)?,
            Step::Leave(id) => self.leave(host, *id)?,
            Step::Push(version) => self.push(host, *version, None)?,
            Step::PushAround(version, late) => self.push(host, *version, Some(late))?,
            Step::PushBeyondQuota => self.push_beyond_quota(host)?,
            Step::PushRenamed => self.push_renamed(host)?,
            Step::SetQuota => self.set_quota(host)?,
            Step::Rollback => self.roll_back(host)?,
            Step::Work => self.work(host),
            Step::Edit(member) => self.edit(host, member.clone())?,
            Step::Export(id) => {
                let member = self.club.members.get(id).cloned();
                self.export = member.map(|it| (tables::export(host, *id), it, self.club.unit));
            }
            Step::Import => self.import(host)?,
            Step::ImportCounter(distance) => self.import_counter(host, *distance)?,
            Step::ImportNextId => self.import_next_id(host)?,
            Step::Backup => self.back_up(host),
            Step::LateBackup(ms) => {
                host.outage(*ms).unwrap();
                self.outage_at = host.index();
                self.back_up(host);
                self.pass(host, SETTLING_MS)?;
            }
            Step::Restore(ms) => self.restore(host, *ms, false)?,
            Step::RestoreAndBackup(ms) => self.restore(host, *ms, true)?,
            Step::Pass(ms) => self.pass(host, *ms)?,
            Step::Outage(ms) => {
                host.outage(*ms).unwrap();
                host.advance_within(HOUR_MS, 0).unwrap();
                self.outage_at = host.index();
            }
            Step::Donate => self.donors.donate(host, &mut self.club)?,
            Step::Retry => self.donors.retry(host, &mut self.club)?,
            Step::Send(loses) => self.send(host, *loses)?,
            Step::Follow => self.follow(host)?,
        }
        Ok(())
    }

    /// Whether a result is the wait for a migration, or for an index that it may need.
    fn waits<T>(&mut self, result: &StepResult<T>, needs_index: bool) -> StepResult<bool> {
        if !result.as_ref().is_err_and(|why| why.contains(WAITS)) {
            self.club.serve();
            ensure!(!self.club.is_migrating(), "served in the middle of a migration:");
            return Ok(false);
        }
        let may_wait = self.club.is_migrating() || needs_index && self.club.is_repairing;
        ensure!(may_wait, "waits without a cause:");
        Ok(true)
    }

    /// Judges the result of storing a member. Returns whether it was stored.
    fn stored(
        &mut self,
        member: &Member,
        result: &StepResult,
        event: &'static str,
    ) -> StepResult<bool> {
        let key = |it: &Member| self.club.key(&it.mail);
        let adds_key = self.club.members.get(&member.id).map(key) != Some(key(member));
        if self.waits(result, adds_key)? {
            return Ok(false);
        }

        let conflicts = self.club.conflicts(member);
        if let Err(why) = result {
            ensure!(conflicts && why.contains("another entry has this key"), "refused: {why}");
            return Ok(false);
        }
        ensure!(!conflicts, "an address is taken twice: {member:?}");
        self.club.members.insert(member.id, member.clone());
        self.events.push(event);
        Ok(true)
    }

    fn put(&mut self, host: &mut Host, member: &Member) -> StepResult {
        let request =
            Members { members: vec![member.clone()], trial_ms: TRIAL_MS, ..<_>::default() };
        let result = call(host, "Put", &request);
        let id = result.as_ref().map_or(member.id, |stored| stored[0].id);

        let event = if member.id == 0 { "id" } else { "command" };
        if self.stored(&Member { id, ..member.clone() }, &result.map(drop), event)?
            && member.id == 0
        {
            self.judge_new_id(id)?;
            self.club.trials.insert(id, host.now_ms() + u64::from(TRIAL_MS));
        }
        Ok(())
    }

    fn judge_new_id(&mut self, id: u64) -> StepResult {
        ensure!(self.given_ids.insert(id), "an id is given twice: {id}");
        let last_id = self.club.last_id.replace(id).unwrap_or(0);
        ensure!(id > last_id, "an id is not above the counter: {id} after {last_id}");

        // The first id after a restore skips ahead, whatever the counter is.
        self.events.extend(self.counter_event.take().filter(|_| id == last_id + 1));
        self.events.append(&mut self.last_restore.id_events);
        Ok(())
    }

    fn leave(&mut self, host: &mut Host, id: u64) -> StepResult {
        let id = if id == 0 { self.given_ids.last().copied().unwrap_or(0) } else { id };
        let result = call(host, "Leave", &Member { id, ..Member::default() });
        if !self.waits(&result, false)? {
            result?;
            self.club.members.remove(&id);
            self.club.trials.remove(&id);
        }
        Ok(())
    }

    fn push(&mut self, host: &mut Host, version: usize, late: Option<&Member>) -> StepResult {
        if version == self.club.version || !self.passes_rehearsal(host, version)? {
            return Ok(());
        }
        late.into_iter().try_for_each(|member| self.put(host, member))?;
        let result = host.activate(&self.versions[version - 1], &Activation::default());
        self.activated(version, result.map(drop), "version")
    }

    /// The real migration would stop halfway, and the club would refuse all calls from then on.
    fn push_beyond_quota(&mut self, host: &Host) -> StepResult {
        if self.club.unit != Unit::Euros {
            return Ok(());
        }

        let module = &self.versions[2].module;
        let limits = quota(stored_bytes(host) + TIGHT_ROOM_BYTES);
        let activate = Activate { limits, ..entries::activation(&host.view(), module, None) };
        let failure = host.rehearse(module, &activate).rejection();
        ensure!(
            failure.as_ref().is_some_and(|why| why.contains("above its quota")),
            "a migration would stop: at the quota, but the rehearsal has found {failure:?}"
        );
        self.events.push("migration beyond a quota");
        Ok(())
    }

    /// The comparisons after the step show that the club serves on.
    fn push_renamed(&mut self, host: &mut Host) -> StepResult {
        let result = host.activate(&self.versions[4], &Activation::default());
        ensure!(
            result.as_ref().is_err_and(|why| why.to_string().contains("[takeover:club]")),
            "no objection to a takeover: {result:?}"
        );
        self.events.push("refused takeover");
        Ok(())
    }

    fn set_quota(&mut self, host: &mut Host) -> StepResult {
        let how = Activation { limits: quota(AMPLE_QUOTA_BYTES), ..Activation::default() };
        let result = host.activate(&self.versions[self.club.version - 1], &how);
        result.map_err(|why| format!("refused: {why}"))?;
        self.club.has_quota = true;
        self.live = None;
        Ok(())
    }

    fn roll_back(&mut self, host: &mut Host) -> StepResult {
        let previous = self.club.previous;
        match previous {
            Some(version) if self.passes_rehearsal(host, version)? => self.activated(
                version,
                host.rollback("club", &<_>::default()).map(drop),
                "rollback",
            ),
            _ => Ok(()),
        }
    }

    fn passes_rehearsal(&mut self, host: &Host, version: usize) -> StepResult<bool> {
        let module = &self.versions[version - 1].module;
        let failure =
            host.rehearse(module, &entries::activation(&host.view(), module, None)).rejection();

        let unlucky = self.club.unlucky().filter(|_| version >= 3 && self.club.version < 3);
        let Some(why) = failure else {
            ensure!(unlucky.is_none(), "a migration would stop: {unlucky:?}");
            return Ok(true);
        };
        ensure!(unlucky.is_some_and(|it| why.contains(&format!("{}", it.id))), "refused: {why}");
        self.events.push("failed rehearsal");
        Ok(false)
    }

    fn activated(
        &mut self,
        version: usize,
        result: Result<(), balsa_host::Error>,
        event: &'static str,
    ) -> StepResult {
        let misreads = version < 3 && self.club.has_converted();
        if let Err(why) = result {
            // The activation itself tries the first steps.
            let may_stop = version >= 3 && self.club.unlucky().is_some();
            // A build does not return after another one with its number has converted the data.
            let is_other_build =
                self.club.has_converted() && why.to_string().contains("[converted:0.3.0]");
            ensure!(misreads || may_stop || is_other_build, "refused: {why}");
            return Ok(());
        }

        ensure!(!misreads, "cents are read as euros:");
        self.club.activate(version);
        self.live = None;
        self.events.push(event);
        Ok(())
    }

    fn work(&mut self, host: &mut Host) {
        if host.step().unwrap() {
            self.note_work();
            self.club.work();
            let is_halfway = host.view().is_backfilling("club") && self.club.unlucky().is_none();
            self.events.extend(is_halfway.then_some("middle of a migration"));
        }
    }

    fn note_work(&mut self) {
        let club = &self.club;
        let migrates = club.is_migrating() && !club.is_stuck();
        self.events.extend(migrates.then_some("migration"));
        self.events.extend((migrates && club.has_quota).then_some("migration within a quota"));
        self.events.extend((club.is_repairing && !club.is_stuck()).then_some("repair"));
    }

    fn pass(&mut self, host: &mut Host, ms: u64) -> StepResult {
        self.note_work();
        let owed = self.club.owed.len();
        self.club.pass(host.now_ms(), host.now_ms() + ms);
        self.events.extend((self.club.owed.len() > owed).then_some("timer"));

        ensure!(host.advance(ms).unwrap(), "work does not end:");
        let failures = host.failures().unwrap();
        let may_fail = self.club.is_stuck() || self.club.has_duplicates();
        ensure!(failures.is_empty() != may_fail, "the status is wrong: {failures:?}");
        Ok(())
    }

    fn edit(&mut self, host: &mut Host, member: Member) -> StepResult {
        if let Some(unlucky) = self.club.unlucky().filter(|_| self.club.is_stuck()).cloned() {
            return self.correct(host, Member { cents: member.cents, ..unlucky });
        }
        if member.cents == 0 || !self.club.members.contains_key(&member.id) {
            return Ok(());
        }

        let fee = if self.club.version < 3 { member.cents / 100 } else { member.cents };
        self.stored(&member, &tables::edit(host, member.id, &member.mail, fee), "edit").map(drop)
    }

    /// Corrects the row at which the migration stops, in euros.
    fn correct(&mut self, host: &mut Host, member: Member) -> StepResult {
        self.pass(host, SETTLING_MS)?;
        let other = tables::edit(host, 1, "m001", 7);
        ensure!(self.waits(&other, false)?, "another row can be edited:");

        tables::edit(host, member.id, &member.mail, member.cents / 100)?;
        match member.cents {
            0 => self.club.members.remove(&member.id),
            _ => self.club.members.insert(member.id, member),
        };
        self.events.push("corrected row");
        self.pass(host, SETTLING_MS)
    }

    fn import(&mut self, host: &mut Host) -> StepResult {
        let Some((dir, member, unit)) = &self.export else { return Ok(()) };
        let fits = match unit {
            Unit::Euros | Unit::Planned => self.club.version < 3,
            Unit::Mixed => false,
            Unit::Cents => self.club.version >= 3,
        };

        let result = tables::import(host, dir.path());
        if !fits && result.as_ref().is_err_and(|why| why.contains("the migration `cents`")) {
            self.events.push("refused import");
            return Ok(());
        }
        self.stored(&member.clone(), &result, "import").map(drop)
    }

    /// An import raises a counter, and never lowers it.
    fn import_counter(&mut self, host: &mut Host, distance: i64) -> StepResult {
        let Some(last_id) = self.club.last_id else { return Ok(()) };
        let value = last_id.saturating_add_signed(distance);
        let result = tables::import_csv(host, "last-id", &format!("nextval\n{value}\n"), &[]);
        if self.waits(&result, false)? {
            return Ok(());
        }

        result?;
        self.club.last_id = Some(last_id.max(value));
        self.counter_event = Some(if value > last_id { "higher counter" } else { "lower counter" });
        Ok(())
    }

    fn import_next_id(&mut self, host: &mut Host) -> StepResult {
        let id = self.club.last_id.unwrap_or(ID_BEFORE_THE_FIRST) + 1;
        let member = Member { id, mail: format!("imported{id}"), cents: 0 };
        let file = format!("key,mail,fee\n{id},{},0\n", member.mail);
        let result = tables::import_csv(host, "members", &file, &["last-id"]);

        if self.stored(&member, &result, "import")? {
            self.club.last_id = Some(id + 1);
            self.counter_event = Some("counter raised by rows");
        }
        Ok(())
    }

    fn back_up(&mut self, host: &mut Host) {
        self.backup = Some(Backup {
            mark: host.mark().unwrap(),
            club: self.club.clone(),
            overdue: self.club.overdue(host.now_ms()),
            was_restored: false,
        });
    }

    fn restore(&mut self, host: &mut Host, ms: u64, backs_up: bool) -> StepResult {
        let Some(backup) = &mut self.backup else { return Ok(()) };
        host.restore_mark(&backup.mark, ms).unwrap();

        let loses_id = self.club.last_id > backup.club.last_id;
        let mut id_events = Vec::new();
        id_events.extend(
            (loses_id && backup.was_restored).then_some("id after a backup's second restore"),
        );
        id_events.extend(
            (loses_id && backup.club.is_restored).then_some("id after a chain of restores"),
        );
        let is_second = backup.was_restored || backup.club.is_restored;
        self.last_restore = LastRestore { id_events, overdue: backup.overdue.clone(), is_second };
        backup.was_restored = true;

        self.club = Club { is_restored: true, ..backup.club.clone() };
        self.live = None;
        self.counter_event = None;
        self.follower.has_missed_a_restore = true;
        self.events.push("restore");
        if backs_up {
            self.back_up(host);
        }
        self.pass(host, SETTLING_MS)
    }

    /// Sends as a leader does, and decides about held effects as the manual tells an operator to.
    fn send(&mut self, host: &mut Host, loses: bool) -> StepResult {
        host.resume_effects().unwrap();
        self.attempt_all(host, loses)?;
        // The receipts that handlers have asked for.
        self.attempt_all(host, loses)?;

        // One that has waited too long across a restore or an outage has an unknown outcome, and
        // stays listed.
        let restored_at = host.view().gaps().last().map_or(0, |gap| gap.end);
        let mut listed =
            [EffectState::Failed, EffectState::Unknown].map(|it| host.queued(it).unwrap()).concat();
        listed.retain(|effect| effect.index < restored_at.max(self.outage_at));
        for charge in self.club.owed.difference(&self.provider.charged) {
            let is_listed =
                listed.iter().any(|it| it.body == *charge || it.key == charge.replace(' ', "-"));
            ensure!(is_listed, "a charge is lost: {charge}");
        }
        Ok(())
    }

    fn attempt_all(&mut self, host: &mut Host, loses: bool) -> StepResult {
        let text = |body: &Bytes| String::from_utf8(body.to_vec()).unwrap();
        for effect in host.effects().unwrap() {
            let is_withheld = withhold(host, &effect);
            if is_gift(&effect.body) {
                self.donors.judge_charge(host, &effect, is_withheld)?;
            }
        }
        for held in host.queued(EffectState::Held).unwrap().into_iter().filter(|it| it.is_in_doubt)
        {
            let has_acted = self.provider.charged.contains(&text(&held.body));
            host.decide_effect(&held, has_acted).unwrap();
            self.note_once(if has_acted { "held and dropped" } else { "held and sent" });

            if has_acted && self.last_restore.overdue.contains(&text(&held.body)) {
                self.last_restore.overdue.clear();
                self.events.push("held for an overdue timer");
            }
            if has_acted && std::mem::take(&mut self.last_restore.is_second) {
                self.events.push("held after a second restore");
            }
        }

        for effect in host.effects().unwrap() {
            let charge = text(&effect.body);
            ensure!(!withhold(host, &effect), "held again: {charge}");
            ensure!(self.club.owed.contains(&charge), "charged without a cause: {charge}");
            self.provider.receive(&effect.key, &charge, host.now_ms())?;
            let response = Answer::Response(Response { status: 200, ..Response::default() });
            host.answer(&effect, if loses { Answer::Lost } else { response }).unwrap();
            if !loses {
                self.club.answer(&charge);
            }
            self.note_once("charge");
        }
        Ok(())
    }

    fn note_once(&mut self, event: &'static str) {
        self.events.extend((self.events.last() != Some(&event)).then_some(event));
    }

    fn follow(&mut self, host: &mut Host) -> StepResult {
        let result = self.follower.catch_up(host);
        if self.waits(&result, false)? {
            return Ok(());
        }
        if std::mem::take(&mut self.follower.has_missed_a_restore)
            && result.as_ref().is_err_and(|why| why.contains("OUT_OF_RANGE"))
        {
            self.follower = Follower::default();
            return self.follow(host);
        }

        result?;
        self.events.push("feed");
        same("the feed", self.follower.members.values(), self.club.members.values())
    }

    fn compare_rows(&mut self, host: &mut Host) -> StepResult {
        for (method, what) in [("List", "the list"), ("Find", "the index")] {
            let found = call(host, method, &Member::default());
            if !self.waits(&found, method == "Find")? {
                same(what, &found?, self.club.members.values())?;
            }
        }
        Ok(())
    }

    /// During a repair, a member can be under either spelling, but under exactly one.
    fn compare_lookups(&mut self, host: &mut Host) -> StepResult {
        for spellings in MAILS.chunks(if self.club.is_repairing { 2 } else { 1 }) {
            let mut found = Vec::new();
            for mail in spellings {
                let result = call(host, "Find", &Member { mail: (*mail).into(), ..<_>::default() });
                if self.waits(&result, true)? {
                    return Ok(());
                }
                found.extend(result?);
            }
            let has_key = |it: &&Member| spellings.contains(&&*self.club.key(&it.mail));
            same("a lookup", &found, self.club.members.values().filter(has_key))?;
        }
        Ok(())
    }

    /// A quota counts all rows, whatever has written them.
    fn compare_usage(&self, host: &Host) -> StepResult {
        let counted = host.view().usage("club").unwrap().map(|usage| usage.bytes);
        let stored = self.club.has_quota.then(|| stored_bytes(host));
        ensure!(counted == stored, "the quota miscounts: {counted:?} bytes instead of {stored:?}");
        Ok(())
    }

    /// A node runs a live query again only after an activation, or a write to what it has read.
    fn compare_live_query(&mut self, host: &Host, written: &BTreeSet<Vec<u8>>) -> StepResult {
        let request = Member { mail: MAILS[0].into(), ..Member::default() }.encode_to_vec().into();
        let deadline = Instant::now() + Duration::from_secs(600);
        let (ran, read) =
            host.view().query_live(&path("Find"), "".into(), request, deadline).unwrap();

        if let Some((before, read)) = self.live.take().filter(|(before, _)| *before != ran.outcome)
        {
            let is_woken = read.ranges.iter().any(|range| {
                let first = written.range(range.start.clone()..).next();
                first.is_some_and(|key| range.end.as_ref().is_none_or(|end| key < end))
            });
            ensure!(is_woken, "a live query stays old: {before:?}");
            self.events.push("live query");
        }
        self.live = matches!(ran.outcome, Outcome::Ok(_)).then_some((ran.outcome, read));
        Ok(())
    }
}

impl Follower {
    fn catch_up(&mut self, host: &mut Host) -> StepResult {
        let request = Members { cursor: self.cursor.clone(), ..Members::default() };
        let mut called = host.call(&call_of("Follow", &request)).unwrap();
        loop {
            response(&called)?;
            let stream = called.stream.unwrap();
            if called.messages.is_empty() {
                host.close(stream).unwrap();
                return Ok(());
            }

            for change in called.messages.into_iter().map(|it| Members::decode(it).unwrap()) {
                self.cursor = change.cursor;
                self.members.extend(change.members.into_iter().map(|it| (it.id, it)));
            }
            self.members.retain(|_, member| !member.mail.is_empty());
            called = host.poll(stream).unwrap();
        }
    }
}

/// The target of gifts has the default of `key_lifetime_ms`.
fn withhold(host: &mut Host, effect: &Effect) -> bool {
    let lifetime_ms =
        if is_gift(&effect.body) { sending::KEY_LIFETIME_MS } else { KEY_LIFETIME_MS };
    host.withhold(effect, lifetime_ms).unwrap()
}

fn quota(max_bytes: u64) -> Option<ModuleLimits> {
    Some(ModuleLimits { max_bytes: Some(max_bytes), ..ModuleLimits::default() })
}

fn stored_bytes(host: &Host) -> u64 {
    host.rows("club").unwrap().iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
}

pub(super) fn call_of(method: &str, request: &impl Message) -> Call {
    Call { method: path(method), request: request.encode_to_vec().into(), ..Call::default() }
}

pub(super) fn call(
    host: &mut Host,
    method: &str,
    request: &impl Message,
) -> StepResult<Vec<Member>> {
    let response = response(&host.call(&call_of(method, request)).unwrap())?;
    Ok(Members::decode(response).unwrap().members)
}

fn response(called: &balsa_host::Called) -> StepResult<Bytes> {
    match &called.outcome {
        Outcome::Ok(response) => Ok(response.clone()),
        Outcome::Refused(Refusal::Backfilling) => Err(WAITS.into()),
        other => Err(why(other, called.detail.as_deref()).unwrap()),
    }
}

/// `expected` is in the order of the ids.
fn same<'a>(
    what: &str,
    found: impl IntoIterator<Item = &'a Member>,
    expected: impl Iterator<Item = &'a Member>,
) -> StepResult {
    let (mut found, expected) = (Vec::from_iter(found), Vec::from_iter(expected));
    found.sort();
    let at = found.iter().zip(&expected).take_while(|(one, other)| one == other).count();
    let (found, expected) = (found.get(at), expected.get(at));
    ensure!(found == expected, "{what} differs: it has {found:?}, and the model {expected:?}");
    Ok(())
}
